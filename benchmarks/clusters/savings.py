"""How much more is saved than by Karpenter's "Balanced" consolidation at no more disruption.

python -m benchmarks.clusters.savings [COUNT] [SECONDS]     (about SECONDS of one core a cluster)

First as it runs in a cluster. Then against an ideal Karpenter, whose pods land on the fullest nodes with room: with
the lowest disruption first, as it ranks nodes, and with the best score first, as it may do one day.
"""

import sys

import numpy as np

from allocenv.core.solving.clock import counted
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.solvers.packing.savings import maximise_savings
from benchmarks.clusters.karpenter import balanced, priced_cluster

METHODS = (  # name, and the arguments `by_score` and `best_fit` of `balanced`
    ("Karpenter", False, False),
    ("if its pods landed on the fullest nodes", False, True),
    ("and it took the best scores first", True, True),
)
MAX_MOVES = 1000
TOLERANCE = 1e-9


def main(count: int, seconds: float) -> None:
    for name, by_score, best_fit in METHODS:
        baseline_savings = np.zeros(count)
        our_savings = np.zeros(count)
        upper_bounds = np.zeros(count)

        for seed in range(count):
            cluster = priced_cluster(seed)
            baseline = balanced(cluster, by_score, best_fit)
            objective = planning_problem(cluster, "empty", MAX_MOVES).compiled_objective
            with counted():
                plan = maximise_savings(
                    cluster, objective, MAX_MOVES, seconds, min_ratio=0.0, budget=baseline.disruption
                )

            baseline_savings[seed] = baseline.saved
            our_savings[seed] = plan.price
            upper_bounds[seed] = plan.price + plan.gap * cluster.price.sum()

        gain = (our_savings / baseline_savings).mean() - 1
        max_gain = (upper_bounds / baseline_savings).mean() - 1
        n_worse = int((our_savings < baseline_savings - TOLERANCE).sum())
        print(f"{name}: {gain:+.1%} saved, at most {max_gain:+.1%}; less on {n_worse} of {count}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 50, float(sys.argv[2]) if len(sys.argv) > 2 else 1.0)
