"""The form in which the agent adds the members of each team: against a plain-Python twin, and by hand."""

from dataclasses import replace

import gymnasium as gym
import numpy as np
import pytest
from gymnasium.utils.env_checker import check_env
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import random_legal
from allocenv.problems.task.instance import build_instance
from allocenv.problems.task.members import partners
from allocenv.problems.task.observation.member_graph import START_EXCESS, WAITS
from allocenv.problems.task.observation.members import EXCESS, HAS_PARTNER, MEMBER_FEATURES, PARTNER_REGRET
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.reward import service_time
from allocenv.problems.task.teams.bounds import forecast_bounds
from tests.reference import task_members_reference
from tests.reference.task_members_reference import MemberTwin
from tests.support.task_rules import sample_instances

TIMED_PRESETS = ("rbf", "material", "electric")
SMALL_SIZES = {"n_entities": (8, 16), "n_slots": (1, 4), "n_tasks": (2, 7), "n_abilities": (1, 4)}
N_STEPS = 50
FEATURE_TOLERANCE = 1e-3


def start(instance, **params):
    batch = Batch(TaskAllocation.on(instance, action="member", **params), 1)
    batch.load([instance])
    return batch


def as_action(problem, task_bin, entity):
    """Return the twin's action as the environment numbers it."""
    wait, no_entity = problem.noop_action
    return wait if task_bin is None else task_bin, no_entity if entity is None else entity


def act(batch, task_bin, entity=None):
    return batch.step(np.array([as_action(batch.problem, task_bin, entity)]))


def legal_actions(batch):
    slots = np.flatnonzero(batch.observe().slot_mask[0]).tolist()
    return {(slot, entity) for slot in slots for entity in np.flatnonzero(batch.placement_mask(np.array([slot]))[0])}


def member_features(batch, task_bin):
    return batch.placement_features(np.array([task_bin]))[0]


def with_distinct_numbers(instance, rng):
    """Return the instance without equal costs or values, since rounding would decide such ties."""
    cost = instance.cost + rng.uniform(0.01, 0.1, instance.n_entities)
    return replace(instance, cost=cost, value=instance.value + rng.uniform(0.01, 0.1, instance.n_tasks))


def assert_same_features(batch, twin):
    obs = batch.observe()
    np.testing.assert_allclose(obs.context[0], twin.context_features(), atol=FEATURE_TOLERANCE)
    for task_bin in twin.open_bins():
        np.testing.assert_allclose(obs.slots[0, task_bin, :-1], twin.task_features(task_bin), atol=FEATURE_TOLERANCE)

    if twin.forming is not None:
        expected = np.zeros((batch.problem.sizes.placements, len(MEMBER_FEATURES)))
        for entity, features in twin.member_features().items():
            expected[entity] = features
        np.testing.assert_allclose(member_features(batch, twin.forming), expected, atol=FEATURE_TOLERANCE)


def play_beside_the_twin(problem, seed, n_steps=N_STEPS):
    rng = np.random.default_rng(seed)
    instance = with_distinct_numbers(problem.sample_instance(rng), rng)
    batch = Batch(problem, 1)  # its arrays may be larger than the instance
    batch.load([instance])

    params = problem.model_params
    twin = MemberTwin(instance, params)
    forecast_inputs = forecast_bounds(params, instance), service_time(params, instance)

    for _ in range(n_steps):
        actions = twin.legal_actions()
        assert legal_actions(batch) == {as_action(problem, *action) for action in actions}
        assert_same_features(batch, twin)

        action = actions[rng.integers(len(actions))]
        potential_before = twin.potential(*forecast_inputs)
        twin.act(*action)
        outcome = act(batch, *action)

        expected_reward = (twin.potential(*forecast_inputs) - potential_before) / instance.value.mean()
        assert outcome.rewards[0] == pytest.approx(expected_reward, rel=1e-4, abs=1e-5)
        assert batch.costs()[0] == pytest.approx(-twin.net_value)
        assert outcome.terminated[0] == twin.is_over
        if twin.is_over:
            break


@settings(max_examples=25, suppress_health_check=list(HealthCheck))
@given(preset=st.sampled_from(TIMED_PRESETS), arrivals=st.sampled_from([0.0, 0.5]), seed=st.integers(0, 2**20))
@example(preset="almighty", arrivals=0.0, seed=0)
def test_a_random_episode_goes_as_in_the_twin(preset, arrivals, seed):
    sizes = {} if preset == "almighty" else SMALL_SIZES | {"horizon": 150.0 if preset == "material" else 40.0}
    play_beside_the_twin(TaskAllocation(preset, **sizes, arrivals=arrivals, action="member"), seed)


def test_a_fleet_with_more_entities_than_anchors_goes_as_in_the_twin():
    assert partners.MAX_ANCHORS == task_members_reference.MAX_ANCHORS
    play_beside_the_twin(TaskAllocation(n_entities=3 * partners.MAX_ANCHORS, n_slots=1, action="member"), 0, 12)


@pytest.mark.parametrize("preset", TIMED_PRESETS)
def test_every_team_that_is_started_finishes_in_time(preset):
    problem = TaskAllocation(preset, action="member")
    batch = Batch(problem, 4)
    batch.reset(seed=0)
    policy = random_legal(np.random.default_rng(0))

    n_started = np.zeros(batch.n)
    while not batch.state.model.is_over.all():
        actions = policy(batch)
        n_started += (actions[:, 0] != problem.noop_action[0]) & (actions[:, 1] == problem.noop_action[1])
        assert not batch.step(actions).illegal.any()

    assert n_started.all()
    np.testing.assert_array_equal(batch.state.model.n_done, n_started)


def test_the_return_is_the_net_value_minus_a_constant():
    problem = TaskAllocation(action="member")
    instance = sample_instances(problem, 1)[0]

    episodes = rollout(problem, [instance] * 4, random_legal(np.random.default_rng(0)))
    constants = [-episode.cost - episode.rewards.sum() * instance.value.mean() for episode in episodes]

    assert len({episode.cost for episode in episodes}) == 4
    assert constants == pytest.approx([constants[0]] * 4, abs=1e-3)


def test_the_graph_has_the_features_of_the_arrays():
    batch = Batch(TaskAllocation(n_entities=20, action="member"), 1)
    batch.reset(seed=0)
    policy = random_legal(np.random.default_rng(0))
    wait, no_entity = batch.problem.noop_action

    for _ in range(N_STEPS):
        obs = batch.observe()
        graph = batch.graph()
        tasks = graph.nodes["task"]
        np.testing.assert_array_equal(graph.context, obs.context)
        np.testing.assert_array_equal(tasks.features, obs.slots[0, tasks.slots, :-1])

        for slot, entity, _, node in graph.decisions().tolist():
            features = graph.choices.features[node]
            assert features[WAITS] == (slot == wait)
            assert features[START_EXCESS] == (obs.slots[0, slot, EXCESS] if entity == no_entity else 0.0)
            np.testing.assert_array_equal(features[: len(MEMBER_FEATURES)], member_features(batch, slot)[entity])
        batch.step(policy(batch))


def test_a_cheap_member_is_rewarded_at_once():
    instance = build_instance(cost=[1, 1, 5], ability=[[2], [2], [2]], value=[10], need=[[4]], slots=1)
    rewards = []
    for entity in (0, 2):
        batch = start(instance)
        act(batch, 0)
        rewards.append(act(batch, 0, entity).rewards[0])

    assert rewards[0] - rewards[1] == pytest.approx((5 - 1) / 10)


def test_an_entity_is_described_together_with_its_cheapest_partner():
    abilities = [[3, 0], [0, 3], [3, 3], [1, 1]]
    instance = build_instance(cost=[1, 1, 3, 3], ability=abilities, value=[10], need=[[3, 3]], slots=1)
    batch = start(instance)
    act(batch, 0)
    features = member_features(batch, 0)[:4]

    # The best completion costs 2, and the mean entity too. The weak entity needs the one that would do alone.
    assert features[:, HAS_PARTNER].all()
    assert features[:, PARTNER_REGRET] == pytest.approx([0.0, 0.0, 2.0, 2.0], abs=1e-5)


@pytest.mark.parametrize(
    ("earlier_actions", "action", "reason"),
    [
        ([], (0, 0), "the task has not been started"),
        ([], (1, None), "the free entities cannot cover it in time"),
        ([(0, None)], (None, None), "the team of task bin 0 must be completed first"),
        ([(0, None), (0, 0)], (0, 0), "the entity is not free"),
        ([(0, None)], (0, 2), "no ability that the team still lacks"),
        ([(0, None)], (0, 3), "would arrive too late"),
    ],
)
def test_an_illegal_action_changes_nothing_and_is_explained(earlier_actions, action, reason):
    fleet = {"cost": [1] * 4, "ability": [[2, 0], [2, 0], [0, 1], [9, 9]], "xy": [[0, 0]] * 3 + [[500, 0]]}
    instance = build_instance(**fleet, value=[10, 10], need=[[4, 0], [0, 5]], slots=2)
    batch = start(instance)
    for earlier_action in earlier_actions:
        act(batch, *earlier_action)
    legal_before = legal_actions(batch)

    assert act(batch, *action).illegal[0]
    assert legal_actions(batch) == legal_before
    assert reason in batch.problem.explain_illegal(instance, batch.state, 0, *as_action(batch.problem, *action))


def test_greedy_forms_its_own_teams_and_linear_cma_gets_proposals():
    def net_values(name, against, **params):
        results = allocenv.evaluate(name, against=against, params=params, limit=2, progress=False)
        return [row.objective for row in results.rows]

    assert net_values("task/members", "greedy") == net_values("task", "greedy", action="entity")
    assert net_values("task/members", "proposed_greedy") == net_values("task", "greedy")
    assert net_values("task/members", "linear_cma") == net_values("task", "linear_cma")


def test_the_form_has_a_name_of_its_own():
    assert allocenv.make_problem("task/members") == TaskAllocation(action="member")


def test_the_environment_passes_the_checks_of_gymnasium_with_its_graph():
    env = gym.make("allocenv/TaskMembers-v0", n_entities=12, n_tasks=4, graph=True)

    check_env(env.unwrapped, skip_render_check=True)


@pytest.mark.slow
def test_the_masks_the_graph_and_the_hidden_tasks_pass_our_own_checks():
    allocenv.check_problem(TaskAllocation(n_entities=20, n_tasks=12, action="member"), episodes=4)
