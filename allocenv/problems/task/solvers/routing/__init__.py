"""Planner for missions with travel: parallel searches, and a bound on what any plan can serve."""

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context

import numpy as np

from allocenv.core.clock import is_counted
from allocenv.core.mip import run_milp
from allocenv.core.solver import never
from allocenv.problems.task.solvers.routing.schedule import TOLERANCE, Routing, Timing
from allocenv.problems.task.solvers.routing.search import anneal

BOUND_SECONDS = 0.2


def plan_routing(
    problem: Routing,
    seconds: float = 1.0,
    seed: int = 0,
    workers: int | None = None,
    stop: Callable[[], bool] = never,
) -> Timing:
    """Return the best schedule found within `seconds` of wall time.

    Args:
        problem: tasks that cannot be served in time are left out.
        seconds: limit of wall time; the search ends earlier after a long time without improvement.
        seed: random seed; results still depend on the machine's speed, because of the time limit.
        workers: number of parallel searches, each with its own seed; None: one per processor.
        stop: the search ends once this returns True.

    Raises:
        ValueError: the time limit is not positive.
    """
    if not seconds > 0:
        raise ValueError(f"Expected a positive time limit, got {seconds} s.")
    n = 1 if is_counted() else workers or os.cpu_count() or 1
    with ThreadPoolExecutor(n) as pool:
        jobs = [
            pool.submit(copy_context().run, anneal, problem, seconds, seed * n + k, stop=stop) for k in range(n)
        ]  # fmt: skip
        found = min((job.result() for job in jobs), key=lambda one: one.value)
    return found.timing


def most_value(x: Routing) -> float:
    """Return a value that no plan exceeds: for each skill, the served tasks take no more time than there is.

    It is the optimum of a knapsack problem with a constraint for each skill, or a bound on it.
    """
    from scipy.optimize import Bounds, LinearConstraint

    ways, n = x.times()[:, : x.n_tasks].copy(), x.n_tasks
    ways[np.arange(n), np.arange(n)] = np.inf
    way = ways.min(axis=0)  # each way to a task takes at least so long
    begin = np.maximum(x.shift[:, 0].min() + way, x.earliest)
    possible = (x.need <= x.ability.sum(axis=0)).all(axis=1) & (begin + x.duration <= x.latest + TOLERANCE * 1e3)
    possible &= np.isfinite(way)
    way = np.where(possible, way, 0.0)
    home = np.nan_to_num(x.home().min(axis=1), posinf=0.0)
    there = np.maximum(x.shift[:, 1] - x.shift[:, 0] - home, 0.0)
    time = [there[able > 0] @ able[able > 0] for able in x.ability.T]
    limits = [LinearConstraint((x.need * (x.duration + way)[:, None]).T, -np.inf, np.array(time) * (1 + 1e-6))]
    if x.after:
        pairs = np.zeros((len(x.after), n))
        for row, (first, then) in zip(pairs, x.after, strict=True):
            row[first], row[then] = -1.0, 1.0
        limits.append(LinearConstraint(pairs, -np.inf, 0.0))
    found = run_milp(
        -x.value, BOUND_SECONDS, constraints=limits, integrality=np.ones(n), bounds=Bounds(0, possible * 1)
    )
    total = float(x.value[possible].sum())
    return total if found.mip_dual_bound is None else min(-float(found.mip_dual_bound), total)
