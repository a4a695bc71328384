"""The rule `linear`: a tuned weighted sum of the features in the agent's graph, without the look-ahead's gains.

It is the best rule for whole GPUs, and on the synthetic families of clusters with their usual chunks. Where it was not
tuned, as with ByteDance's VM sizes or with chunks that take many moves, it can be far behind `look_ahead`.
"""

from pathlib import Path

from allocenv.core.solving.graph_rule import read_graph_rule
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.instances.families import FAMILY_SOURCE, PODS_SOURCE
from allocenv.problems.vm.instances.sources import FixedSource
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.reward.objective import Objective
from allocenv.problems.vm.solvers.look_ahead import follow_rule

GPU_OBJECTIVE = "gpu:1"
SLOWDOWN = 5.0  # with its graph, a step takes three to seven times as long as one of `look_ahead`

#: The weights by the objective on which they were tuned. Other objectives get the first.
LINEAR_WEIGHTS = {
    "cpu:16": Path(__file__).with_name("chunks.safetensors"),
    "cpu:4": Path(__file__).with_name("pods.safetensors"),
    GPU_OBJECTIVE: Path(__file__).with_name("gpus.safetensors"),
}
TUNED_SOURCES = {"cpu:16": FAMILY_SOURCE, "cpu:4": PODS_SOURCE}


def solve_linearly(problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> Solution:
    """Follow the rule for one episode; see `follow_rule`."""
    file = LINEAR_WEIGHTS.get(str(Objective.parse(problem.objective)), LINEAR_WEIGHTS["cpu:16"])
    return follow_rule(read_graph_rule(file), "linear", problem, cluster, options, SLOWDOWN)


def is_tuned_for(problem: VMRescheduling) -> bool:
    """Return whether the problem's clusters are of a kind on which the rule beats `look_ahead`."""
    objective = str(Objective.parse(problem.objective))
    if objective == GPU_OBJECTIVE:
        return True

    source = problem.clusters
    if problem.move_price > 0:
        return False
    clusters = source.clusters if isinstance(source, FixedSource) else [source.example]
    return all(cluster.source == TUNED_SOURCES.get(objective) for cluster in clusters)
