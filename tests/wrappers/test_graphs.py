"""With `graph=True`, an environment shows the graph of its present state, and the parts of its reward."""

import pickle
from unittest.mock import patch

import gymnasium as gym
import numpy as np
import pytest
from gymnasium.utils.env_checker import check_env
from gymnasium.vector import AutoresetMode, SyncVectorEnv

import allocenv
from allocenv.cli.environment_page import environment_page
from allocenv.core.problem.graph_variants import own_schema
from allocenv.heuristics import random_legal
from allocenv.problems.registry import REGISTRY
from tests.support.graph_knapsack import GraphKnap
from tests.support.training import SMALL_PARAMS

SEEDS = [0, 1, 2]
WITH_GRAPHS = [name for name, problem in allocenv.PROBLEMS.items() if problem().graph_schema is not None]


def legal_actions(envs, obs):
    if "action_mask" in obs:
        return obs["action_mask"].argmax(axis=1)
    return random_legal(np.random.default_rng(0))(envs.batch)


@pytest.mark.parametrize("name", WITH_GRAPHS)
def test_a_gymnasium_id_offers_the_graph_only_on_request(name):
    env_id = f"allocenv/{REGISTRY[name].env_name}"
    obs, info = gym.make(env_id, **SMALL_PARAMS[name]).reset(seed=0)
    env = gym.make(env_id, graph=True, **SMALL_PARAMS[name])
    graph_obs, graph_info = env.reset(seed=0)

    assert graph_obs.keys() - obs.keys() == {"graph"}
    assert graph_info.keys() - info.keys() == {"item_rewards"}
    check_env(env.unwrapped, skip_render_check=True)


@pytest.mark.parametrize("name", WITH_GRAPHS)
def test_the_page_lists_the_features_of_the_graph(name):
    schema = allocenv.make_problem(name).graph_schema
    section = environment_page(name).partition("### The graph")[2]

    for features in (*schema.nodes.values(), schema.context):
        assert all(f"{column}. {feature}" in section for column, feature in enumerate(features))


@pytest.mark.parametrize("two_step", [True, False])
@pytest.mark.parametrize("mode", AutoresetMode)
def test_a_vector_environment_agrees_with_its_state_and_with_single_ones(mode, two_step):
    options = {"two_step": two_step, "graph": True}
    envs = allocenv.make_vec(GraphKnap(), len(SEEDS), mode, **options)
    singles = SyncVectorEnv([lambda: allocenv.make(GraphKnap(), **options)] * len(SEEDS), autoreset_mode=mode)
    obs, _ = envs.reset(seed=SEEDS)
    singles.reset(seed=SEEDS)

    for _ in range(24):
        actions = legal_actions(envs, obs)
        obs, rewards, dones, _, infos = envs.step(actions)
        single_obs, *_, single_infos = singles.step(actions)

        assert obs in envs.observation_space
        assert obs["graph"] == single_obs["graph"] == envs.batch.graph()
        assert infos["item_rewards"].sum(axis=1) == pytest.approx(rewards, abs=1e-6)
        np.testing.assert_array_equal(infos["item_rewards"][:, :-1].any(axis=1), rewards > 0)

        final_parts = single_infos.get("final_info", {}).get("item_rewards", 0)
        np.testing.assert_array_equal(infos["item_rewards"], single_infos["item_rewards"] + final_parts)
        for row in np.flatnonzero(infos.get("_final_obs", [])):
            assert infos["final_obs"][row]["graph"] == single_infos["final_obs"][row]["graph"]

        if mode == AutoresetMode.DISABLED and dones.any():
            obs, _ = envs.reset(options={"reset_mask": dones})
            assert obs["graph"] == singles.reset(options={"reset_mask": dones})[0]["graph"]


def test_the_penalty_of_an_illegal_action_belongs_to_no_item():
    env = allocenv.make(GraphKnap(), two_step=False, graph=True)
    env.reset(seed=0)
    env.step([0, 0])

    *_, info = pickle.loads(pickle.dumps(env)).step([0, 0])
    assert info["item_rewards"].tolist() == [0] * 6 + [-1]


def test_the_graph_is_built_once_for_a_decision():
    env = allocenv.make(GraphKnap(), graph=True)
    env.reset(seed=0)

    with patch.object(env.batch, "graph", wraps=env.batch.graph) as build:
        env.step(0)
        env.step(0)
    assert build.call_count == 1


@pytest.mark.parametrize(
    ("make", "problem", "params", "message"),
    [
        (allocenv.make_sb3, "vm", {}, "only from arrays"),
        (allocenv.make, "vm", {"objective": "empty"}, "has no graph for the objective empty"),
    ],
)
def test_a_graph_that_cannot_be_given_is_refused(make, problem, params, message):
    with pytest.raises(allocenv.UserError, match=message):
        make(problem, graph=True, **params)


@pytest.mark.parametrize("name", WITH_GRAPHS)
def test_a_space_with_a_graph_can_be_sampled(name):
    envs = allocenv.make_vec(name, 2, graph=True, **SMALL_PARAMS[name])
    for space in (envs.single_observation_space, envs.observation_space):
        space.seed(0)
        first = space.sample()
        space.seed(0)

        assert first in space
        assert space.sample()["graph"] == first["graph"] != space.sample()["graph"]


def test_the_plain_vm_observation_has_a_graph_of_its_own_columns():
    problem = allocenv.make_problem("vm", observation="plain", n_pms=4)
    schema = own_schema(problem)

    assert schema.nodes["cell"] == problem.feature_names.bins
    assert not any("gain" in name for names in schema.nodes.values() for name in names)
