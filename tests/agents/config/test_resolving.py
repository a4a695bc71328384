"""`PROBLEM/AGENT` and `--set agent=...`: what a config keeps when its agent is replaced."""

from dataclasses import replace

import pytest

from allocenv.agents.config import ConfigError, RunConfig, TrainConfig
from allocenv.agents.config.catalog import find_config
from allocenv.agents.registry import agent_class
from allocenv.agents.sb3.params import ADAM_LEARNING_RATE

DQN = "stable_baselines3:DQN"


@pytest.fixture
def original():
    return RunConfig.load("vm/maskable_ppo")


def test_an_agent_that_has_all_the_hyperparameters_keeps_them(original):
    config = RunConfig.load("vm/maskable_ppo", {"agent": "ppo"})

    assert config.agent == "ppo"
    assert config.agent_params == original.agent_params != agent_class("ppo").Params()
    assert config.search == original.search != {}


def test_an_agent_that_lacks_a_hyperparameter_starts_from_its_own_defaults(original):
    config = RunConfig.load("vm/maskable_ppo", {"agent": DQN})

    assert config.agent_params == agent_class(DQN).Params()  # also for `gamma` and `batch_size`, which it has
    assert config.search == {}
    assert config.train_params == original.train_params != {}
    assert config.train == replace(original.train, learning_rate=ADAM_LEARNING_RATE)


@pytest.mark.parametrize(
    ("name", "gamma"), [("budget/dqn", 0.3), ("storage/a2c", 0.0), ("vm/dqn", 0.99), ("task/dqn", 0.99)]
)
def test_only_a_small_discount_is_inherited(name, gamma):
    assert RunConfig.load(name).agent_params.gamma == gamma


def test_the_hyperparameters_for_own_data_are_dropped_with_the_others():
    own_data = RunConfig.load("storage/two_stage", {"agent": DQN}).own_data

    assert "train.total_steps" in own_data
    assert "agent_params.ent_coef" not in own_data


def edited_copy(folder, table, line):
    file = folder / "copy.toml"
    text = find_config("storage/two_stage").read_text("utf-8")
    file.write_text(text.replace(f"\n[{table}]", f"\n[{table}]\n{line}"), "utf-8")
    return file


def test_an_edit_of_a_copy_applies_to_the_new_agent(tmp_path):
    file = edited_copy(tmp_path, "own_data", "agent_params.gamma = 0.125")

    assert RunConfig.load(file, {"agent": DQN}).own_data["agent_params.gamma"] == 0.125


@pytest.mark.parametrize(
    ("table", "line"), [("agent_params", "clip_range = 0.125"), ("own_data", "agent_params.clip_range = 0.125")]
)
def test_an_edit_of_a_copy_is_refused_if_the_new_agent_cannot_use_it(table, line, tmp_path):
    with pytest.raises(ConfigError, match=r"there is no key .*agent_params\.clip_range"):
        RunConfig.load(edited_copy(tmp_path, table, line), {"agent": DQN})


def test_a_dictionary_changes_its_agent_as_a_file_does(original):
    config = RunConfig.load(original.to_dict(), {"agent": DQN})
    assert config == RunConfig.load("vm/maskable_ppo", {"agent": DQN})


def test_overrides_apply_to_the_new_agent():
    config = RunConfig.load("vm/maskable_ppo", {"agent_params.buffer_size": 500, "agent": DQN})
    assert config.agent_params.buffer_size == 500

    with pytest.raises(ConfigError, match=r"agent_params\.n_epochs"):
        RunConfig.load("vm/maskable_ppo", {"agent_params.n_epochs": 2, "agent": DQN})


def test_an_agent_without_a_config_borrows_the_environment_and_names_the_run(original):
    config = RunConfig.load(f"vm/{DQN}")

    assert config.train_params == original.train_params != {}
    assert config.train == replace(original.train, learning_rate=ADAM_LEARNING_RATE)
    assert config.folder().as_posix() == "runs/vm/DQN/DQN-seed0"


def test_training_settings_that_the_new_agent_does_not_use_are_dropped():
    borrowed = RunConfig.load("task/maskable_ppo").train
    assert borrowed.n_envs != TrainConfig().n_envs

    config = RunConfig.load("task/sibyl")

    assert config.train.total_steps == borrowed.total_steps
    for name in agent_class("sibyl").unused_settings:
        assert getattr(config.train, name) == getattr(TrainConfig(), name)


def test_a_problem_of_ones_own_gets_the_two_stage_agent_too():
    assert RunConfig.load("tests.support.toy_problem:Toy").agent == "two_stage"
