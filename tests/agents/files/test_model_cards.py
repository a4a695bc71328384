"""The cards of the pretrained agents are read once, and again after an edit."""

import json
import shutil

import pytest

from allocenv.agents.files import model_cards as cards_module
from allocenv.agents.files.model_cards import HOLDS, PRETRAINED_FOLDER, model_cards

NAME = "vm_two_stage"


@pytest.fixture
def card_file(monkeypatch, tmp_path):
    monkeypatch.setattr(cards_module, "PRETRAINED_FOLDER", tmp_path)
    shutil.copy(PRETRAINED_FOLDER / f"{NAME}.json", tmp_path)
    return tmp_path / f"{NAME}.json"


def test_a_card_is_read_once(card_file, monkeypatch):
    cards = model_cards()
    monkeypatch.setattr(cards_module, "read_card", lambda file: pytest.fail(f"{file} was read again"))

    assert model_cards() == cards


def test_an_edited_card_is_read_again(card_file):
    model_cards()
    holds = {"objective": ["another"]}
    card_file.write_text(json.dumps(json.loads(card_file.read_bytes()) | {HOLDS: holds}))

    assert model_cards()[NAME][HOLDS] == holds


def test_a_caller_may_change_its_config(card_file):
    model_cards()[NAME]["config"]["agent_params"].clear()

    assert model_cards()[NAME]["config"]["agent_params"]["network"] == "graph"
