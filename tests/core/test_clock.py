"""The clock that solvers look at: by the counted one, limits are work and results repeat."""

import signal
import threading
import time
from contextvars import copy_context

import numpy as np
import pytest

from allocenv.core.clock import SECONDS_PER_CHECK, counted, ended_by_interrupt, is_counted, perf_counter
from allocenv.core.solver import SolverOptions
from allocenv.planner import as_solver
from allocenv.problems.registry import solvers_of
from allocenv.problems.vm.problem import VM
from allocenv.utils.pause import paused
from allocenv.utils.profiling import Usage


@pytest.mark.wall_clock
def test_by_default_it_is_the_machines():
    began = time.perf_counter() - paused.seconds()
    assert began <= perf_counter(100.0) <= time.perf_counter() - paused.seconds()


def test_it_stands_still_while_kernels_are_compiled():
    with paused(), paused():
        began = perf_counter()
        time.sleep(0.01)
        assert perf_counter() == pytest.approx(began, abs=1e-3)
    assert paused.seconds() >= 0.01


@pytest.mark.wall_clock
def test_compiling_is_not_time_that_a_solver_used():
    with Usage() as used, paused():
        began = time.thread_time()
        while (compiled := time.thread_time() - began) < 0.05:
            pass
    assert used.cpu < compiled
    assert used.wall < compiled


@pytest.mark.wall_clock
def test_counted_looks_move_it_by_what_they_stand_for():
    with counted():
        assert perf_counter() == pytest.approx(SECONDS_PER_CHECK)
        assert perf_counter(0.25) == pytest.approx(SECONDS_PER_CHECK + 0.25)
    assert not is_counted()


def test_a_new_count_begins_at_zero_and_the_outer_one_goes_on():
    with counted():
        perf_counter(1.0)
        with counted():
            assert perf_counter(0.5) == 0.5
        assert perf_counter(1.0) == 2.0


def test_other_threads_keep_the_machines_clock_unless_they_copy_the_context():
    seen = []
    with counted():
        for target in (is_counted, lambda: copy_context().run(is_counted)):
            thread = threading.Thread(target=lambda: seen.append(target()))  # noqa: B023 (joined at once)
            thread.start()
            thread.join()
        inherited = copy_context()
    thread = threading.Thread(target=lambda: seen.append(inherited.run(is_counted)))
    thread.start()
    thread.join()
    assert seen == [False, False, True]


@pytest.mark.parametrize("name", ["annealing", "exact", "pop", "filter_score", "vector_packing", "planner"])
def test_by_the_counted_clock_a_solver_finds_the_same_again(name):
    problem = VM(n_pms=12, max_moves=6)
    instance = problem.sample_instance(np.random.default_rng(3))
    solver = as_solver(solvers_of(problem)) if name == "planner" else solvers_of(problem)[name].solver
    found = []
    for _ in range(2):
        with counted():
            found.append(solver(problem, instance, SolverOptions(0.05, np.random.default_rng(5))))
    assert found[0].actions.tolist() == found[1].actions.tolist()
    assert found[0].bound == found[1].bound


@pytest.mark.wall_clock
def test_the_first_interrupt_ends_all_limits_and_the_second_the_program():
    usual = signal.signal(signal.SIGINT, signal.default_int_handler)  # shells let background jobs ignore it
    try:
        interrupt_twice()
    finally:
        signal.signal(signal.SIGINT, usual)


def interrupt_twice():
    with ended_by_interrupt():
        until = perf_counter() + 1e5
        signal.raise_signal(signal.SIGINT)
        assert perf_counter() > until
        with pytest.raises(KeyboardInterrupt):
            signal.raise_signal(signal.SIGINT)
