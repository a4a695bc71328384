"""The planner's portfolio: which solver runs when, which plan is kept, and when the run ends.

Most tests use fake solvers on a toy problem, where each placed item lowers the objective by 1.
"""

import threading
import time

import numpy as np
import pytest

from allocenv import make_problem
from allocenv.agents.solvers.portfolio import default_portfolio
from allocenv.core.solving import clock
from allocenv.core.solving.solver import Solution, SolverOptions, SolverSpec
from allocenv.heuristics import HEURISTICS
from allocenv.planner import (
    MAX_FIRST_ATTEMPT_SECONDS,
    MAX_WARM_START_SECONDS,
    MIN_EXACT_SECONDS,
    NoPlanError,
    as_solver,
    run_portfolio,
)
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.registry import SOLVERS
from tests.support.small_clusters import random_cluster
from tests.support.toy_problem import Toy
from tests.support.waiting import HUNG, wait_until

CAPACITIES = np.array([2, 1])  # the toy's two bins hold all three items
BEST_PLAN = [[0, 0], [1, 0], [2, 1]]  # (item, bin)


class FakeSolver:
    """A solver that returns the first `n_placed` actions of the best plan, and records how it was called."""

    def __init__(self, n_placed, bound=-np.inf, claimed_objective=None, uses_all_time=False):
        self.actions = np.array(BEST_PLAN[:n_placed], np.int32).reshape(-1, 2)
        self.objective = -float(n_placed) if claimed_objective is None else claimed_objective
        self.bound = bound
        self.uses_all_time = uses_all_time

        # One entry per call.
        self.time_limits = []
        self.random_draws = []
        self.starts = []
        self._lock = threading.Lock()

    def __call__(self, problem, instance, options):
        with self._lock:
            self.time_limits.append(options.seconds)
            self.random_draws.append(float(options.rng.random()))
            self.starts.append(options.start)

        deadline = clock.now() + options.seconds
        while self.uses_all_time and not options.stop() and clock.tick() < deadline:
            time.sleep(0.0001)
        return Solution(self.actions, self.objective, self.bound)


def raising_solver(problem, instance, options):
    raise RecursionError("too deep")


def illegal_solver(problem, instance, options):
    """Place the same item twice."""
    return Solution(np.array([[0, 0], [0, 1]], np.int32), 0.0)


def run(seconds=0.3, workers=2, seed=0, listener=None, **solvers):
    """Plan for the toy problem. Each further keyword names a solver and gives its (solver, role)."""
    specs = {name: SolverSpec(solver, role) for name, (solver, role) in solvers.items()}
    return run_portfolio(Toy(), CAPACITIES, specs, seconds, seed, workers, listener)


def run_default_portfolio(problem, instance, seconds=5.0, **options):
    return run_portfolio(problem, instance, default_portfolio(problem), seconds, **options)


# The result


@pytest.mark.parametrize(
    ("good_role", "bad_role"), [("quick", "anytime"), ("anytime", "quick"), ("quick", "exact"), ("quick", "quick")]
)
def test_the_best_plan_is_kept_in_any_order_of_the_solvers(good_role, bad_role):
    result = run(
        MIN_EXACT_SECONDS,
        good=(FakeSolver(2), good_role),
        bad=(FakeSolver(1), bad_role),
        worst=(FakeSolver(0), "anytime"),
    )

    assert result.solution.objective == -2
    assert result.solution.found_by == "good"
    assert result.solution.actions.tolist() == BEST_PLAN[:2]
    assert result.start == 0


def test_a_problem_without_solvers_is_planned_by_the_general_heuristics():
    result = run_default_portfolio(Toy(), CAPACITIES)

    assert result.solution.objective == -CAPACITIES.sum()
    assert result.solution.found_by in HEURISTICS


def test_the_plan_is_empty_if_no_solver_gains_anything():
    result = run(idle=(FakeSolver(0), "quick"))

    assert len(result.solution.actions) == 0
    assert result.solution.objective == result.start == 0
    assert result.history == []


def test_the_objective_comes_from_the_environment_and_not_from_the_solver():
    result = run(wrong=(FakeSolver(1, claimed_objective=-100.0), "quick"), right=(FakeSolver(2), "quick"))
    assert result.solution.objective == -2


def test_the_listener_is_called_on_every_improvement():
    calls = []

    result = run(
        seconds=0.2,
        workers=1,
        listener=lambda *arguments: calls.append(arguments),
        one=(FakeSolver(1), "quick"),
        two=(FakeSolver(2), "quick"),
        no_better=(FakeSolver(2), "quick"),
    )

    assert calls == result.history
    assert [(solver, objective) for _, solver, objective in calls] == [("one", -1), ("two", -2)]


def test_the_portfolio_as_one_solver_returns_the_best_plan_and_bound():
    solvers = {"search": SolverSpec(FakeSolver(3), "anytime"), "exact": SolverSpec(FakeSolver(0, bound=-3.0), "exact")}
    options = SolverOptions(MIN_EXACT_SECONDS, np.random.default_rng(0))

    solution = as_solver(solvers, workers=1)(Toy(), CAPACITIES, options)

    assert solution.objective == -3
    assert solution.proven
    assert solution.found_by == "planner: search"


@pytest.mark.parametrize("seed", range(6))
def test_a_vm_plan_is_no_worse_than_greedy_and_keeps_its_limits(seed):
    cluster = random_cluster(seed, n_pms=8, n_vms=40)
    problem = VMRescheduling.on(cluster, max_moves=4)
    greedy = SOLVERS["greedy"].solver(problem, cluster, SolverOptions(1.0, np.random.default_rng(0)))

    result = run_default_portfolio(problem, cluster, seconds=0.1, seed=seed, workers=1)

    assert result.solution.objective <= greedy.objective + 1e-12
    assert len(result.solution.actions) <= problem.max_moves
    assert result.seconds < 0.2  # on the counted clock


# Failures


@pytest.mark.parametrize("role", ["quick", "anytime", "exact"])
@pytest.mark.parametrize(
    ("solver", "message"),
    [(illegal_solver, "plan whose action 1 is illegal"), (raising_solver, "RecursionError: too deep")],
)
def test_a_failing_solver_is_logged_and_the_others_continue(role, solver, message, caplog):
    result = run(MIN_EXACT_SECONDS, good=(FakeSolver(2), "quick"), bad=(solver, role), other=(FakeSolver(1), "anytime"))

    assert result.solution.objective == -2
    assert any("Solver bad failed" in line and message in line for line in caplog.messages)


def test_there_is_no_plan_if_all_solvers_fail():
    with pytest.raises(NoPlanError, match=r"failed: bad, worse \(RecursionError: too deep"):
        run(bad=(raising_solver, "quick"), worse=(raising_solver, "anytime"))


def test_after_a_failure_an_empty_plan_is_only_returned_with_a_proof():
    with pytest.raises(NoPlanError, match="failed: bad"):
        run(bad=(raising_solver, "quick"), bound=(FakeSolver(0, bound=-3.0), "quick"))

    assert run(bad=(raising_solver, "quick"), bound=(FakeSolver(0, bound=0.0), "quick")).proven


def test_there_is_no_plan_if_time_runs_out_before_any_solver_starts():
    with pytest.raises(NoPlanError, match="Allow more time"):
        run(seconds=1e-9, good=(FakeSolver(2), "quick"))


def test_the_portfolio_as_one_solver_returns_an_empty_plan_if_time_runs_out():
    solver = as_solver({"good": SolverSpec(FakeSolver(2), "quick")})

    solution = solver(Toy(), CAPACITIES, SolverOptions(1e-9, np.random.default_rng(0)))

    assert len(solution.actions) == 0


def test_a_problem_whose_solvers_only_take_part_in_evaluations_says_so():
    problem = make_problem("storage")
    with pytest.raises(NoPlanError, match="No solver of this problem takes part in planning"):
        run_default_portfolio(problem, problem.sample_instance(np.random.default_rng(0)))


@pytest.mark.parametrize("seconds", [0.0, -1.0, float("nan")])
def test_a_time_limit_that_is_not_positive_is_refused(seconds):
    with pytest.raises(ValueError, match="positive time limit"):
        run(seconds, quick=(FakeSolver(1), "quick"))


# Proofs


@pytest.mark.wall_clock  # the counted clock allows only one thread
def test_a_proof_stops_a_search_that_runs_in_parallel():
    search_has_started = threading.Event()
    was_stopped = []

    def search(problem, instance, options):
        if options.seconds > 2 * MAX_WARM_START_SECONDS:  # ignore the short call before the exact solver starts
            search_has_started.set()
            was_stopped.append(wait_until(options.stop))
        return FakeSolver(1)(problem, instance, options)

    def exact(problem, instance, options):
        assert search_has_started.wait(HUNG)
        return FakeSolver(3, bound=-3.0)(problem, instance, options)

    result = run(seconds=3600.0, search=(search, "anytime"), exact=(exact, "exact"))

    assert result.proven
    assert result.solution.found_by == "exact"
    assert was_stopped == [True]


def test_the_bound_of_one_solver_proves_the_plan_of_another():
    result = run(MIN_EXACT_SECONDS, search=(FakeSolver(3), "anytime"), exact=(FakeSolver(0, bound=-3.0), "exact"))

    assert result.solution.found_by == "search"
    assert result.bound == -3
    assert result.proven


def test_a_bound_below_the_objective_proves_nothing():
    result = run(MIN_EXACT_SECONDS, search=(FakeSolver(3), "anytime"), exact=(FakeSolver(0, bound=-3.1), "exact"))
    assert not result.proven


def test_no_solver_starts_after_a_proof():
    later = FakeSolver(1)

    run(first=(FakeSolver(3, bound=-3.0), "quick"), later=(later, "anytime"))

    assert later.time_limits == []


# Scheduling


def test_the_exact_solver_is_skipped_if_time_is_short():
    exact = FakeSolver(3)

    run(MIN_EXACT_SECONDS / 2, quick=(FakeSolver(1), "quick"), exact=(exact, "exact"))

    assert exact.time_limits == []


def test_a_short_time_limit_goes_to_the_exact_solver_once_there_is_a_start():
    exact = FakeSolver(3)

    run(MIN_EXACT_SECONDS / 2, start=(FakeSolver(1), "start"), exact=(exact, "exact"))

    assert exact.time_limits == [pytest.approx(MIN_EXACT_SECONDS / 2, abs=0.01)]


def test_the_search_continues_from_the_best_start():
    search = FakeSolver(1)

    run(workers=1, quick=(FakeSolver(1), "quick"), start=(FakeSolver(2), "start"), search=(search, "anytime"))

    assert [start.objective for start in search.starts] == [-2]


@pytest.mark.parametrize(("bound", "n_calls"), [(-2.0, 0), (-3.0, 1)])
def test_a_start_solver_is_skipped_if_a_short_exact_attempt_proves_the_optimum(bound, n_calls):
    start = FakeSolver(1)
    exact = FakeSolver(2, bound=bound)

    run(seconds=10.0, start=(start, "start"), exact=(exact, "exact"))

    assert len(start.time_limits) == n_calls
    assert exact.time_limits[0] == MAX_FIRST_ATTEMPT_SECONDS


def test_the_search_gets_the_time_that_the_exact_solver_leaves():
    search = FakeSolver(1)

    run(seconds=100.0, workers=1, search=(search, "anytime"), exact=(FakeSolver(0), "exact"))

    assert search.time_limits[-1] > 50.0


def test_a_solver_with_the_role_none_is_not_called():
    unused = FakeSolver(3)

    run(unused=(unused, "none"), quick=(FakeSolver(0), "quick"))

    assert unused.time_limits == []


def test_no_solver_gets_more_time_than_is_left():
    slow = FakeSolver(1, uses_all_time=True)
    search = FakeSolver(2)

    result = run(seconds=0.2, slow=(slow, "quick"), search=(search, "anytime"))

    assert 0 < slow.time_limits[0] <= 0.2
    assert search.time_limits == []
    assert result.seconds == pytest.approx(0.2, abs=0.001)


@pytest.mark.wall_clock
def test_anytime_solvers_share_the_workers_and_start_from_the_best_plan_so_far():
    first = FakeSolver(2)
    second = FakeSolver(1)

    run(seconds=0.2, workers=5, quick=(FakeSolver(1), "quick"), first=(first, "anytime"), second=(second, "anytime"))

    assert len(first.random_draws) == 3
    assert len(second.random_draws) == 2
    assert len({*first.random_draws, *second.random_draws}) == 5  # each call has its own random stream
    assert all(start.objective <= -1 for start in (*first.starts, *second.starts))


def test_the_seed_determines_the_random_streams_of_all_solvers():
    def random_draws(seed):
        search = FakeSolver(1)
        quick = FakeSolver(0)
        run(seconds=0.2, workers=3, seed=seed, search=(search, "anytime"), quick=(quick, "quick"))
        return sorted(search.random_draws + quick.random_draws)

    assert random_draws(3) == random_draws(3)
    assert random_draws(3) != random_draws(4)


@pytest.mark.parametrize(
    ("n_placed_by_rule", "n_placed_by_special", "expected_runs"),
    [
        pytest.param(2, 0, {"general": 0, "special": 1}, id="its rule leads"),
        pytest.param(1, 0, {"general": 1, "special": 1}, id="it loses its trial"),
        pytest.param(1, 2, {"general": 0, "special": 2}, id="it wins its trial"),
    ],
)
def test_a_special_search_replaces_the_others_after_its_rule_or_a_successful_trial(
    n_placed_by_rule, n_placed_by_special, expected_runs
):
    searches = {"general": FakeSolver(0), "special": FakeSolver(n_placed_by_special)}
    solvers = {
        "first": SolverSpec(FakeSolver(1), "quick"),
        "rule": SolverSpec(FakeSolver(n_placed_by_rule), "quick"),
        "general": SolverSpec(searches["general"], "anytime"),
        "special": SolverSpec(searches["special"], "anytime", only_after="rule"),
    }

    with clock.counted():
        run_portfolio(Toy(), CAPACITIES, solvers, seconds=0.01)

    assert {name: len(search.starts) for name, search in searches.items()} == expected_runs


@pytest.mark.parametrize(("n_placed_in_time", "is_out_of_time"), [(1, True), (3, False)])
def test_a_run_is_out_of_time_if_its_plan_is_from_an_interrupted_heuristic(n_placed_in_time, is_out_of_time):
    solvers = {
        "fast": SolverSpec(FakeSolver(n_placed_in_time), "quick"),
        "slow": SolverSpec(FakeSolver(2, uses_all_time=True), "quick"),
    }

    assert run_portfolio(Toy(), CAPACITIES, solvers, seconds=0.01).out_of_time == is_out_of_time
