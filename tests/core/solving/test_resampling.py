"""The search that every fully observable problem with a rule gets."""

import itertools
import tracemalloc

import numpy as np
import pytest

import allocenv
from allocenv.core.solving import clock
from allocenv.core.solving.clock import counted
from allocenv.core.solving.replay import replay
from allocenv.core.solving.resampling import Resampling
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.registry import solvers_of
from tests.support.machines import Machines, fastest, slowest


def first_legal(state, view):
    return tuple(np.argwhere(view.legal)[0])


def search(problem, times, rules, seconds, seed=0):
    with clock.counted():
        return Resampling(rules)(problem, times, SolverOptions(seconds=seconds, rng=np.random.default_rng(seed)))


def optimal_makespan(times):
    n_jobs, n_machines = times.shape
    choices = itertools.product(range(n_machines), repeat=n_jobs)
    return min(np.bincount(machines, times[range(n_jobs), machines]).max() for machines in choices)


@pytest.mark.parametrize(("rule", "gap"), [(fastest, 1e-9), (first_legal, 0.15)])
def test_it_solves_small_instances_from_a_rules_scores_and_nearly_from_a_poor_rules_decisions(rule, gap):
    problem = Machines()
    for times in np.random.default_rng(0).uniform(0.1, 1, (3, 4, 2)):
        solution = search(problem, times, {"rule": rule}, seconds=0.3)

        assert solution.objective == pytest.approx(optimal_makespan(times), rel=gap)
        assert replay(problem, times, solution.actions).costs[-1] == pytest.approx(solution.objective)


def test_without_time_it_has_the_plan_of_the_best_rule():
    times = np.array([[1.0, 9.0], [9.0, 2.0]])

    assert search(Machines(), times, {"slowest": slowest, "fastest": fastest}, seconds=1e-9).objective == 2


def test_it_leaves_a_dead_end_although_that_looks_cheaper():
    times = np.array([[1.0, 2.0], [2.0, 9.0]])  # the fastest start leaves no room for the second job

    solution = search(Machines(deadline=2.0), times, {"fastest": fastest}, seconds=0.1)

    assert (solution.objective, len(solution.actions)) == (2, 2)


def test_the_same_seed_gives_the_same_plan():
    times = np.random.default_rng(0).uniform(0.1, 1, (5, 3))

    first, second = (search(Machines(), times, {"fastest": fastest}, seconds=0.02) for _ in range(2))

    assert np.array_equal(first.actions, second.actions)


@pytest.mark.parametrize("is_observable", [True, False])
def test_it_is_offered_only_where_nothing_is_hidden(is_observable):
    problem_class = type("WithRule", (Machines,), {"fully_observable": is_observable})
    allocenv.register(allocenv.ProblemSpec(problem_class, rules={"fastest": fastest}))

    assert ("resampling" in solvers_of(problem_class())) == is_observable


def test_large_states_are_not_kept_for_every_step_and_the_plan_is_the_same(monkeypatch):
    problem = Machines(source=[np.random.default_rng(0).uniform(0.1, 1, (200, 40))])
    (instance,) = problem.validation_instances(1)

    def solve():
        options = SolverOptions(0.2, np.random.default_rng(0))
        tracemalloc.start()
        with counted():
            solution = Resampling({"fastest": fastest})(problem, instance, options)
        _, peak_bytes = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        return solution.actions.tolist(), peak_bytes

    plan, peak_bytes = solve()
    monkeypatch.setattr("allocenv.core.solving.resampling.BYTES_PER_STEP", 10**9)

    assert plan == solve()[0]
    assert peak_bytes < len(plan) * instance.nbytes / 2
