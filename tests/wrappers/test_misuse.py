"""Misuse of an environment raises an error, instead of giving transitions that mean nothing."""

import numpy as np
import pytest
from gymnasium.error import ResetNeeded

import allocenv
from tests.support.toy_problem import Toy

FORMS = {
    "single": lambda problem: (allocenv.make(problem), 0),
    "vector": lambda problem: (allocenv.make_vec(problem, 2), np.zeros(2, int)),
    "sb3": lambda problem: (allocenv.make_sb3(problem, 2), np.zeros(2, int)),
}
each_form = pytest.mark.parametrize("form", FORMS)
each_problem = pytest.mark.parametrize("problem", [Toy(), Toy(single=True)], ids=["two steps", "one slot"])


@each_form
@each_problem
def test_a_step_needs_a_reset(form, problem):
    env, action = FORMS[form](problem)
    with pytest.raises(ResetNeeded):
        env.step(action)

    env.reset()
    env.step(action)


def test_a_step_of_two_agents_needs_a_reset():
    pytest.importorskip("pettingzoo")
    from allocenv.wrappers.multi_agent import MultiAgentEnv

    env = MultiAgentEnv()
    with pytest.raises(ResetNeeded):
        env.step(0)


def test_a_step_needs_a_reset_of_every_row():
    envs = allocenv.make_vec(Toy(), 2)
    envs.reset(options={"reset_mask": np.array([True, False])})

    with pytest.raises(ResetNeeded):
        envs.step(np.zeros(2, int))


@each_problem
def test_a_terminated_episode_takes_no_further_step(problem):
    env = allocenv.make(problem)
    obs, _ = env.reset(seed=0)
    terminated = False
    while not terminated:
        obs, _, terminated, _, _ = env.step(obs["action_mask"].argmax())

    with pytest.raises(ResetNeeded, match="has terminated"):
        env.step(0)


@each_form
@each_problem
@pytest.mark.parametrize("fraction", [0.7, np.nan])
def test_an_action_is_never_rounded(form, problem, fraction):
    env, action = FORMS[form](problem)
    env.reset()

    with pytest.raises(ValueError, match="whole numbers"):
        env.step(action + fraction)
    env.step(action + 0.0)


def test_an_agent_refuses_normalised_indices():
    obs, _ = allocenv.make(Toy()).reset(seed=0)
    agent = allocenv.load(lambda obs: 0)

    with pytest.raises(allocenv.UserError, match="expected indices in `slot_bin`"):
        agent.predict(obs | {"slot_bin": obs["slot_bin"] / 3})
