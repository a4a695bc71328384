"""Emptying machines of different value, weighted by price, or by size if prices are unknown."""

from dataclasses import replace

import numpy as np

from allocenv.core import Array
from allocenv.core.solving import clock
from allocenv.planner import PlanResult
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.packing.savings import maximise_savings
from allocenv.tools.vm.plan.transfers import Transfer, to_transfers, total_cost
from allocenv.tools.vm.search.search import PortfolioSearch, SearchOutcome, solution_without_actions

# Prices of a core, a GiB and an accelerator, roughly in the proportions of public clouds.
RELATIVE_PRICES = {"cpu": 1.0, "memory": 0.125}
ACCELERATOR_PRICE = 30.0
ACCELERATOR_SUFFIXES = ("gpu", "gpus", "/tpu", "/neuron", "/gaudi")  # resource name suffixes

SAME_SIZE_RATIO = 1.2  # sizes within this ratio count as equal, since daemons and reserves cause small differences
COUNTING_TIME_FRACTION = 0.3  # time spent maximising the number of emptied machines, before weighting by size
SIZE_SAVINGS_RATIO = 0.01  # `min_savings_ratio` when sizes replace prices; low enough that moves only break ties


def empty_by_price(
    problem: VMRescheduling, cluster: Cluster, seconds: float, seed: int, min_savings_ratio: float
) -> SearchOutcome:
    """Empty machines whose share of the price is at least `min_savings_ratio` times their share of the disruption."""
    savings = maximise_savings(
        cluster, problem.compiled_objective, problem.max_moves, seconds, seed, min_ratio=min_savings_ratio
    )
    solution = replace(solution_without_actions(), found_by="savings")
    result = PlanResult(solution, start=0.0, seconds=savings.seconds, out_of_time=savings.out_of_time)
    return SearchOutcome(result, to_transfers(savings.moves), savings)


def empty_by_size(
    search: PortfolioSearch, problem: VMRescheduling, cluster: Cluster, sizes: Array, seconds: float, seed: int
) -> SearchOutcome:
    """Empty as much capacity as possible. A user's agent counts machines instead, and its plan competes too.

    Args:
        sizes: the machine sizes from `machine_sizes`, [N].
    """

    def rank(transfers: list[Transfer]) -> tuple[float, float]:
        machines_in_use = np.unique(cluster.after_moves(transfers).bin_of)
        return round(float(sizes[machines_in_use].sum()), 6), total_cost(cluster, transfers)

    priced_cluster = replace(cluster, price=sizes)
    if search.agent is None and search.solvers is None:
        return empty_by_price(problem, priced_cluster, seconds, seed, SIZE_SAVINGS_RATIO)

    start_time = clock.now()
    by_count = search.run(problem, cluster, problem.max_moves, COUNTING_TIME_FRACTION * seconds, seed)
    by_size = empty_by_price(problem, priced_cluster, (1 - COUNTING_TIME_FRACTION) * seconds, seed, SIZE_SAVINGS_RATIO)

    best = by_count if rank(by_count.transfers) <= rank(by_size.transfers) else by_size
    solution = replace(by_size.result.solution, found_by=best.result.solution.found_by)
    result = replace(by_size.result, solution=solution, seconds=clock.now() - start_time)
    result.out_of_time = best.result.out_of_time
    return SearchOutcome(result, best.transfers, by_size.savings)


def machine_sizes(cluster: Cluster) -> Array | None:
    """Return the size of each machine [N] as a stand-in for its price, or None if all are about equal."""
    sizes = np.zeros(cluster.n_pms)
    for resource, capacity in zip(cluster.row_names, cluster.capacity, strict=True):
        if resource.lower().endswith(ACCELERATOR_SUFFIXES) or resource.startswith("nvidia.com/"):
            sizes += ACCELERATOR_PRICE * capacity / UNITS.get(resource, 1)
        elif resource in RELATIVE_PRICES:
            sizes += RELATIVE_PRICES[resource] * capacity / UNITS[resource]

    # Machines of about the same size are all assigned the smallest of their sizes.
    class_size = 0.0
    for pm in np.argsort(sizes):
        if sizes[pm] > SAME_SIZE_RATIO * class_size:
            class_size = sizes[pm]
        sizes[pm] = class_size
    return sizes if len(np.unique(sizes[cluster.active])) > 1 else None
