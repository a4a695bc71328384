"""The genetic algorithm, against all assignments of small rounds."""

from functools import partial
from itertools import product
from typing import NamedTuple

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.problems.task.instance import build_instance
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers import genetic
from allocenv.problems.task.solvers.genetic import GeneticPolicy, evolve_assignment, prune_assignment
from allocenv.problems.task.state import NO_TASK
from tests.support.task_rules import earned_by_policy

pytestmark = pytest.mark.slow

TOLERANCE = 1e-9

evolve_briefly = partial(evolve_assignment, population=40, generations=60)


class Round(NamedTuple):
    """A round with F free entities, O open tasks and K abilities."""

    cost: np.ndarray  # [F, O]
    ability: np.ndarray  # [F, K]
    need: np.ndarray  # [O, K]
    value: np.ndarray  # [O]

    @classmethod
    def of(cls, cost, ability, need, value):
        """Return a round in which an entity costs the same for every task."""
        costs = np.repeat(np.array(cost, float)[:, None], len(need), axis=1)
        return cls(costs, np.array(ability), np.array(need), np.array(value, float))

    def is_covered(self, task, assignment):
        return (self.ability[assignment == task].sum(axis=0) >= self.need[task]).all()

    def net_value(self, assignment):
        """Return value minus cost of the tasks that are covered. Other teams are not sent."""
        covered = [task for task in range(len(self.need)) if self.is_covered(task, assignment)]
        return sum(self.value[task] - self.cost[assignment == task, task].sum() for task in covered)

    def optimum(self):
        assignments = product(range(NO_TASK, len(self.need)), repeat=len(self.cost))
        return max(self.net_value(np.array(assignment)) for assignment in assignments)

    def evolve(self, seed):
        return evolve_briefly(*self, np.random.default_rng(seed))


def random_round(seed):
    rng = np.random.default_rng(seed)
    n_entities = rng.integers(1, 6)
    n_tasks = rng.integers(1, 4)
    n_abilities = rng.integers(1, 3)

    return Round.of(
        cost=rng.uniform(0.1, 3, n_entities),
        ability=rng.integers(0, 5, (n_entities, n_abilities)),
        need=rng.integers(1, 6, (n_tasks, n_abilities)),
        value=rng.uniform(1, 9, n_tasks),
    )


def test_the_entity_that_both_tasks_want_goes_where_it_is_needed():
    round_ = Round.of(cost=[1, 9, 3], ability=[[2, 0], [0, 1], [2, 2]], need=[[2, 0], [0, 2]], value=[5, 5])

    assert round_.net_value(round_.evolve(seed=0)) == pytest.approx((5 - 1) + (5 - 3))


@settings(max_examples=30)
@given(seed=st.integers(0, 2**20))
def test_an_assignment_repeats_with_its_seed_and_sends_only_complete_teams(seed):
    round_ = random_round(seed)
    assignment = round_.evolve(seed)

    np.testing.assert_array_equal(assignment, round_.evolve(seed))
    assert -TOLERANCE <= round_.net_value(assignment) <= round_.optimum() + TOLERANCE
    assert all(round_.is_covered(task, assignment) for task in set(assignment) - {NO_TASK})


def test_it_finds_the_optimum_of_most_small_rounds():
    n_optimal = 0
    for seed in range(30):
        round_ = random_round(seed)
        n_optimal += abs(round_.net_value(round_.evolve(seed)) - round_.optimum()) < TOLERANCE

    assert n_optimal >= 27


def test_pruning_drops_the_most_expensive_redundant_member_and_unprofitable_teams():
    round_ = Round.of(cost=[1, 1, 5, 2], ability=[[2], [2], [4], [3]], need=[[4], [3]], value=[9, 1])

    assert prune_assignment(*round_, np.array([0, 0, 0, 1])).tolist() == [0, 0, NO_TASK, NO_TASK]


def test_the_policy_lets_one_entity_serve_two_tasks_in_turn(monkeypatch):
    monkeypatch.setattr(genetic, "evolve_assignment", evolve_briefly)
    instance = build_instance(cost=[1], ability=[[4]], value=[5, 6], need=[[4], [4]], slots=2)

    (net_value,) = earned_by_policy(
        TaskAllocation(action="entity"), [instance], GeneticPolicy(np.random.default_rng(0))
    )

    assert net_value == pytest.approx((5 - 1) + (6 - 1))
