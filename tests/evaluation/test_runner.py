"""A benchmark: all methods on the same instances, with plans replayed by the environment."""

import time
from dataclasses import replace

import numpy as np
import pytest

from allocenv.core.clock import perf_counter
from allocenv.core.rollout import PolicySolver
from allocenv.core.rows import methods_of
from allocenv.core.solver import Solution, SolverOptions
from allocenv.evaluation.runner import (
    Benchmark,
    Method,
    evaluate_method,
    from_policy,
    run_benchmark,
    with_time_limit,
)
from allocenv.heuristics import first_fit, random_legal
from allocenv.utils.pool import local_pool
from allocenv.utils.provenance import machine
from allocenv.utils.task_cache import ResultCache
from tests.support.toy_problem import Toy

ROOMS = [("one", np.array([1, 0])), ("three", np.array([2, 1]))]


def returning(actions, objective=0.0, bound=-np.inf):
    return lambda problem, instance, rng: Solution(np.array(actions, np.int32).reshape(-1, 2), objective, bound)


def test_the_objective_comes_from_the_replay():
    # All three items are placed, which costs -3, whatever the solver claims.
    row = evaluate_method(Toy(), "three", ROOMS[1][1], "x", returning([[0, 0], [1, 0], [2, 1]], -99.0, -3.5), None)
    assert (row.start, row.objective, row.decisions, row.legal, row.bound) == (0, -3, 3, True, -3.5)


def test_a_plan_that_the_environment_refuses_is_marked_illegal():
    row = evaluate_method(Toy(), "one", ROOMS[0][1], "x", returning([[0, 0], [0, 0]]), None)
    assert not row.legal
    assert row.objective == -1


def test_a_row_holds_the_methods_own_time():
    def slow(problem, instance, rng):
        time.sleep(0.05)
        return Solution(np.zeros((0, 2), np.int32), 0.0)

    row = evaluate_method(Toy(), "one", ROOMS[0][1], "slow", slow, None)
    assert row.wall >= 0.05
    assert row.cpu < row.wall


def test_every_method_runs_on_every_instance_in_order():
    reported_rows = []
    rows = run_benchmark(Toy(), ROOMS, {"a": returning([]), "b": returning([[0, 0]])}, listener=reported_rows.append)
    assert [(row.instance, row.method) for row in rows] == [
        ("one", "a"),
        ("one", "b"),
        ("three", "a"),
        ("three", "b"),
    ]
    assert reported_rows == rows
    assert methods_of(rows) == ["a", "b"]


def test_randomness_depends_only_on_seed_and_instance():
    drawn = {}

    def drawing(name):
        def method(problem, instance, rng):
            drawn.setdefault(name, []).append(float(rng.random()))
            return Solution(np.zeros((0, 2), np.int32), 0.0)

        return method

    run_benchmark(Toy(), ROOMS, {"first": drawing("first"), "second": drawing("second")}, seed=1)
    run_benchmark(Toy(), ROOMS, {"alone": drawing("alone")}, seed=1)
    run_benchmark(Toy(), ROOMS, {"other": drawing("other")}, seed=2)
    assert drawn["first"] == drawn["second"] == drawn["alone"]
    assert not set(drawn["first"]) & set(drawn["other"])
    assert len(set(drawn["first"])) == 2


def test_a_policy_acts_to_the_end_of_the_episode():
    rows = run_benchmark(
        Toy(), ROOMS, {"first_fit": from_policy(lambda rng: first_fit), "random": from_policy(random_legal)}
    )
    assert [row.objective for row in rows] == [-1, -1, -3, -3]  # the toy cannot be played badly, only slowly
    assert all(row.legal for row in rows)
    assert [row.decisions for row in rows if row.method == "first_fit"] == [1, 3]


def test_a_solver_gets_its_time_limit():
    given = []

    def solver(problem, instance, options):
        given.append(options.seconds)
        return Solution(np.zeros((0, 2), np.int32), 0.0)

    run_benchmark(Toy(), ROOMS, {"x": with_time_limit(solver, 0.25)})
    assert given == [0.25, 0.25]


@pytest.mark.parametrize(("objective", "expected"), [(-3.0, "start"), (-2.0, "policy")])
def test_a_policy_as_a_solver_is_no_worse_than_its_start(objective, expected):
    start = Solution(np.zeros((0, 2), np.int32), objective, found_by="start")
    policy = PolicySolver(lambda *_: first_fit)
    solution = policy(Toy(), ROOMS[1][1], SolverOptions(1.0, np.random.default_rng(0), start))
    assert solution.objective == -3
    assert (solution is start) == (expected == "start")


def test_the_machine_is_named():
    assert " x " in machine()


def test_results_do_not_depend_on_the_number_of_processes():
    methods = {"first_fit": from_policy(lambda rng: first_fit), "random": from_policy(random_legal)}
    alone, together = (run_benchmark(Toy(), ROOMS, methods, seed=3, seeds=2, processes=n) for n in (1, 2))
    timeless = [[replace(row, wall=0, cpu=0, peak_mb=0) for row in rows] for rows in (alone, together)]
    assert timeless[0] == timeless[1]
    assert [row.seed for row in alone] == [3, 3, 4, 4, 3, 3, 4, 4]


def test_a_solver_that_looks_at_the_clock_gets_the_same_work_every_time():
    def searching(problem, instance, rng):
        looks, began = 0, perf_counter()
        while perf_counter(0.01) - began < 0.2:
            looks += 1
        return Solution(np.tile([[0, 0]], (looks, 1)), 0.0)

    assert [row.decisions for row in run_benchmark(Toy(), ROOMS, {"x": searching})] == [19, 19]


def test_a_row_holds_the_peak_memory():
    def greedy_for_memory(problem, instance, rng):
        np.ones(40_000_000)
        return Solution(np.zeros((0, 2), np.int32), 0.0)

    row = evaluate_method(Toy(), "one", ROOMS[0][1], "x", greedy_for_memory, None)
    assert np.isnan(row.peak_mb) or 250 < row.peak_mb < 700  # 320 MB; NaN where the system does not say


def test_a_row_holds_the_problems_metrics():
    (row,) = run_benchmark(Toy(), ROOMS[1:], {"first_fit": from_policy(lambda rng: first_fit)})
    assert row.metrics["placed"] == 3


def test_a_stopped_benchmark_resumes(tmp_path):
    draws = []

    def stopping(problem, instance, rng):
        draws.append(float(rng.random()))
        if len(draws) == 3:
            raise KeyboardInterrupt
        return Solution(np.zeros((0, 2), np.int32), 0.0)

    def run_with_cache(folder):
        cache = ResultCache(tmp_path / folder, "key", lambda line: None)
        rounds = [{"x": Method(stopping)}]
        with local_pool(benchmark := Benchmark(Toy(), ROOMS, rounds)) as pool:
            return [replace(row, wall=0, cpu=0, peak_mb=0) for row in benchmark.run(pool, 0, 2, cache=cache)]

    with pytest.raises(KeyboardInterrupt):
        run_with_cache("stopped")
    draws += [0.0]  # never three again
    rows = run_with_cache("stopped")
    assert len(draws) == 3 + 1 + 2  # two tasks were cached, and two run now
    assert rows == run_with_cache("whole")
    assert [row.bound for row in rows] == [-np.inf] * 4
