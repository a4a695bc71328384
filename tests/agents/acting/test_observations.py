"""A user's observation is converted once, and nothing that a user passes reaches a kernel out of bounds.

`make kernels` runs this file with bounds checks, under which such a kernel raises IndexError.
"""

import json
from dataclasses import replace

import numpy as np
import pytest

import allocenv
from allocenv.agents.acting.observations import PARTS
from allocenv.agents.config import RunConfig
from allocenv.core.graph.graph import GRAPH
from allocenv.problems.registry import REGISTRY
from allocenv.utils.errors import UserError
from allocenv.wrappers.single import TwoStepEnv
from tests.support.training import SMALL_PARAMS, untrained_agent

N_TRIALS = 300
WILD_NUMBERS = [-2, -(2**31), 2, 255, 256, 10**6, 2**31, 2**32, 2**32 + 1, 0.5, 1e39, np.inf, np.nan]

#: The tree network, the graph network, `SetPolicy`, a rule, a formula, and a pre-assign network
AGENTS = {
    "vm_vmr2l": "vm",
    "vm_two_stage": "vm",
    "budget_two_stage": "budget",
    "budget_maskable_ppo": "budget",
    "voting_two_stage": "voting",
    "look_ahead": "vm",
    "cma_es": "vm",
    "task_preassign": "task",
}
every_agent = pytest.mark.parametrize("name", AGENTS)


def play(name, **params):
    """Return an agent, and the first observations of an episode with its actions."""
    problem = AGENTS[name]
    if name == "cma_es":
        agent = untrained_agent(RunConfig.from_dict({"problem": problem, "agent": name})).actor()
    else:
        agent = allocenv.load(name)

    env = agent.make_env(problem, **SMALL_PARAMS[problem] | params)
    observations, actions = [env.reset(seed=0)[0]], []
    for _ in range(4):
        actions.append(agent.predict(observations[-1])[0])
        observations.append(env.step(actions[-1])[0])
    return agent, observations[:-1], actions


def converted(obs, convert):
    return {key: part if key == GRAPH else convert(part) for key, part in obs.items()}


def stacked(observations):
    return {key: np.array([obs[key] for obs in observations]) for key in observations[0]}


@pytest.mark.slow
@every_agent
def test_lists_and_other_types_give_the_same_actions(name):
    agent, observations, actions = play(name)
    conversions = [
        lambda array: json.loads(json.dumps(array.tolist())),
        lambda array: array.astype(np.float32),
        lambda array: array.astype(np.float64, order="F"),
        lambda array: array.astype(np.int64) if array.dtype.kind == "i" else array,
        lambda array: array.astype(bool) if array.dtype == np.int8 else array,
    ]

    for convert in conversions:
        assert [agent.predict(converted(obs, convert))[0] for obs in observations] == actions
        assert agent.predict(converted(stacked(observations), convert))[0].tolist() == actions


def test_probabilities_are_the_same_for_an_observation_from_json():
    agent, (obs, *_), _ = play("vm_vmr2l")

    found = agent.action_probabilities(converted(obs, np.ndarray.tolist))

    np.testing.assert_array_equal(found, agent.action_probabilities(obs))


@pytest.mark.parametrize("key", PARTS)
@pytest.mark.parametrize("name", ["vm_vmr2l", "look_ahead"])
def test_a_part_that_is_missing_or_too_short_is_named(name, key):
    agent, (obs, *_), _ = play(name)

    with pytest.raises(UserError, match=f"`{key}`"):
        agent.predict({name: part for name, part in obs.items() if name != key})
    with pytest.raises(UserError, match=key):
        agent.predict(obs | {key: obs[key][:-1]})


@pytest.mark.parametrize(
    ("key", "value"), [("slot_bin", 4), ("slot_bin", -2), ("chosen", 2**32), ("slot_mask", 256), ("stage", 2)]
)
def test_an_index_or_a_mask_out_of_range_is_refused_before_it_is_converted(key, value):
    agent, (obs, *_), _ = play("vm_vmr2l")

    with pytest.raises(UserError, match=f"`{key}`, got {value}"):
        agent.predict(obs | {key: [value, *obs[key].tolist()[1:]]})


def test_placements_that_the_mask_allows_must_be_described():
    agent, (_, obs, *_), _ = play("vm_vmr2l")
    only_last_placement = np.arange(len(obs["action_mask"])) == len(obs["placements"]) - 1

    with pytest.raises(UserError, match="`placements`"):
        agent.predict(obs | {"placements": obs["placements"][: len(obs["bins"])], "action_mask": only_last_placement})


@pytest.mark.slow
def test_the_graph_must_belong_to_the_arrays():
    agent, (obs, *_), _ = play("vm_two_stage")
    _, (larger_obs, *_), _ = play("vm_two_stage", n_pms=12)

    for graph in (larger_obs[GRAPH], str(obs[GRAPH]), None, []):
        with pytest.raises(UserError, match="`graph`"):
            agent.predict(obs | {GRAPH: graph})


def damaged_array(array, rng):
    kind = rng.integers(6) if np.size(array) > 0 and np.ndim(array) > 0 else 5
    axis = rng.integers(max(np.ndim(array), 1))
    if kind == 0:
        return array.take(range(rng.integers(array.shape[axis])), axis)
    if kind == 1:
        return np.concatenate([array, array], axis)
    if kind == 2:
        return array[None] if rng.random() < 0.5 else array[0]
    if kind == 3:
        wild_array = array.astype(float)
        wild_array.flat[rng.integers(array.size)] = rng.choice(WILD_NUMBERS)
        return wild_array
    if kind == 4:
        return rng.integers(-1, 3, array.shape)
    return [None, "text", [], [[1], [1, 2]], 0][rng.integers(5)]


def damaged_observation(obs, rng):
    damaged = dict(obs)
    for key in rng.choice(list(PARTS), rng.integers(1, 4), replace=False):
        damaged[key] = damaged_array(obs[key], rng)
        if rng.random() < 0.05:
            del damaged[key]
    return damaged


@pytest.mark.slow
@every_agent
def test_any_damaged_observation_gets_an_action_or_a_user_error(name):
    agent, observations, _ = play(name)
    rng = np.random.default_rng(0)

    n_refused = 0
    for trial in range(N_TRIALS):
        obs = stacked(observations) if trial % 3 == 0 else observations[rng.integers(len(observations))]
        try:
            (agent.predict if trial % 2 else agent.action_probabilities)(damaged_observation(obs, rng))
        except UserError:
            n_refused += 1

    assert 0 < n_refused < N_TRIALS


def damaged_graph(graph, rng):
    """Return a graph in which one column of one table is shorter, or has a wild number."""

    def damaged_table(table):
        column = rng.choice(table._fields)
        array = getattr(table, column).copy()
        if rng.random() < 0.5 or array.size == 0:
            return table._replace(**{column: array[: len(array) // 2]})
        array.flat[rng.integers(array.size)] = rng.choice([-(10**6), 10**6])
        return table._replace(**{column: array})

    field = rng.choice(["nodes", "edges", "picks", "options", "exclusions"])
    tables = getattr(graph, field)
    if field not in ("nodes", "edges"):
        return replace(graph, **{field: damaged_table(tables)})

    name = rng.choice(list(tables))
    return replace(graph, **{field: {**tables, name: damaged_table(tables[name])}})


@pytest.mark.slow
@pytest.mark.parametrize("name", ["vm_two_stage", "cma_es"])
def test_a_damaged_graph_reaches_no_kernel_out_of_bounds(name):
    agent, (obs, *_), _ = play(name)
    rng = np.random.default_rng(0)

    messages = []
    for _ in range(N_TRIALS):
        try:
            agent.predict(obs | {GRAPH: damaged_graph(obs[GRAPH], rng)})
        except (UserError, IndexError, ValueError, RuntimeError) as error:  # NumPy and torch check their own indices
            messages.append(str(error))

    assert messages
    assert "index is out of bounds" not in messages  # numba's words


@pytest.mark.slow
@pytest.mark.parametrize("two_step", [True, False])
@pytest.mark.parametrize("name", REGISTRY)
def test_an_action_out_of_range_is_illegal_however_large_it_is(name, two_step):
    env = allocenv.make(name, two_step=two_step, **SMALL_PARAMS[name])
    envs = allocenv.make_vec(name, 2, two_step=two_step, **SMALL_PARAMS[name])
    n_steps = 2 if isinstance(env, TwoStepEnv) else 1

    for number in (-1, -(2**32), 10**6, 2**31, 2**32, 2**32 + 1, float(2**32), np.int64(2**32), np.inf):
        env.reset(seed=0)
        envs.reset(seed=0)
        action = np.full(env.action_space.shape, number) if env.action_space.shape else number
        for _ in range(n_steps):
            *_, info = env.step(action)
            *_, infos = envs.step([action, action])

        assert info["illegal"], number
        assert infos["illegal"].all(), number
        assert not env.placement_mask(10**6).any()


@pytest.mark.parametrize("action", [0.5, np.nan, "1", None, 2**70])
def test_an_action_that_is_no_whole_number_is_refused(action):
    env = allocenv.make("vm", **SMALL_PARAMS["vm"])
    env.reset(seed=0)

    with pytest.raises(ValueError, match="whole numbers"):
        env.step(action)
