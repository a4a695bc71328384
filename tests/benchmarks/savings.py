"""How much more is saved than by Karpenter's "Balanced" consolidation at no more disruption.

python -m tests.benchmarks.savings [COUNT] [SECONDS]     (about SECONDS of one core a cluster)

First as it runs in a cluster. Then against an ideal Karpenter, whose pods land on the fullest nodes with room: with
the lowest disruption first, as it ranks nodes, and with the best score first, as it may do one day.
"""

import sys

import numpy as np

from allocenv.core.clock import counted
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.solvers.savings import maximise_savings
from tests.support.karpenter import balanced, priced_cluster

METHODS = (
    ("Karpenter", False, False),
    ("if its pods landed on the fullest nodes", False, True),
    ("and it took the best scores first", True, True),
)


def main(count: int, seconds: float) -> None:
    for name, by_score, best_fit in METHODS:
        saved = []
        for seed in range(count):
            cluster = priced_cluster(seed)
            theirs, rules = balanced(cluster, by_score, best_fit), planning_problem(cluster, "empty", 1000).rules
            with counted():
                ours = maximise_savings(cluster, rules, 1000, seconds, min_ratio=0.0, budget=theirs.disruption)
            saved.append((theirs.saved, ours.price, ours.price + ours.gap * cluster.price.sum()))
        theirs_all, ours_all, most = (np.array(column) for column in zip(*saved, strict=True))
        more, possible = ((column / theirs_all).mean() - 1 for column in (ours_all, most))
        less = int((ours_all < theirs_all - 1e-9).sum())
        print(f"{name}: {more:+.1%} saved, at most {possible:+.1%}; less on {less} of {count}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 50, float(sys.argv[2]) if len(sys.argv) > 2 else 1.0)
