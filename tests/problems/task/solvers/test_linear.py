"""The linear policy: the teams that it sends, and what its pretrained weights earn."""

from dataclasses import replace
from unittest import mock

import numpy as np
import pytest

import allocenv
from allocenv.core.batch import Batch
from allocenv.problems.registry import solvers_of
from allocenv.problems.task.instance import build_instance
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.heuristics import RULES
from allocenv.problems.task.solvers.linear import (
    UNLIMITED_TOLERANCE,
    BestProposal,
    patience_weights,
    pretrained_weights,
)
from allocenv.problems.task.teams.features import SAVING_NEXT
from allocenv.problems.task.teams.prices import BIN_TIME_PRICE, N_COEFFICIENTS, PRESET_COEFFICIENTS
from tests.support.task_rules import earned_by_policy, earned_by_rule, sample_instances

pytestmark = pytest.mark.slow

NEVER_WAITS = patience_weights(UNLIMITED_TOLERANCE)
HIGH_PRICE = 10.0
NEGLIGIBLE_PRICE = 1e-9


def earned(instance, weights, problem=None, bin_time_price=0.0):
    """Return the net value if the teams are built with no other surcharge."""
    problem = problem or TaskAllocation()
    coefficients = np.zeros(N_COEFFICIENTS)
    coefficients[BIN_TIME_PRICE] = bin_time_price

    with mock.patch.dict(PRESET_COEFFICIENTS, {problem.preset_name: coefficients}):
        return earned_by_policy(problem, [instance], BestProposal(weights))[0]


def earned_by_pretrained(problem, instances):
    return earned_by_policy(problem, instances, BestProposal(pretrained_weights()))


def far_and_near():
    """Return an instance with three tasks in turn. A cheap entity is 40 away, and an expensive one is there."""
    entities = {"cost": [1, 5], "ability": [[4], [4]], "xy": [[40, 0], [0, 0]]}
    return build_instance(**entities, value=[10] * 3, need=[[4]] * 3, task_xy=np.zeros((3, 2)), slots=1)


def test_the_weights_of_the_patience_rule_wait_for_the_cheap_entity():
    instance = build_instance(cost=[1, 8], ability=[[4], [4]], value=[10, 10], need=[[4], [4]], slots=2)

    assert earned(instance, patience_weights()) == pytest.approx(2 * (10 - 1))


def test_branch_and_bound_improves_on_the_greedy_team():
    """By ability per cost, the first two entities would be sent, for 1.9."""
    instance = build_instance(cost=[1.0, 0.9, 1.7], ability=[[6], [5], [10]], value=[10], need=[[10]], slots=1)

    assert earned(instance, patience_weights(3.0)) == pytest.approx(10 - 1.7)


@pytest.mark.parametrize(
    ("price", "expected"), [(HIGH_PRICE, 2 * (10 - 5) + (10 - 1)), (NEGLIGIBLE_PRICE, 3 * (10 - 1))]
)
def test_a_price_of_slot_time_sends_the_near_entity_while_tasks_queue(price, expected):
    assert earned(far_and_near(), NEVER_WAITS, TaskAllocation("material"), price) == pytest.approx(expected)


@pytest.mark.parametrize(("price", "expected"), [(NEGLIGIBLE_PRICE, 3 * (10 - 5)), (0.0, 0.0)])
def test_only_with_a_price_of_slot_time_is_an_entity_that_would_be_late_replaced(price, expected):
    assert earned(far_and_near(), NEVER_WAITS, TaskAllocation("material", horizon=30), price) == pytest.approx(expected)


def test_a_policy_can_wait_for_a_cheap_entity_that_is_about_to_return():
    """Each task needs two entities. The second task opens at time 5, and the cheap entity is back at 7."""
    entities = {"cost": [1, 8, 8, 8], "ability": [[4]] * 4}
    instance = build_instance(**entities, value=[30, 30], need=[[5], [5]], work=[7, 1], arrival=[0, 1], slots=2)
    weights = patience_weights(10.0)
    assert earned(instance, weights) == pytest.approx((30 - 9) + (30 - 16))

    weights[SAVING_NEXT] = -100.0
    assert earned(instance, weights) == pytest.approx(2 * (30 - 9))


def test_a_task_that_the_fleet_cannot_cover_is_left_alone():
    instance = build_instance(cost=[1, 1], ability=[[4], [4]], value=[10, 10], need=[[40], [4]], slots=2)

    assert earned(instance, patience_weights()) == pytest.approx(10 - 1)


def test_instances_earn_the_same_in_a_batch_as_alone():
    problem = TaskAllocation(n_entities=(10, 40), n_slots=(2, 6), n_tasks=(5, 12), n_abilities=(1, 4))
    instances = sample_instances(problem, 4)
    together = earned_by_pretrained(problem, instances)

    np.testing.assert_allclose([earned_by_pretrained(problem, [instance])[0] for instance in instances], together)


def test_a_second_episode_in_the_same_row_starts_afresh():
    problem = TaskAllocation(n_tasks=6)
    instances = sample_instances(problem, 2)
    batch = Batch(problem, 1)
    policy = BestProposal(pretrained_weights())

    for instance, expected in zip(instances, earned_by_pretrained(problem, instances), strict=True):
        batch.load([instance])
        while not batch.state.model.is_over[0]:
            batch.step(policy(batch))
        assert -batch.costs()[0] == pytest.approx(expected)


def test_the_same_policy_plays_beside_methods_that_form_their_own_teams():
    by_teams, by_entities = (
        allocenv.evaluate("task", params={"n_tasks": 6, "action": action}, against="linear_cma", limit=2).rows
        for action in ("team", "entity")
    )

    assert all(row.legal for row in by_entities)
    assert [row.objective for row in by_entities] == [row.objective for row in by_teams]


@pytest.mark.long
@pytest.mark.parametrize(
    ("preset", "weights", "rule_name", "factor"),
    [
        ("rbf", pretrained_weights(), "patience", 1.0),
        ("material", NEVER_WAITS, "rate", 7 / 6),
        ("electric", NEVER_WAITS, "greedy", 1.0),
    ],
)
def test_teams_built_at_the_presets_prices_earn_more_than_the_best_rule(preset, weights, rule_name, factor):
    problem = TaskAllocation(preset)
    instances = [instance for _, instance in problem.instance_set("test")]

    by_rule = earned_by_rule(replace(problem, action="entity"), instances, RULES[rule_name])
    assert earned_by_policy(problem, instances, BestProposal(weights)).mean() > factor * by_rule.mean()


@pytest.mark.data
def test_the_prices_of_material_beat_the_best_rule_on_its_published_instance():
    best_by_a_rule = 485
    problem = TaskAllocation("material", source="published")
    instances = [instance for _, instance in problem.instance_set("published")]

    assert earned_by_policy(problem, instances, BestProposal(NEVER_WAITS))[0] >= best_by_a_rule


def test_the_prices_of_almighty_reach_its_optimum():
    problem = TaskAllocation("almighty")
    (instance,) = sample_instances(problem, 1)

    assert earned_by_policy(problem, [instance], BestProposal(NEVER_WAITS))[0] == 35.0


def test_the_pretrained_weights_are_offered_only_for_their_preset():
    assert "linear_cma" in solvers_of(TaskAllocation("rbf"))
    assert "linear_cma" not in solvers_of(TaskAllocation("material"))
    assert "linear_cma" not in solvers_of(TaskAllocation(mode="paper"))
