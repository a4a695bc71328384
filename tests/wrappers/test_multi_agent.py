"""Placement and migration in turn: the PettingZoo environment."""

from inspect import getdoc
from textwrap import dedent

import numpy as np
import pytest

pytest.importorskip("pettingzoo")
from pettingzoo.test import api_test, seed_test

import allocenv
from allocenv.problems.storage.instances.sets import Window
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.wrappers.multi_agent import MultiAgentEnv
from tests.support.storage_traces import trace_of

PARAMS = {"source": find_trace("workstation"), "episode": 40, "devices": "H,M,L_SSD"}
STOP = 11


@pytest.mark.filterwarnings("ignore::UserWarning")  # the tests warn of observations that are dictionaries
def test_pettingzoos_api_tests_pass():
    api_test(MultiAgentEnv(**PARAMS), num_cycles=100)
    seed_test(lambda: MultiAgentEnv(**PARAMS), num_cycles=50)


@pytest.mark.slow
def test_the_example_in_the_docstring_runs():
    code = getdoc(MultiAgentEnv).partition("can play here:\n")[2].partition("\n\nA prefetch takes")[0]
    variables = {}
    exec(dedent(code), variables)

    assert variables["truncated"]
    assert variables["env"].episode.migration.state.model.n_illegal[0] == 0
    assert variables["info"]["metrics/promoted"] > 0


def test_each_agent_has_the_spaces_of_its_own_environment():
    env = MultiAgentEnv(**PARAMS)

    for agent, mode in (("placement", "placement"), ("migration", "migration")):
        own_env = allocenv.make("storage", mode=mode, **PARAMS)
        assert env.observation_space(agent) == own_env.observation_space
        assert env.action_space(agent) == own_env.action_space


def test_the_agents_take_turns_and_share_the_time_saved():
    """Page 10 is admitted, and page 11 is prefetched. Each wears H by 8 us, and the hit on 11 needs no placement."""
    trace = trace_of([10, 11, 500, *range(1000, 2000, 2)], time_us=5000 * np.arange(503))
    env = MultiAgentEnv(source=trace)
    env.reset(options={"instance": Window(trace, 0, 3)})

    turns = []
    for action in (0, 0, 0, STOP, 1, STOP, 1, 1):
        agent = env.agent_selection
        env.step(action)
        assert env.rewards["placement"] == env.rewards["migration"]
        turns.append((agent, round(37 * env.rewards[agent])))

    prefetch = [("migration", 0), ("migration", -8)]
    stop_then_hit = [("migration", 0), ("migration", 37 - 10)]
    stop = [("migration", 0), ("migration", 0)]
    assert turns == [("placement", -8), *prefetch, *stop_then_hit, *stop, ("placement", 0)]
    assert all(env.truncations.values())


def test_an_illegal_action_is_reported_for_its_agent():
    env = MultiAgentEnv(**PARAMS)
    env.reset(seed=0)
    assert env.agent_selection == "placement"
    assert not env.observe("migration")["action_mask"].any()

    env.step(7)
    assert env.infos["placement"]["illegal"]
    assert not env.infos["migration"]["illegal"]
    assert env.rewards["migration"] < -1


def test_the_mode_cannot_be_chosen():
    with pytest.raises(ValueError, match="no `mode` for two agents"):
        MultiAgentEnv(mode="placement")
