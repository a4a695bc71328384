"""A subclass of the algorithm or of the agent trains with everything else unchanged, or is refused."""

from dataclasses import replace

import pytest
import sb3_contrib
import stable_baselines3
import torch

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.evaluation.suite.entries import as_algorithm
from allocenv.evaluation.suite.fair_configs import validate_configs
from allocenv.evaluation.suite.tasks import TASKS
from allocenv.utils.code.imports import import_path
from tests.support.training import SHORT_TRAINING, assert_same_weights, train_briefly, untrained_agent


class Positive(allocenv.PPO):
    def __init__(self, *args, floor=0.0, **kwargs):
        super().__init__(*args, **kwargs)
        self.floor = floor

    def policy_loss(self, batch):
        return super().policy_loss(batch._replace(advantages=batch.advantages.clamp(min=self.floor)))


class PositiveAgent(allocenv.TwoStageAgent):
    algorithm = Positive


class WrongBase(stable_baselines3.PPO):
    def policy_loss(self, batch): ...


class OwnLearn(allocenv.PPO):
    def learn(self): ...


class OwnRollouts(allocenv.PPO):
    def collect_rollouts(self): ...


class OwnValueLoss(allocenv.PPO):
    def value_loss(self, batch): ...


class LossInAgent(allocenv.TwoStageAgent):
    def loss(self, batch): ...


class A2CAgent(allocenv.TwoStageAgent):
    algorithm = stable_baselines3.A2C


def trained_weights(agent):
    agent.run_iteration()
    agent.run_iteration()
    return torch.cat([weight.flatten() for weight in agent.weights().values()])


@pytest.mark.slow
@pytest.mark.parametrize("params", [{}, {"target_kl": 1e-6}, {"algorithm_kwargs": {"clip_range_vf": 0.01}}])
@pytest.mark.parametrize(
    ("name", "original"), [("two_stage", stable_baselines3.PPO), ("maskable_ppo", sb3_contrib.MaskablePPO)]
)
def test_the_update_gives_the_weights_and_the_charts_of_sb3(name, original, params, tiny_agent):
    ours = tiny_agent(name, **params)
    weights = trained_weights(ours)
    theirs = tiny_agent(name, algorithm=original, **params)

    assert type(theirs.model) is original
    assert torch.equal(weights, trained_weights(theirs))
    assert set(ours.logger.name_to_value) == set(theirs.logger.name_to_value) - {"train/clip_range_vf"}


@pytest.mark.slow
def test_another_loss_changes_nothing_else(tiny_agent):
    control = trained_weights(tiny_agent("two_stage"))
    changed = trained_weights(tiny_agent("two_stage", algorithm=Positive))
    without_effect = trained_weights(tiny_agent("two_stage", algorithm=Positive, algorithm_kwargs={"floor": -1e9}))

    assert not torch.equal(changed, control)
    assert torch.equal(without_effect, control)


@pytest.mark.parametrize("name", ["vm", "vm/vmr2l", "budget/two_stage"])
def test_a_subclass_of_an_agent_has_its_config(name):
    control = RunConfig.load(name)
    config = RunConfig.load(name, {"agent": PositiveAgent})

    assert replace(config, agent=control.agent, name=control.name) == control


def test_a_subclass_of_an_agent_has_its_configs_in_the_benchmark():
    algorithm = as_algorithm(PositiveAgent, {})
    validate_configs([algorithm], TASKS, {})

    for task in TASKS:
        assert replace(algorithm.config(task, 0), agent="two_stage") == as_algorithm("two_stage", {}).config(task, 0)


@pytest.mark.slow
def test_both_ways_to_name_a_loss_train_the_same_agent(tmp_path):
    by_agent = train_briefly(SHORT_TRAINING, f"vm/{import_path(PositiveAgent)}", out=tmp_path)
    by_algorithm = train_briefly(SHORT_TRAINING | {"agent_params.algorithm": Positive}, "vm", out=tmp_path)

    assert_same_weights(by_agent, by_algorithm)
    assert type(allocenv.load(by_agent).build().model) is Positive


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ({"agent": Positive}, "set agent_params.algorithm="),
        ({"agent": LossInAgent}, "not of the agent"),
        ({"agent": A2CAgent}, "a subclass of PPO"),
        ({"agent": PositiveAgent, "agent_params.algorithm": allocenv.PPO}, "a subclass of Positive"),
        ({"agent_params.algorithm": allocenv.MaskablePPO}, "a subclass of PPO"),
        ({"agent_params.algorithm": WrongBase}, "Subclass allocenv.PPO"),
        ({"agent_params.algorithm": OwnLearn}, "overrides learn"),
        ({"agent_params.algorithm": OwnRollouts}, "groups do not call"),
        ({"agent_params.algorithm": OwnValueLoss}, "critic=true"),
        ({"agent_params.algorithm_kwargs.floor": 1}, "no such argument"),
        ({"agent_params.algorithm_kwargs.gamma": 1}, "as agent_params.gamma"),
    ],
)
def test_what_would_train_something_else_is_refused(overrides, message):
    with pytest.raises(allocenv.UserError, match=message):
        untrained_agent(RunConfig.load("vm/vmr2l", {"n_pms": 3, **overrides})).validate_settings()


def test_an_algorithm_in_place_of_the_default_agent_gets_a_warning(log):
    RunConfig.load("vm", {"agent": Positive})
    assert "agent_params.algorithm=" in log.text


@pytest.mark.slow
@pytest.mark.parametrize("overrides", [{"agent": PositiveAgent}, {"agent_params.algorithm": Positive}])
def test_shards_use_a_subclass_too(overrides, tmp_path):
    runs = [train_briefly(each, widen=2, out=tmp_path / str(len(each))) for each in ({}, overrides)]

    with pytest.raises(AssertionError):
        assert_same_weights(*runs)
