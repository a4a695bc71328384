"""`predict` runs a graph network once for both steps of a decision."""

import copy
import pickle

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig
from tests.support.training import SMALL_PARAMS, untrained_agent


@pytest.fixture
def actor():
    tables = {"problem": "vm", "agent": "two_stage", "params": SMALL_PARAMS["vm"], "agent_params": {"network": "graph"}}
    return untrained_agent(RunConfig.from_dict(tables).for_acting()).actor()


def both_steps(actor, seed):
    env = allocenv.make(actor.problem, graph=True)
    first, _ = env.reset(seed=seed)
    return first, env.step(first["action_mask"].argmax())[0]


@pytest.mark.parametrize("passed_on", [lambda obs: obs, copy.deepcopy], ids=["as it is", "copied"])
def test_the_second_step_uses_the_scores_of_the_first(actor, monkeypatch, passed_on):
    first, second = both_steps(actor, seed=0)
    expected = copy.deepcopy(actor).action_probabilities(second)

    actor.predict(first)
    monkeypatch.setattr(actor.network, "score", None)

    np.testing.assert_array_equal(actor.action_probabilities(passed_on(second)), expected)


def test_the_second_step_of_another_episode_is_scored_anew(actor):
    first, _ = both_steps(actor, seed=0)
    _, second = both_steps(actor, seed=1)
    expected = copy.deepcopy(actor).action_probabilities(second)

    actor.predict(first)

    np.testing.assert_array_equal(actor.action_probabilities(second), expected)


def test_an_actor_can_be_pickled_between_the_steps(actor):
    first, second = both_steps(actor, seed=0)
    actor.predict(first)

    assert pickle.loads(pickle.dumps(actor)).predict(second)[0] == actor.predict(second)[0]
