"""The solvers' clock. When it is counted, time limits measure work, so that results repeat exactly."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context

import numpy as np
import pytest

from allocenv.core.solving import clock
from allocenv.core.solving.solver import SolverOptions
from allocenv.planner import as_solver
from allocenv.playing.profiling import Usage
from allocenv.problems.registry import solvers_of
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.utils.pause import paused


@pytest.mark.wall_clock
def test_the_default_is_the_wall_clock():
    start = time.perf_counter() - paused.seconds()

    assert start <= clock.charge(100.0) <= time.perf_counter() - paused.seconds()


def test_the_clock_stops_while_kernels_are_compiled():
    with paused(), paused():
        start = clock.now()
        time.sleep(0.01)
        assert clock.now() == pytest.approx(start, abs=1e-3)

    assert paused.seconds() >= 0.01


@pytest.mark.wall_clock
def test_compile_time_does_not_count_as_usage():
    with Usage() as usage, paused():
        start = time.thread_time()
        while (busy_seconds := time.thread_time() - start) < 0.05:
            pass

    assert usage.cpu < busy_seconds
    assert usage.wall < busy_seconds


@pytest.mark.wall_clock
def test_each_reading_advances_the_counted_clock_by_its_work():
    with clock.counted():
        assert clock.now() == clock.now() == 0.0
        assert clock.tick() == pytest.approx(clock.SECONDS_PER_TICK)
        assert clock.charge(0.25) == pytest.approx(clock.SECONDS_PER_TICK + 0.25)

    assert not clock.is_counted()


def test_a_nested_count_starts_at_zero_and_leaves_the_outer_one_unchanged():
    with clock.counted():
        clock.charge(1.0)
        with clock.counted():
            assert clock.charge(0.5) == 0.5
        assert clock.charge(1.0) == 2.0


def in_new_thread(function):
    with ThreadPoolExecutor(1) as executor:
        return executor.submit(function).result()


def test_other_threads_keep_the_wall_clock():
    with clock.counted():
        assert not in_new_thread(clock.is_counted)
        assert not in_new_thread(lambda: copy_context().run(clock.is_counted))  # a copy of that thread's own context


def test_a_thread_that_runs_in_a_copied_context_uses_the_counted_clock():
    with clock.counted():
        context = copy_context()

    assert in_new_thread(lambda: context.run(clock.is_counted))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["ruin_recreate", "exact", "pop", "filter_score", "vector_packing", "planner"])
def test_solvers_repeat_their_results_under_the_counted_clock(name):
    problem = VMRescheduling(n_pms=12, max_moves=6)
    instance = problem.sample_instance(np.random.default_rng(3))
    solver = as_solver(solvers_of(problem)) if name == "planner" else solvers_of(problem)[name].solver

    def solve():
        with clock.counted():
            return solver(problem, instance, SolverOptions(0.05, np.random.default_rng(5)))

    first = solve()
    second = solve()

    assert first.actions.tolist() == second.actions.tolist()
    assert first.bound == second.bound


@pytest.fixture
def default_interrupt_handler():
    """Install Python's own handler. A shell makes its background jobs ignore interrupts."""
    previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, previous_handler)


@pytest.mark.wall_clock
@pytest.mark.usefixtures("default_interrupt_handler")
def test_the_first_interrupt_ends_all_time_limits_and_the_second_the_program():
    with clock.ended_by_interrupt():
        deadline = clock.now() + 1e5
        signal.raise_signal(signal.SIGINT)
        assert clock.tick() > deadline

        with pytest.raises(KeyboardInterrupt):
            signal.raise_signal(signal.SIGINT)
