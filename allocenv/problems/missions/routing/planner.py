"""Runs several searches for a routing problem in parallel."""

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial

from allocenv.core.solving import clock
from allocenv.core.solving.solver import never
from allocenv.problems.missions.routing.annealing import anneal
from allocenv.problems.missions.routing.data import problem_data
from allocenv.problems.missions.routing.model import Routing, Schedule
from allocenv.utils.errors import UserError
from allocenv.utils.processes.cores import usable_cores

# The last pass, which swaps tasks for more valuable ones, may exceed the time limit by the larger of these.
SWAP_FRACTION = 0.2
MIN_SWAP_SECONDS = 1.0


def plan_routing(
    problem: Routing,
    seconds: float = 1.0,
    seed: int = 0,
    workers: int | None = None,
    stop: Callable[[], bool] = never,
    starts: Sequence[Schedule | None] = (),
) -> Schedule:
    """Return the best schedule found within the time limit.

    Args:
        problem: the routing problem. Tasks that cannot be served in time are left out.
        seconds: the wall-clock time limit. The search ends earlier if it stops improving.
        seed: the base random seed. Because of the time limit, results still depend on the machine's speed.
        workers: the number of parallel searches, each with its own seed; by default one per processor.
        stop: a callback; the searches end once it returns True.
        starts: valid schedules, of which the search starts from the best. The result is at least as good.

    Raises:
        UserError: the time limit is not positive.
    """
    if not seconds > 0:
        raise UserError(f"Expected a positive time limit, got {seconds} s.")

    if clock.is_counted():
        workers = 1  # several threads would advance the counted clock in an unpredictable order
    n_workers = workers or usable_cores()
    swap_seconds = max(SWAP_FRACTION * seconds, MIN_SWAP_SECONDS)

    start_time = clock.now()
    search = partial(anneal, stop=stop, starts=starts, swap_seconds=swap_seconds, data=problem_data(problem))
    seconds -= clock.now() - start_time

    with ThreadPoolExecutor(n_workers) as pool:
        # The context carries the choice of clock into the threads.
        futures = [
            pool.submit(copy_context().run, search, problem, seconds, seed * n_workers + worker)
            for worker in range(n_workers)
        ]
        results = [future.result() for future in futures]

    return min(results, key=lambda result: result.objectives).schedule
