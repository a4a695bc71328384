"""Tune the constants of the examples' rules on validation instances, one constant at a time, until none improves.

python -m benchmarks.tuning.examples
"""

from collections.abc import Callable, Sequence
from functools import cache
from typing import Any

import numpy as np

from allocenv import EpisodeProblem
from allocenv.core.solving.episode_rule import choose_decision
from allocenv.examples import admission, inventory, lot_sizing, servers


def mean_cost(problem: EpisodeProblem, rule: Any, n_instances: int) -> float:
    costs = []
    for instance in problem.validation_instances(n_instances):
        state = problem.start(instance)
        while (view := problem.view(state)).legal.any():
            problem.decide(state, *choose_decision(rule, "the heuristic", state, view))
        costs.append(view.cost)
    return float(np.mean(costs))


def tune(
    problem: EpisodeProblem, rule: Callable[..., Any], start: Sequence[float], steps: Sequence[float], n_instances: int
) -> None:
    """Print the constants from which no step in one of them is better. The rule takes them after `state` and `view`."""

    @cache
    def cost_of(constants: tuple[float, ...]) -> float:
        return mean_cost(problem, lambda state, view: rule(state, view, *constants), n_instances)

    best = tuple(start)
    while True:
        neighbours = [tuple((best + sign * step).tolist()) for step in np.diag(steps) for sign in (-1, 1)]
        neighbour = min(neighbours, key=cost_of)
        if cost_of(neighbour) >= cost_of(best):
            print(f"{type(problem).__name__}: {best} costs {cost_of(best):.2f}", flush=True)
            return
        best = neighbour


def main() -> None:
    def reservation(cloud: Any, view: Any, small: int, medium: int, large: int) -> Any:
        return admission.reservation(cloud, view, (small, 0, medium, 0, large, 0))  # the dear classes need no reserve

    def threshold(farm: Any, view: Any, *shortest_queues: int) -> Any:
        return servers.threshold(farm, view, (1, *shortest_queues))  # the fastest server takes any job

    tune(inventory.Inventory(), inventory.base_stock, start=[25], steps=[1], n_instances=300)
    tune(inventory.Inventory(), inventory.base_stock, start=[26, 5], steps=[1, 1], n_instances=300)
    tune(lot_sizing.LotSizing(), lot_sizing.reorder_point, start=[1.0, 4.0], steps=[0.2, 0.25], n_instances=300)
    tune(admission.Admission(), reservation, start=[16, 12, 8], steps=[2, 2, 2], n_instances=100)
    tune(servers.Servers(), threshold, start=[1, 3, 6, 18], steps=[1, 1, 1, 2], n_instances=100)


if __name__ == "__main__":
    main()
