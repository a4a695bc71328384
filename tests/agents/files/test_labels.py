"""Runs with one name show the settings in which they differ, and only real seeds look like seeds."""

from pathlib import Path

import pytest

from allocenv.agents.files.labels import family_of, group_names, with_differences
from allocenv.agents.files.runs import without_seed

SLOW, FAST = ({"train.learning_rate": rate, "agent_params.gamma": "0.9"} for rate in ("0.001", "0.01"))


def test_seeds_of_different_configs_show_the_setting_that_differs():
    labels = with_differences(["ppo-seed1", "ppo-learning_rate=0.01-seed2"], [SLOW, FAST])

    assert labels == ["ppo-seed1 [learning_rate=0.001]", "ppo-seed2 [learning_rate=0.01]"]


def test_names_that_the_user_has_chosen_and_seeds_of_one_config_stay():
    names = ["slow", "fast", "ppo-seed0", "ppo-seed1"]

    assert with_differences(names, [SLOW, FAST, SLOW, SLOW]) == names


def test_a_group_loses_its_seed_but_not_that_of_its_start():
    settings = [{"init": "a-seed0"}, {"init": "a-seed0"}, {"init": "b-seed0"}]
    names = ["ppo-seed0", "ppo-seed1", "ppo-seed2"]

    labels = group_names([[0, 1], [2]], names, list(map(Path, names)), settings)

    assert labels == ["ppo [init=a-seed0]", "ppo-seed2 [init=b-seed0]"]


def test_of_many_differences_those_that_tell_the_runs_apart_are_shown():
    settings = [dict.fromkeys("abcd", first) | {"z": last} for first, last in ("00", "10", "11")]

    labels = with_differences(3 * ["ppo"], settings)

    assert labels == ["ppo [a=0, z=0, ...]", "ppo [a=1, z=0, ...]", "ppo [a=1, z=1, ...]"]


def test_keys_with_the_same_last_part_keep_their_tables():
    settings = [{"params.n_pms": size, "train_params.n_pms": size} for size in ("4", "5")]

    assert with_differences(["a", "a"], settings)[0] == "a [n_pms=4, train_params.n_pms=4]"


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("ppo-seed3", "ppo"),
        ("ppo-day-seed1-seed0", "ppo-day-seed1"),
        ("ppo-seed3@last", "ppo@last"),
        ("jobs-seed3/ppo-seed3/checkpoints/last", "jobs/ppo/checkpoints/last"),
    ],
)
def test_only_a_runs_own_seed_is_dropped(name, expected):
    assert without_seed(name) == expected


def test_a_family_has_neither_seed_nor_settings():
    assert family_of("ppo-day-seed1-gamma=0.9-learning_rate=1e-05-seed0") == "ppo-day-seed1"
