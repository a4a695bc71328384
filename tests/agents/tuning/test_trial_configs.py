"""A searched value means what it means in `--set`, and the same in all trials of a search."""

import json
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from allocenv.agents.config import ConfigError, RunConfig, format_assignments
from allocenv.agents.config.toml import format_toml
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.tuning.conditions import SEARCH_FILE
from allocenv.agents.tuning.report import read_trials
from allocenv.agents.tuning.run import run_tuning
from allocenv.agents.tuning.trials import with_values
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS

OWN_PROBLEM = "allocenv.examples.bin_packing:BinPacking"
OPTIMIZER = "agent_params.optimizer"
KWARGS = "agent_params.optimizer_kwargs"
RATE = "train.learning_rate"


def write_config(problem, choices, settings=None):
    """Write a short training with these choices by dotted key, and return the folder of its search."""
    tables = {"problem": problem, "agent": "two_stage", "name": "mine", "params": SMALL_PARAMS.get(problem, {})}
    search = {key: {"choices": values} for key, values in choices.items()}
    lines = format_assignments(SHORT_TRAINING | (settings or {}))
    Path("mine.toml").write_text("\n".join([*lines, format_toml(tables | {"search": search})]), "utf-8")
    return RunConfig.load("mine.toml").folder().with_name("mine-tune")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("problem", "key", "value", "settings"),
    [
        ("budget", OPTIMIZER, "adam", {}),
        ("budget", OPTIMIZER, "adam", {"init": "budget_two_stage"}),
        ("vm", OPTIMIZER, "adam", {}),
        ("vm", f"{KWARGS}.weight_decay", 0.05, {}),
        ("vm", "params.max_moves", 2, {}),
        (OWN_PROBLEM, OPTIMIZER, "adam", {}),
        (OWN_PROBLEM, "train.n_envs", 4, {}),
        (OWN_PROBLEM, f"{KWARGS}.weight_decay", 0.05, {}),
    ],
)
def test_a_trial_has_the_config_that_set_gives(problem, key, value, settings, succeeds):
    folder = write_config(problem, {key: [value]}, settings)

    succeeds("tune", "mine.toml", "--trials", 2, "--no-progress")
    assert "Every setting in the ranges has been tried" in succeeds("tune", "mine.toml", "--no-progress")
    succeeds("train", "mine.toml", "--set", f"{key}={value}", "--out", "alone", "--no-progress")

    (alone,) = Path("alone").rglob("config.toml")
    assert RunConfig.of_run(folder / "trial-0001").recipe == RunConfig.of_run(alone.parent).recipe


@pytest.mark.slow
def test_values_that_have_no_effect_are_not_trained_again(succeeds):
    without_critic = {"agent_params.critic": False, "agent_params.group_size": 2}
    folder = write_config("budget", {"agent_params.gae_lambda": [0.5]}, without_critic)

    assert "It would repeat trial-0000" in succeeds("tune", "mine.toml", "--no-progress")
    assert not (folder / "trial-0001/checkpoints").exists()


@pytest.mark.slow
def test_a_search_whose_trials_changed_only_their_own_entries_goes_on_in_that_way(succeeds):
    folder = write_config("budget", {OPTIMIZER: ["adam"], "agent_params.n_epochs": [1, 3]})
    config = RunConfig.load("mine.toml")
    run_tuning(config, partial(with_values, config), "mine.toml", folder, 2, EngineOptions(), progress=False)
    search = json.loads((folder / SEARCH_FILE).read_text())
    (folder / SEARCH_FILE).write_text(json.dumps(search | {"defaults_follow": False}))  # as a migration writes it

    succeeds("tune", "mine.toml", "--trials", 3, "--no-progress")

    assert [row[1] for row in read_trials(folder)[1]] == ["complete"] * 3
    assert RunConfig.of_run(folder / "trial-0002").train.learning_rate == config.train.learning_rate


@pytest.mark.slow
def test_a_search_is_refused_if_its_values_would_now_mean_something_else(succeeds, fails):
    write_config("budget", {OPTIMIZER: ["adam"]})
    succeeds("tune", "mine.toml", "--trials", 2, "--no-progress")

    write_config("budget", {OPTIMIZER: ["adam"]}, {RATE: RunConfig.load("budget").train.learning_rate})

    assert f"{RATE} in trial-0001 has changed" in fails("tune", "mine.toml", "--no-progress")


@pytest.mark.parametrize("key", ["agent_params.optimiser_kwargs.weight_decay", "agent_params.gamma.low"])
def test_a_nested_key_needs_a_table(key):
    with pytest.raises(ConfigError, match=key.split(".")[1]):
        RunConfig.load("budget", {"search": {key: {"choices": [0.1]}}})


def test_an_argument_of_the_optimiser_is_merged_with_those_of_the_recipe():
    def arguments(config, overrides=None):
        return RunConfig.load(config, overrides).agent_params.optimizer_kwargs

    one_argument = {f"{KWARGS}.renew_every": 20}
    assert arguments(OWN_PROBLEM, one_argument) == {"weight_decay": 0.2, "renew_every": 20}
    assert arguments(OWN_PROBLEM, {KWARGS: {}}) == {}
    assert arguments(OWN_PROBLEM, {OPTIMIZER: "adam", f"{KWARGS}.eps": 1e-6}) == {"eps": 1e-6}

    cleared = RunConfig.load(OWN_PROBLEM, {KWARGS: {}} | one_argument)
    assert cleared.agent_params.optimizer_kwargs == {"renew_every": 20}
    assert replace(RunConfig.load(cleared.to_dict()), name=cleared.name) == cleared  # as a run stores it
