"""Two agents on one instance: the PettingZoo environment."""

from inspect import getdoc
from textwrap import dedent

import numpy as np
import pytest

pytest.importorskip("pettingzoo")
from pettingzoo.test import api_test, parallel_api_test, parallel_seed_test
from pettingzoo.utils.conversions import parallel_to_aec

from allocenv.core.batch import Batch
from allocenv.problems.storage.modes.joint import N_VARIANTS, WAIT
from allocenv.problems.storage.problem import Storage
from allocenv.wrappers.multi_agent import MultiAgentEnv
from tests.support.toy_problem import Toy

PARAMS = {"mode": "joint", "source": "usr_0", "episode": 40, "devices": "H,M,L_SSD"}


@pytest.mark.filterwarnings("ignore::UserWarning")  # the tests warn of observations that are dictionaries
def test_pettingzoos_api_tests_pass():
    parallel_api_test(MultiAgentEnv("storage", **PARAMS), num_cycles=150)
    parallel_seed_test(lambda: MultiAgentEnv("storage", **PARAMS), num_cycles=50)
    api_test(parallel_to_aec(MultiAgentEnv("storage", **PARAMS)), num_cycles=100)


def test_the_example_in_the_docstring_runs():
    code = getdoc(MultiAgentEnv).partition("at random:\n")[2].partition("\n\nAn agent observes")[0]
    variables = {}
    exec(dedent(code), variables)

    assert variables["truncations"] == {"placement": True, "migration": True}


def test_any_two_legal_choices_make_the_single_agents_action():
    env = MultiAgentEnv("storage", **PARAMS)
    observations, _ = env.reset(seed=3)
    batch = Batch(Storage(**PARAMS), 1)
    batch.reset(seed=3)

    rng = np.random.default_rng(0)
    while env.agents:
        actions = {agent: rng.choice(np.flatnonzero(obs["action_mask"])) for agent, obs in observations.items()}
        observations, rewards, *_ = env.step(actions)
        outcome = batch.step(np.array([[0, actions["placement"] * N_VARIANTS + actions["migration"]]]))

        assert not outcome.illegal[0]
        assert rewards == dict.fromkeys(("placement", "migration"), outcome.rewards[0])


def test_an_illegal_action_is_reported_for_its_agent():
    env = MultiAgentEnv("storage", **PARAMS)
    env.reset(seed=0)
    _, rewards, _, _, infos = env.step({"placement": 7, "migration": WAIT})

    assert infos["placement"]["illegal"]
    assert not infos["migration"]["illegal"]
    assert rewards["migration"] < -1


def test_a_problem_without_agents_is_refused():
    with pytest.raises(ValueError, match="with two agents"):
        MultiAgentEnv(Toy())
    with pytest.raises(ValueError, match="with two agents"):
        MultiAgentEnv("storage")
