"""A run is named after its command alone, and two commands that train different agents never share a name."""

import re
import unicodedata
from dataclasses import replace
from pathlib import Path

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.config.layers import ConfigLayers
from allocenv.agents.engines.run_names import name_after_command
from allocenv.agents.files.labels import family_of
from tests.support.own_inputs import write

pytestmark = pytest.mark.usefixtures("cli")

RATE = "train.learning_rate"
MANY_SETTINGS = {"n_pms": 5, "max_moves": 4, "train.n_envs": 2, RATE: 0.1}

# Each of these looks like another one, once it is shortened, cleaned or stored on a Mac.
LOOK_ALIKES = [
    *("a b", "a_b", "a,b", "a:b", "a/b", "c/b", "b", "B", "_b", "b-seed0", "b-seed1", "b-widen=2", "", "?", "\udcff"),
    *("é", unicodedata.normalize("NFD", "é"), "x" + 300 * "語", "y" + 300 * "語", "x" + 50 * "z", "y" + 50 * "z"),
]


def name_of(source="vm", overrides=None, widen=1, seed=None, **fields):
    layers = ConfigLayers.read(source, overrides)
    return name_after_command(replace(RunConfig.from_layers(layers, seed), **fields), source, layers, widen)


def assert_distinct_folders(names):
    assert len({unicodedata.normalize("NFC", name).casefold() for name in names}) == len(names), names
    for name in names:
        assert RunConfig.load("vm", {"name": name}).name == name
        assert len(name.encode()) <= 255


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ({}, "two_stage-seed0"),
        ({"overrides": {"agent_params.gamma": 0.9}, "seed": 3}, "two_stage-gamma=0.9-seed3"),
        ({"overrides": {"n_pms": 20, "params.max_moves": 10}}, "two_stage-max_moves=10-n_pms=20-seed0"),
        ({"overrides": {"train.total_steps": 5, "train.figures": False, "seed": 2}}, "two_stage-seed2"),
        ({"overrides": {"init": "vm_two_stage"}, "widen": 4}, "two_stage-init=vm_two_stage-widen=4-seed0"),
        ({"overrides": {"name": "mine", RATE: 0.1}}, "mine"),
        ({"input": "log.csv"}, "two_stage-log.csv-seed0"),
        ({"source": "storage", "overrides": {"mode": "migration"}}, name_of("storage/migration")),
    ],
)
def test_a_name_shows_the_settings_that_a_run_cannot_change(command, expected):
    assert name_of(**command) == expected


def test_the_order_and_the_spelling_of_settings_do_not_count():
    assert name_of(overrides=MANY_SETTINGS) == name_of(overrides=dict(reversed(MANY_SETTINGS.items())))
    assert name_of(overrides={"agent_params.gamma": 1}) == name_of(overrides={"agent_params": {"gamma": 1.0}})


@pytest.mark.parametrize("other_settings", [{}, MANY_SETTINGS], ids=["alone", "among many"])
def test_values_that_look_alike_have_different_names(other_settings):
    key = "agent_params.network_kwargs.x"
    values = [*LOOK_ALIKES, 1, "1", -1, [1], [1, 2], [[1], 2], True, "true", 1e20, "1e_20"]

    assert_distinct_folders([name_of(overrides=other_settings | {key: value}) for value in values])


def test_weights_and_data_that_look_alike_have_different_names():
    assert_distinct_folders([name_of(overrides={"init": init}) for init in LOOK_ALIKES])
    assert_distinct_folders([name_of(input=data) for data in [*LOOK_ALIKES, "b.csv", "b.jsonl"]])


def test_settings_with_the_same_last_word_have_different_names():
    keys = ["n_pms", "train_params.n_pms", *(f"agent_params.network_kwargs.{key}" for key in ("n_pms", "N_pms"))]

    assert_distinct_folders([name_of(overrides={key: 7}) for key in keys])


def test_configs_with_the_same_stem_have_different_names():
    files = ["mine.toml", "a/mine.toml", "b/mine.toml", "two_stage.toml"]
    for file in files:
        write(file, ['problem = "vm"', 'agent = "two_stage"'])

    assert_distinct_folders([name_of(source) for source in ["vm", *files]])
    assert name_of("mine.toml") == name_of(Path("mine.toml").absolute()) == "mine-seed0"


@pytest.mark.parametrize("inherit", [True, False])
def test_a_dictionary_is_part_of_the_command(inherit):
    config = {"problem": "vm", "agent": "ppo", "inherit": inherit, "train": {"learning_rate": 0.1}}

    assert name_of(config) == "run-learning_rate=0.1-seed0"


def test_many_settings_become_a_hash():
    name = name_of(overrides=MANY_SETTINGS)

    assert re.fullmatch("two_stage-config=[0-9a-f]{12}-seed0", name)
    assert family_of(name) == "two_stage"
