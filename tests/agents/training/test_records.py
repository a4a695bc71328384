"""A run's config, manifest and model card describe what happened. A command that does no work changes nothing."""

import json
import shlex
from pathlib import Path

import pytest

from allocenv.agents.config import RunConfig, parse_assignments
from tests.support.own_files import copy_own_files

pytestmark = pytest.mark.slow

TRAIN = ("train", "packing.toml")
RUN = Path("runs/packing.Packing/maskable_ppo/tiny")


@pytest.fixture(autouse=True)
def _finished_run(cli, tmp_path, monkeypatch):
    copy_own_files(tmp_path, monkeypatch)
    assert cli(*TRAIN)[0] == 0


def all_files():
    files = [file for file in Path("runs").rglob("*") if file.is_file() and file.suffix != ".lock"]
    return {file: (file.read_bytes(), file.stat().st_mtime_ns) for file in files}


def card_of(cli, checkpoint):
    assert cli("export", "weights", RUN, "--name", "mine", "--which", checkpoint)[0] == 0
    return json.loads(Path("out/weights/mine.json").read_text())


@pytest.mark.parametrize("options", [(), ("--set", "train.eval_every=2"), ("--set", "train.num_threads=1")])
def test_repeating_a_finished_run_changes_nothing(cli, options):
    before = all_files()
    status, _, err = cli(*TRAIN, *options)

    assert status == 0
    assert "Nothing to train" in err
    assert all_files() == before


def test_fewer_steps_than_the_run_has_taken_are_refused(fails):
    before = all_files()

    assert "already taken 8 decisions, and you asked for 2" in fails(*TRAIN, "--set", "train.total_steps=2")
    assert all_files() == before


def test_a_total_that_the_last_iteration_has_overshot_can_be_repeated(cli):
    assert cli(*TRAIN, "--set", "train.total_steps=9")[0] == 0
    before = all_files()

    assert cli(*TRAIN, "--set", "train.total_steps=9")[0] == 0
    assert all_files() == before


def test_a_card_describes_its_own_checkpoint_and_not_a_later_session(cli):
    assert cli(*TRAIN, "--set", "train.total_steps=12")[0] == 0
    first = card_of(cli, "step-0000000008")
    second = card_of(cli, "last")

    assert (first["step"], first["validation"]["step"]) == (8, 8)
    assert (second["step"], second["validation"]["step"]) == (12, 12)
    assert first["trained_with"]["command"] == "allocenv train packing.toml"
    assert second["trained_with"]["command"].endswith("train.total_steps=12")


def test_the_command_on_a_card_gives_the_config_of_its_run(cli):
    card = card_of(cli, "last")
    _, _, name, _, seed, *options = shlex.split(card["command"])

    config = RunConfig.load(name, parse_assignments(options[1::2]), int(seed))

    assert config.recipe == RunConfig.load(card["config"]).recipe
