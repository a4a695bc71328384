"""An environment can be made again from its spec, as Minari does."""

from dataclasses import dataclass

import gymnasium as gym
import numpy as np
import pytest
from gymnasium.envs.registration import EnvSpec
from gymnasium.utils.env_checker import data_equivalence

import allocenv
from allocenv.problems.registry import REGISTRY
from tests.support.graph_knapsack import GraphKnap
from tests.support.training import SMALL_PARAMS

SMALL = SMALL_PARAMS["vm"]
MAKERS = {
    "pairs": lambda: allocenv.make("vm", "ansi", two_step=False, n_pms=np.int64(4)),
    "tuples": lambda: allocenv.make("missions", n_tasks=(4, 6)),
    "agent": lambda: allocenv.load("vm_two_stage").make_env(**SMALL),
    "own problem": lambda: allocenv.make(GraphKnap(), graph=True),
    "vector": lambda: allocenv.make_vec("vm", 3, gym.vector.AutoresetMode.SAME_STEP, graph=True, **SMALL),
}


@pytest.mark.parametrize("name", [*REGISTRY, *MAKERS])
def test_the_json_of_a_spec_gives_the_same_environment(name):
    env = MAKERS[name]() if name in MAKERS else allocenv.make(name, **SMALL_PARAMS[name])
    make = gym.make_vec if name == "vector" else gym.make

    again = make(EnvSpec.from_json(env.spec.to_json()))

    assert (again.problem, again.metadata, again.render_mode) == (env.problem, env.metadata, env.render_mode)
    assert data_equivalence(again.reset(seed=0), env.reset(seed=0))


def test_a_problem_that_has_no_name_is_kept_in_the_spec():
    @dataclass(frozen=True)
    class Local(GraphKnap):
        pass

    cluster = allocenv.make_problem("vm", **SMALL).sample_instance(np.random.default_rng(0))
    for problem in (Local(), allocenv.make_problem("vm", source=[cluster])):
        assert gym.make(allocenv.make(problem).spec).problem is problem


def test_a_row_of_sb3_has_the_id_of_its_form():
    (spec,) = allocenv.make_sb3("storage", 1, mode="migration", **SMALL_PARAMS["storage"]).get_attr("spec")

    assert gym.spec(spec.id).kwargs == {"problem": "storage", "mode": "migration"}
