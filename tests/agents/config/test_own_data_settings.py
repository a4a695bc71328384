"""A setting under [own_data] is used or refused."""

from pathlib import Path

import pytest

from allocenv.agents.config import ConfigError, RunConfig
from tests.support.own_inputs import write_days


@pytest.mark.parametrize("command", ["train", "tune"])
def test_an_override_is_refused_without_input(command, fails):
    message = fails(command, "budget", "--set", "own_data.train.total_steps=5")

    assert "own_data.train.total_steps has no effect without `train --input`. Set train.total_steps instead" in message


@pytest.mark.usefixtures("cli")
def test_the_episodes_on_own_data_can_be_set_for_a_source_too():
    override = {"own_data": {"train_params": {"step_limit": 7}}}

    assert RunConfig.load("task", override | {"source": write_days("days", range(2))}).train_params["step_limit"] == 7
    with pytest.raises(ConfigError, match="has no effect"):
        RunConfig.load("task", override)


@pytest.mark.slow
def test_a_parameter_that_the_files_make_useless_is_refused_as_it_is_anywhere(fails):
    days = write_days("days", range(3))
    Path("mine.toml").write_text('problem = "task"\nagent = "maskable_ppo"\n[own_data]\nparams.n_entities = 9\n')

    message = fails("train", "mine.toml", "--input", days, "--set", "train.total_steps=8")

    assert "n_entities" in message
    assert message == fails("train", "task/maskable_ppo", "--input", days, "--set", "n_entities=9")
