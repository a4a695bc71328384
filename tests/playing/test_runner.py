"""The runner runs all methods on the same instances, and the environment replays their plans."""

import time
from dataclasses import replace

import numpy as np
import pytest

from allocenv.core.reporting.rows import methods_of
from allocenv.core.solving import clock
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.heuristics import GENERAL_SOLVERS
from allocenv.playing.runner import Method, run_methods
from allocenv.utils.code.provenance import machine
from allocenv.utils.errors import UserError
from tests.support.toy_problem import Toy

ROOM_FOR_ONE = np.array([1, 0])
ROOM_FOR_THREE = np.array([2, 1])
INSTANCES = [("one", ROOM_FOR_ONE), ("three", ROOM_FOR_THREE)]

EMPTY_PLAN = Solution(np.zeros((0, 2), np.int32), 0.0)
POLICIES = {name: GENERAL_SOLVERS[name].solver for name in ("first_fit", "random")}


def fixed_plan(actions, objective=0.0, bound=-np.inf):
    """Return a solver that always gives this plan."""
    return lambda problem, instance, options: Solution(np.array(actions, np.int32).reshape(-1, 2), objective, bound)


def row_of(solver, instance=ROOM_FOR_ONE):
    (row,) = run_methods(Toy(), [("label", instance)], {"solver": solver})
    return row


def without_measurements(rows):
    return [replace(row, wall=0, cpu=0, peak_mb=0) for row in rows]


def test_the_objective_comes_from_the_replay_and_not_from_the_solver():
    place_all = fixed_plan([[0, 0], [1, 0], [2, 1]], objective=-99.0, bound=-3.5)

    row = row_of(place_all, ROOM_FOR_THREE)

    assert row.legal
    assert row.start == 0
    assert row.objective == -3
    assert row.decisions == 3
    assert row.bound == -3.5


def test_a_plan_that_the_environment_refuses_is_marked_illegal():
    row = row_of(fixed_plan([[0, 0], [0, 0]]))

    assert not row.legal
    assert row.objective == -1


def test_a_row_holds_the_methods_own_time():
    def sleep(problem, instance, options):
        time.sleep(0.05)
        return EMPTY_PLAN

    row = row_of(sleep)

    assert row.wall >= 0.05
    assert row.cpu < row.wall


@pytest.mark.slow
@pytest.mark.posix("/proc")
def test_a_row_holds_the_peak_memory():
    def allocate_320_mb(problem, instance, options):
        np.ones(40_000_000)
        return EMPTY_PLAN

    row = row_of(allocate_320_mb)

    assert np.isnan(row.peak_mb) or 250 < row.peak_mb < 700  # NaN on systems that do not report it


def test_a_row_holds_the_problems_metrics():
    assert row_of(POLICIES["first_fit"], ROOM_FOR_THREE).metrics["placed"] == 3


def test_every_method_runs_on_every_instance_in_order():
    methods = {"a": fixed_plan([]), "b": fixed_plan([[0, 0]])}
    reported_rows = []

    rows = run_methods(Toy(), INSTANCES, methods, listener=reported_rows.append)

    assert [(row.instance, row.method) for row in rows] == [("one", "a"), ("one", "b"), ("three", "a"), ("three", "b")]
    assert reported_rows == rows
    assert methods_of(rows) == ["a", "b"]


def test_random_numbers_depend_only_on_the_seed_and_the_instance():
    draws = {}

    def record_draws(name):
        def solve(problem, instance, options):
            draws.setdefault(name, []).append(float(options.rng.random()))
            return EMPTY_PLAN

        return solve

    run_methods(Toy(), INSTANCES, {"first": record_draws("first"), "second": record_draws("second")}, seed=1)
    run_methods(Toy(), INSTANCES, {"alone": record_draws("alone")}, seed=1)
    run_methods(Toy(), INSTANCES, {"other seed": record_draws("other seed")}, seed=2)

    assert draws["first"] == draws["second"] == draws["alone"]
    assert set(draws["first"]).isdisjoint(draws["other seed"])
    assert len(set(draws["first"])) == len(INSTANCES)


def test_a_policy_acts_to_the_end_of_the_episode():
    rows = run_methods(Toy(), INSTANCES, POLICIES)

    assert [row.objective for row in rows] == [-1, -1, -3, -3]  # any legal policy fills the bins
    assert all(row.legal for row in rows)
    assert [row.decisions for row in rows if row.method == "first_fit"] == [1, 3]


def test_a_solver_gets_its_time_limit():
    limits = []

    def record_limit(problem, instance, options):
        limits.append(options.seconds)
        return EMPTY_PLAN

    run_methods(Toy(), INSTANCES, {"solver": Method([record_limit], limit=0.25)})

    assert limits == [0.25, 0.25]


@pytest.mark.parametrize(("start_objective", "keeps_the_start"), [(-3.0, True), (-2.0, False)])
def test_a_policy_as_a_solver_is_no_worse_than_its_warm_start(start_objective, keeps_the_start):
    start = replace(EMPTY_PLAN, objective=start_objective)

    solution = POLICIES["first_fit"](Toy(), ROOM_FOR_THREE, SolverOptions(1.0, np.random.default_rng(0), start))

    assert solution.objective == -3
    assert (solution is start) == keeps_the_start


def test_the_machine_is_named():
    assert " x " in machine()


def test_results_do_not_depend_on_the_number_of_processes():
    serial_rows = run_methods(Toy(), INSTANCES, POLICIES, seed=3, seeds=2, processes=1)
    parallel_rows = run_methods(Toy(), INSTANCES, POLICIES, seed=3, seeds=2, processes=2)

    assert without_measurements(serial_rows) == without_measurements(parallel_rows)
    assert [row.seed for row in serial_rows] == [3, 3, 4, 4, 3, 3, 4, 4]


def test_a_solver_that_watches_the_clock_does_the_same_work_every_time():
    def search_until_the_limit(problem, instance, options):
        start_time = clock.now()
        n_iterations = 0
        while clock.charge(0.01) - start_time < 0.2:
            n_iterations += 1
        return Solution(np.tile([[0, 0]], (n_iterations, 1)), 0.0)

    rows = run_methods(Toy(), INSTANCES, {"search": search_until_the_limit})

    assert [row.decisions for row in rows] == [19, 19]


def test_a_solver_may_report_that_a_part_of_its_work_was_cut_off():
    def give_up(problem, instance, options):
        clock.report_cut_off()
        return EMPTY_PLAN

    methods = {"cut off": Method([give_up], limit=1.0), "next": Method([fixed_plan([])], limit=1.0)}

    assert [row.out_of_time for row in run_methods(Toy(), INSTANCES[:1], methods)] == [True, False]


def test_an_error_in_a_batch_spares_the_other_instances():
    def solve(problem, instance, options):
        if instance is ROOM_FOR_THREE:
            raise UserError("no plan for this one")
        return fixed_plan([[0, 0]])(problem, instance, options)

    def solve_batch(problem, instances):
        return [solve(problem, instance, None) for instance in instances]

    rows = run_methods(Toy(), INSTANCES, {"agent": Method([solve], batch_solvers=[solve_batch])})

    assert [row.legal for row in rows] == [True, False]


@pytest.mark.parametrize(
    ("claimed", "bound", "proven"), [(-1.0, -1.0, True), (-2.0, -2.0, False), (0.0, -np.inf, False)]
)
def test_only_a_solver_that_knows_its_plans_objective_proves_anything(claimed, bound, proven):
    def solve(problem, instance, options):
        return Solution([(0, 0)], claimed, bound=claimed)

    (row,) = run_methods(Toy(), [("label", np.array([1, 1]))], {"exact": solve})

    assert (row.objective, row.bound, row.proven) == (-1.0, bound, proven)
