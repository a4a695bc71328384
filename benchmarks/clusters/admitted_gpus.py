"""Measure how many more GPUs new pods get after a plan, and print a table.

    python -m benchmarks.clusters.admitted_gpus

New pods ask for as many GPUs as are free, and a best-fit scheduler places those that fit. The same pods arrive at the
cluster with and without the plan. It needs `allocenv data get openb` and about four CPU minutes.
"""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from allocenv.agents.solvers.portfolio import default_portfolio
from allocenv.core import LongArray
from allocenv.core.reporting.statistics import margin_of_error
from allocenv.core.solving.clock import counted
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.vm.cluster.cluster import Cluster, Move
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.actions import moves_of
from allocenv.tools.vm.plan.stranding import measure_gpus
from allocenv.tools.vm.plan.transfers import replay_transfers
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.tools.vm.search.gpu_models import keep_gpu_models
from benchmarks.clusters.gpu_trace import CPU, MEMORY, admitted_gpus, churned_cluster, draw_pods, gpus_of, trace_pods

N_CLUSTERS = 10
N_ARRIVALS = 10  # sequences of new pods per cluster and mix
MAX_MOVES = 50
SECONDS = 1.0  # in counted time

KEEPS_MODEL = "same"  # the last word of a plan in which each pod keeps its model of GPU

#: The plans for each set, as "objective method". The nodes of `churn` have no models.
ANY_MODEL_PLANS = ("gpu:1 planner", "fill greedy", "fill planner")
PLANS = {"openb": (*ANY_MODEL_PLANS, "fill greedy same", "fill planner same"), "churn": ANY_MODEL_PLANS}
COMPARED_PLANS = ("gpu:1 planner", "fill planner")  # for the other mixes

SAME_MIX = "as in the trace"

#: For each mix, which pods of the trace it has, by the GPUs that they ask for, and a factor for their cores and memory.
MIXES: dict[str, tuple[Callable[[np.ndarray], np.ndarray], float]] = {
    SAME_MIX: (lambda gpus: gpus > 0, 1.0),
    "only parts of a GPU": (lambda gpus: (gpus > 0) & (gpus < 1), 1.0),
    "only one whole GPU": (lambda gpus: gpus == 1, 1.0),
    "only several GPUs": (lambda gpus: gpus > 1, 1.0),
    "half the cores and memory": (lambda gpus: gpus > 0, 0.5),
    "twice the cores and memory": (lambda gpus: gpus > 0, 2.0),
}

Record = dict[str, float]  # the measures of one cluster after one plan
Results = dict[str, dict[str, list[Record]]]  # by set and plan
NO_PLAN = "none"


def clusters_of(set_name: str) -> list[Cluster]:
    if set_name == "churn":
        return [churned_cluster(index) for index in range(N_CLUSTERS)]
    return [cluster for _, cluster in VMRescheduling().instance_set(set_name)]


def make_moves(cluster: Cluster, objective: str, method: str, model: str = "any") -> list[Move]:
    """Return the moves of one solver, or for `planner` those of `allocenv plan vm`. They are checked to be legal."""
    cluster = keep_gpu_models(cluster) if model == KEEPS_MODEL else replace(cluster, gpu_models={})
    problem = VMRescheduling.on(cluster, objective=objective, max_moves=MAX_MOVES)
    with counted():
        if method == "planner":
            moves = plan_snapshot(cluster, PlanRequest(objective, max_moves=MAX_MOVES), seconds=SECONDS).moves
        else:
            options = SolverOptions(SECONDS, np.random.default_rng(0))
            solution = default_portfolio(problem)[method].solver(problem, cluster, options)
            moves = moves_of(problem, solution.actions).tolist()

    assert len(moves) <= MAX_MOVES
    assert replay_transfers(cluster, problem.compiled_objective, moves) is not None
    return moves


def new_pods(mix: str, total_gpus: float, rng: np.random.Generator) -> LongArray:
    """Return pods of a mix that ask for about this many GPUs, [n, 4]."""
    is_included, factor = MIXES[mix]
    sizes, counts = trace_pods()
    pods = draw_pods(sizes, counts * is_included(gpus_of(sizes)), total_gpus, rng)
    pods[:, [CPU, MEMORY]] = factor * pods[:, [CPU, MEMORY]]
    return pods


def measure(cluster: Cluster, index: int, moves: list[Move]) -> Record:
    """Return the free, stranded and fragmented GPUs after the moves, and the GPUs that each mix of new pods gets."""
    after = cluster.after_moves(moves)
    record = vars(measure_gpus(after)) | {"moves": len(moves)}
    for mix in MIXES:
        arrivals = [new_pods(mix, record["free"], np.random.default_rng([index, i])) for i in range(N_ARRIVALS)]
        record[mix] = float(np.mean([admitted_gpus(after, pods) for pods in arrivals]))
    return {name: round(value, 3) for name, value in record.items()}


def run() -> Results:
    """Measure every plan on every set."""
    results: Results = {}
    for set_name, plans in PLANS.items():
        clusters = clusters_of(set_name)
        results[set_name] = {}
        for plan in (NO_PLAN, *plans):
            print(f"{set_name}: {plan}", flush=True)
            results[set_name][plan] = [
                measure(cluster, index, [] if plan == NO_PLAN else make_moves(cluster, *plan.split()))
                for index, cluster in enumerate(clusters)
            ]
    return results


def _plans_table(results: Results) -> str:
    rows = [
        [
            "clusters",
            "objective",
            "method",
            "model of GPU",
            "moves",
            "stranded",
            "FGD's measure",
            "more GPUs for new pods",
        ]
    ]
    for set_name, by_plan in results.items():
        for plan, records in by_plan.items():
            names = ["no plan", "", ""]
            if plan != NO_PLAN:
                objective, method, *model = plan.split()
                names = [f"`{objective}`", method, "the same" if model else "any"]
            means = [
                f"{np.mean([record[key] for record in records]):.1f}" for key in ("moves", "stranded", "fragmented")
            ]
            gain = "" if plan == NO_PLAN else _gain(by_plan, plan, SAME_MIX)
            rows.append([f"`{set_name}`", *names, *means, gain])
    return _markdown(rows, n_text_columns=4)


def _mixes_table(results: Results) -> str:
    columns = [(set_name, plan) for set_name in results for plan in COMPARED_PLANS]
    rows = [["new pods", *(f"`{set_name}`, `{plan.partition(' ')[0]}`" for set_name, plan in columns)]]
    rows += [[mix, *(_gain(results[set_name], plan, mix) for set_name, plan in columns)] for mix in MIXES]
    return _markdown(rows, n_text_columns=1)


def _gain(by_plan: dict[str, list[Record]], plan: str, mix: str) -> str:
    gains = np.array([after[mix] - before[mix] for before, after in zip(by_plan[NO_PLAN], by_plan[plan], strict=True)])
    return f"{gains.mean():+.1f} ± {margin_of_error(gains):.1f}"


def _markdown(rows: list[list[str]], n_text_columns: int) -> str:
    alignment = ["---"] * n_text_columns + ["---:"] * (len(rows[0]) - n_text_columns)
    return "".join(f"| {' | '.join(row)} |\n" for row in [rows[0], alignment, *rows[1:]])


def main() -> None:
    results = run()
    print(_plans_table(results))
    print(_mixes_table(results))


if __name__ == "__main__":
    main()
