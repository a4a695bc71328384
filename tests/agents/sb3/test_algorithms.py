"""SB3's algorithms as agents and as policies."""

import numpy as np
import pytest
from stable_baselines3.common.logger import Logger

from allocenv.agents.acting import ObservationPolicy
from allocenv.agents.registry import agent_class
from allocenv.core.batch import Batch

MASKED = [
    "ppo",
    "maskable_ppo",
    "stable_baselines3:A2C",
    "stable_baselines3:DQN",
    "sb3_contrib:QRDQN",
    "sb3_contrib:TRPO",
]
SB3 = [*MASKED, "sb3_contrib:RecurrentPPO"]


def build(config):
    return agent_class(config.agent)(config, config.make_problem(), Logger(None, []))


@pytest.mark.parametrize("name", SB3)
def test_an_agent_learns_in_units_and_acts_on_a_batch(tiny, name):
    agent = build(tiny(name))
    (phase,) = agent.phases
    phase.run_iteration()
    assert phase.steps_done() == 16
    assert not phase.is_finished
    assert {"return", "objective"} <= agent.metrics().keys()
    batch = Batch(agent.problem, 3)
    batch.reset(1)
    actions = agent.policy()(batch)
    assert actions.shape == (3, 2)
    assert actions.dtype == np.int32


@pytest.mark.parametrize("name", SB3)
def test_the_learning_of_an_agent_can_be_saved_and_gone_on_with(tiny, name):
    agent = build(tiny(name))
    agent.run_iteration()
    saved = agent.state_dict()
    other = build(tiny(name))
    other.load_state_dict(saved)
    again = other.state_dict()
    assert {k: v for k, v in again["counters"].items()} == saved["counters"]
    for key, tensor in agent.weights().items():
        assert (tensor == other.weights()[key]).all()
    assert all((agent.model._last_obs[k] == other.model._last_obs[k]).all() for k in agent.model._last_obs)


@pytest.mark.parametrize("name", MASKED)
def test_no_action_is_illegal_in_training_or_after_it(tiny, name):
    agent = build(tiny(name))
    agent.run_iteration()
    assert agent.metrics()["illegal"] == 0

    batch = Batch(agent.problem, 8)
    batch.reset(0)
    policy = ObservationPolicy(agent.actor(), deterministic=False)
    for _ in range(4):
        assert not batch.step(policy(batch)).illegal.any()


def test_asking_a_policy_leaves_the_last_outcome_alone(tiny):
    agent = build(tiny("maskable_ppo"))
    batch = Batch(agent.problem, 2)
    batch.reset(0)
    outcome = batch.step(np.tile(agent.problem.noop_action, (2, 1)))
    assert outcome.terminated.any() or outcome.truncated.any()
    before = outcome.terminated.copy(), outcome.truncated.copy()
    agent.policy()(batch)
    assert all((a == b).all() for a, b in zip(before, (outcome.terminated, outcome.truncated), strict=True))


def test_the_same_seed_gives_the_same_first_weights(tiny):
    first, second = build(tiny("ppo")), build(tiny("ppo"))
    assert all((a == b).all() for a, b in zip(first.weights().values(), second.weights().values(), strict=True))
