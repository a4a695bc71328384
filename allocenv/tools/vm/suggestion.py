"""Finding out whether the objective `fill` would free GPUs that a plan leaves stranded, by planning again for it."""

from allocenv.planner import OutOfTimeError
from allocenv.problems.vm.cluster.text import count_of
from allocenv.problems.vm.reward.objective import Objective, compile_objective
from allocenv.problems.vm.solvers.bounds import lower_bound
from allocenv.tools.vm.limits import Replanner
from allocenv.tools.vm.plan.gpus import gpu_count
from allocenv.tools.vm.planner import SnapshotPlan

MIN_FREED_GPUS = 0.1  # a smaller gain would not show in the report


def suggest_fill(planned: SnapshotPlan, replan: Replanner, max_moves: int) -> str:
    """Return a sentence about a plan for `fill` that strands fewer GPUs than this plan, and fewer than no plan.

    It is empty if none is found. The sentence quotes a plan that was really found; more time may find a better one.
    """
    gpus = planned.document.gpus
    if gpus is None or planned.problem.compiled_objective.fill_weight:
        return ""

    snapshot = planned.snapshot
    stranded_to_beat = min(gpus.before.stranded, gpus.after.stranded) - MIN_FREED_GPUS
    min_share = lower_bound(snapshot, compile_objective(Objective.parse("fill"), snapshot), max_moves)
    if min_share * gpus.before.free > stranded_to_beat:
        return ""

    try:
        other = replan(objective="fill", goal=None, drain_pms=(), room=()).document
    except OutOfTimeError:
        return ""
    if other.gpus is None or other.gpus.after.stranded > stranded_to_beat:
        return ""

    change = f"from {gpu_count(other.gpus.before.stranded)} to {gpu_count(other.gpus.after.stranded)}"
    return f"Try --objective fill: it lowers the stranded GPUs {change} with {count_of(len(other.moves), 'move')}."
