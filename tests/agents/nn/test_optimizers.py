"""The setting `agent_params.optimizer`, and the defaults that follow from it."""

from contextlib import closing

import pytest
import torch
from stable_baselines3.common.logger import Logger

from allocenv.agents.base import build_agent
from allocenv.agents.config import RunConfig, parse_assignments
from allocenv.agents.nn.soap import SOAP
from allocenv.utils.errors import UserError


def optimizer_of(agent, *assignments):
    """Return the class and the first learning rate of the optimiser that the agent trains with."""
    config = RunConfig.load({"problem": "voting", "agent": agent}, parse_assignments(assignments)).for_acting()
    with closing(build_agent(config, config.make_problem(), Logger(None, []))) as trainable:
        optimizer = trainable.model.policy.optimizer
    return type(optimizer), optimizer.param_groups[0]["lr"]


@pytest.mark.parametrize("agent", ["two_stage", "maskable_ppo", "sb3_contrib:MaskablePPO"])
def test_the_default_learning_rate_is_that_of_the_optimiser(agent):
    assert optimizer_of(agent) == (SOAP, 1e-2)
    assert optimizer_of(agent, "agent_params.optimizer=adam") == (torch.optim.Adam, 1e-3)
    assert optimizer_of(agent, "agent_params.optimizer=torch.optim:AdamW") == (torch.optim.AdamW, 1e-3)
    assert optimizer_of(agent, "train.learning_rate=0.5") == (SOAP, 0.5)


def test_another_algorithm_keeps_its_own_optimiser_unless_one_is_named():
    assert optimizer_of("stable_baselines3:A2C") == (torch.optim.RMSprop, 1e-3)
    assert optimizer_of("stable_baselines3:A2C", "agent_params.optimizer=soap") == (SOAP, 1e-2)


def test_a_misspelt_optimiser_is_refused_with_the_choices():
    with pytest.raises(UserError, match=r"optimizer: found 'sope', expected soap, adam or a class such as"):
        optimizer_of("two_stage", "agent_params.optimizer=sope")


def test_an_optimiser_among_the_arguments_of_the_policy_is_refused():
    with pytest.raises(UserError, match=r"name it as agent_params\.optimizer"):
        optimizer_of("maskable_ppo", "agent_params.policy_kwargs.optimizer_class=torch.optim:SGD")


@pytest.mark.parametrize("agent", ["two_stage", "maskable_ppo"])
def test_a_decaying_rate_is_full_in_the_first_update_and_above_zero_in_the_last(agent):
    settings = {"train": {"total_steps": 32, "n_envs": 2}, "agent_params": {"n_steps": 8, "batch_size": 16}}
    config = RunConfig.load({"problem": "voting", "agent": agent, **settings})

    rates = []
    with closing(build_agent(config, config.make_problem(), Logger(None, []))) as trainable:
        while not trainable.is_finished:
            trainable.run_iteration()
            rates.append(trainable.model.policy.optimizer.param_groups[0]["lr"])

    assert rates == pytest.approx([1e-2, 5e-3])
