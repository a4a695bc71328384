"""The rules that form their own teams, on instances whose answer is known."""

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.problems.registry import solvers_of
from allocenv.problems.task.instance import build_instance
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.heuristics import PATIENCE, RULES, TOLERANCES, Rule, TeamPolicy, tune_patience
from tests.support.task_rules import earned_by_rule, sample_instances


def earned(instance, rule_name, preset="rbf"):
    return earned_by_rule(TaskAllocation(preset, action="entity"), [instance], RULES[rule_name])[0]


@pytest.mark.parametrize("rule_name", ["greedy", "rate"])
def test_a_rule_keeps_the_generalist_of_almighty_for_the_large_task(rule_name):
    (instance,) = sample_instances(TaskAllocation("almighty"), 1)

    assert earned(instance, rule_name, "almighty") == (20 - 1) + 8 * (3 - 1)


def test_patience_waits_for_the_cheap_entity_and_greedy_does_not():
    instance = build_instance(cost=[1, 8], ability=[[4], [4]], value=[10, 10], need=[[4], [4]], slots=2)

    assert earned(instance, "greedy") == pytest.approx((10 - 1) + (10 - 8))
    assert earned(instance, "patience") == pytest.approx(2 * (10 - 1))


def test_a_team_drops_its_redundant_members():
    """The first entity has more ability per cost and joins first, but the second is enough on its own."""
    instance = build_instance(cost=[1, 2.1], ability=[[2], [4]], value=[10], need=[[4]], slots=1)

    assert earned(instance, "greedy") == pytest.approx(10 - 2.1)


def test_a_team_that_costs_more_than_it_earns_is_not_sent():
    instance = build_instance(cost=[5], ability=[[4]], value=[3], need=[[4]], slots=1)

    assert earned(instance, "greedy") == 0.0


def test_random_teams_differ_between_rows_and_repeat_with_the_seed():
    problem = TaskAllocation(n_tasks=6, action="entity")
    instances = sample_instances(problem, 1) * 6

    first = earned_by_rule(problem, instances, RULES["random_teams"], seed=1)
    second = earned_by_rule(problem, instances, RULES["random_teams"], seed=1)

    np.testing.assert_array_equal(first, second)
    assert len(set(first)) > 1


@pytest.mark.parametrize("rule_name", RULES)
def test_a_rule_acts_legally_and_alike_at_any_batch_size(rule_name):
    problem = TaskAllocation(n_entities=(5, 30), n_slots=(1, 6), n_tasks=(3, 8), n_abilities=(1, 5), action="entity")
    instances = sample_instances(problem, 4)

    together = earned_by_rule(problem, instances, RULES[rule_name])
    alone = [earned_by_rule(problem, [instance], RULES[rule_name])[0] for instance in instances]

    if rule_name != "random_teams":
        np.testing.assert_allclose(together, alone)


def test_a_rule_stays_legal_in_rows_whose_episode_has_ended():
    batch = Batch(TaskAllocation(n_entities=(5, 30), n_tasks=(1, 8), action="entity"), 4)
    batch.reset(0)
    policy = TeamPolicy(RULES["patience"], np.random.default_rng(0))

    for _ in range(100):
        assert not batch.step(policy(batch)).illegal.any()

    assert batch.state.model.is_over.any()


def test_tuning_takes_the_tolerance_that_earns_most():
    problem = TaskAllocation(n_entities=20, n_tasks=8, action="entity")
    instances = sample_instances(problem, 3)
    means = {each: earned_by_rule(problem, instances, Rule(PATIENCE, each)).mean() for each in TOLERANCES}

    assert means[tune_patience(problem, instances).threshold] == max(means.values())


def test_a_solver_returns_its_start_if_that_is_no_worse():
    (instance,) = sample_instances(TaskAllocation(n_entities=10, n_tasks=4), 1)
    problem = TaskAllocation.on(instance, action="entity")
    solvers = {name: spec.solver for name, spec in solvers_of(problem).items() if spec.role != "none"}
    rng = np.random.default_rng(0)

    solutions = [solver(problem, instance, SolverOptions(0.05, rng)) for solver in solvers.values()]
    best = min(solutions, key=lambda solution: solution.objective)
    start = Solution(best.actions, best.objective, found_by="start")

    assert solvers["random_teams"](problem, instance, SolverOptions(10.0, rng, start)) is start


def test_a_team_that_another_policy_began_and_that_cannot_be_completed_is_disbanded():
    instance = build_instance(cost=[1], ability=[[1]], value=[10], need=[[4]], slots=1)
    batch = Batch(TaskAllocation.on(instance, action="entity"), 1)
    batch.reset(seed=0)
    batch.step(np.array([[0, 0]]))

    no_entity, _ = batch.problem.noop_action
    assert TeamPolicy(RULES["greedy"], np.random.default_rng(0))(batch).tolist() == [[no_entity, 0]]
