"""Stable-Baselines3's algorithms as agents and as policies."""

import numpy as np
import pytest
import torch
from sb3_contrib import QRDQN, TRPO, RecurrentPPO
from stable_baselines3 import A2C, DQN, PPO

import allocenv
from allocenv.agents.acting.agent import ObservationPolicy
from allocenv.agents.config import RunConfig
from allocenv.agents.registry import agent_class
from allocenv.core.batch import Batch
from allocenv.utils.errors import UserError
from tests.support.training import SMALL_PARAMS, untrained_agent

MASKED_AGENTS = [
    "ppo",
    "maskable_ppo",
    "stable_baselines3:A2C",
    "stable_baselines3:DQN",
    "sb3_contrib:QRDQN",
    "sb3_contrib:TRPO",
]
ALL_AGENTS = [*MASKED_AGENTS, "sb3_contrib:RecurrentPPO"]


@pytest.mark.parametrize("name", ALL_AGENTS)
def test_an_agent_trains_one_iteration_at_a_time_and_acts_on_a_batch(tiny, name):
    agent = untrained_agent(tiny(name))

    agent.run_iteration()

    assert agent.steps_done == 16
    assert not agent.is_finished
    assert {"return", "objective"} <= agent.metrics().keys()

    batch = Batch(agent.problem, 3)
    batch.reset(1)
    actions = agent.policy()(batch)

    assert actions.shape == (3, 2)
    assert actions.dtype == np.int32


@pytest.mark.slow
@pytest.mark.parametrize("name", ALL_AGENTS)
def test_the_training_state_can_be_saved_and_restored(tiny, name):
    agent = untrained_agent(tiny(name))
    agent.run_iteration()
    state = agent.state_dict()

    restored = untrained_agent(tiny(name))
    restored.load_state_dict(state)

    assert restored.state_dict()["counters"] == state["counters"]
    torch.testing.assert_close(restored.weights(), agent.weights(), rtol=0, atol=0)
    np.testing.assert_equal(restored.model._last_obs, agent.model._last_obs)


@pytest.mark.slow
@pytest.mark.parametrize("name", MASKED_AGENTS)
def test_no_action_is_illegal_in_training_or_after_it(tiny, name):
    agent = untrained_agent(tiny(name))
    agent.run_iteration()
    assert agent.metrics()["illegal"] == 0

    batch = Batch(agent.problem, 8)
    batch.reset(0)
    policy = ObservationPolicy(agent.actor(), deterministic=False)
    for _ in range(4):
        assert not batch.step(policy(batch)).illegal.any()


@pytest.mark.parametrize(
    ("name", "algorithm"),
    [("a2c", A2C), ("dqn", DQN), ("qrdqn", QRDQN), ("trpo", TRPO), ("recurrent_ppo", RecurrentPPO)],
)
def test_each_algorithm_for_discrete_actions_has_a_short_name(name, algorithm):
    config = RunConfig.load(f"task/{name}")

    assert agent_class(config.agent).algorithm is algorithm
    assert config.folder().as_posix() == f"runs/task/{name}/{name}-seed0"


@pytest.mark.parametrize(
    ("algorithm", "policy", "advice"),
    [
        (DQN, "SetPolicy", "DQN needs allocenv.SetQPolicy, got SetPolicy"),
        (QRDQN, "SetQPolicy", "QRDQN needs allocenv.SetQuantilePolicy, got SetQPolicy"),
        (PPO, "SetQPolicy", "need allocenv.SetPolicy, got SetQPolicy"),
    ],
)
def test_the_policy_of_another_algorithm_is_refused_with_the_name_of_the_right_one(algorithm, policy, advice):
    envs = allocenv.make_sb3("vm", 1, **SMALL_PARAMS["vm"])
    small_buffer = {} if algorithm is PPO else {"buffer_size": 8}

    with pytest.raises(UserError, match=advice):
        algorithm(getattr(allocenv, policy), envs, **small_buffer)


def test_calling_a_policy_does_not_change_the_last_outcome(tiny):
    agent = untrained_agent(tiny("maskable_ppo"))
    batch = Batch(agent.problem, 2)
    batch.reset(0)

    outcome = batch.step(np.tile(agent.problem.noop_action, (2, 1)))
    terminated = outcome.terminated.copy()
    truncated = outcome.truncated.copy()
    assert terminated.any() or truncated.any()

    agent.policy()(batch)

    assert np.array_equal(outcome.terminated, terminated)
    assert np.array_equal(outcome.truncated, truncated)


def test_the_same_seed_gives_the_same_initial_weights(tiny):
    first = untrained_agent(tiny("ppo"))
    second = untrained_agent(tiny("ppo"))

    torch.testing.assert_close(first.weights(), second.weights(), rtol=0, atol=0)
