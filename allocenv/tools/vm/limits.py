"""Finding out whether one of the operator's own limits is all that stops a plan, by planning again without it."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np

from allocenv.planner import OutOfTimeError
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.text import count_of
from allocenv.problems.vm.readers.pinning import GPU_MODELS
from allocenv.tools.vm.output.report import reserve_text
from allocenv.tools.vm.output.summary import achievement, is_complete
from allocenv.tools.vm.plan.document import Plan
from allocenv.tools.vm.plan.gpus import gpu_count
from allocenv.tools.vm.planner import PlanRequest, SnapshotPlan, plan_snapshot
from allocenv.tools.vm.search.gpu_models import KEEPS_MODEL, count_model_changes

MIN_GAIN = 1e-6  # the least that another plan has to gain to be worth mentioning

# The second search may make this many times the moves, or at least the fixed number.
MORE_MOVES_FACTOR = 10
MIN_MORE_MOVES = 1000


@dataclass(frozen=True)
class Replanner:
    """`plan_snapshot` with the arguments of a plan and a short time limit."""

    snapshot: Cluster
    request: PlanRequest
    seconds: float
    seed: int

    def __call__(self, **changes: Any) -> SnapshotPlan:
        """Plan again, with other values for some fields of the request."""
        return plan_snapshot(self.snapshot, replace(self.request, **changes), self.seconds, self.seed)


class _Shortfall(NamedTuple):
    """What a plan leaves undone; lower is better."""

    n_unplaced: int  # VMs that stay pending, or on machines to drain
    n_unrepaired: int
    objective: float


def limiting_option(planned: SnapshotPlan, replan: Replanner, max_moves: int, worth: float) -> str:
    """Return a sentence about the option that keeps a plan from gaining anything or from doing what was asked.

    It is empty if the plan is fine, or if no better one is found without that limit. The sentence quotes a plan that
    was really found, so its number of moves is enough, but need not be the least.
    """
    plan = planned.document
    must_place_vms = bool(plan.drain) or plan.objective == "pending"
    gains_nothing = not must_place_vms and plan.after > plan.before - MIN_GAIN
    stops_repairing = len(plan.moves) >= max_moves and _shortfall(plan).n_unrepaired > 0
    if is_complete(planned) and not gains_nothing and not stops_repairing:
        return ""
    if planned.result.out_of_time and not planned.result.proven:  # a still shorter search would tell nothing
        return ""
    if planned.lacks_room:
        return ""

    n_movable = int(np.count_nonzero(planned.cluster.can_move))
    if n_movable > max_moves:
        changes: dict[str, Any] = {"max_moves": min(n_movable, max(MORE_MOVES_FACTOR * max_moves, MIN_MORE_MOVES))}
        if gains_nothing and planned.problem.goal is None and not plan.price:
            changes |= _first_gain(plan)

        other = replan(**changes)
        n_needed = _count_limited_moves(other.document)
        if n_needed > max_moves and _is_better(other.document, plan):
            return (
                f"--max-moves {max_moves} is in the way. With --max-moves {n_needed}: {achievement(other)}. "
                "The search may need a higher limit than that to find such a plan."
            )

    if gains_nothing and plan.price and worth > 0:
        other = replan(objective=plan.objective, min_savings_ratio=0.0)
        if _is_better(other.document, plan):
            return f"--worth {worth:g} is in the way. With --worth 0: {achievement(other)}."
    return ""


def blame_reserve(planned: SnapshotPlan, replan: Replanner, read: Callable[[float], Cluster]) -> SnapshotPlan:
    """Return the plan with the reserve of memory as the reason why VMs stay, if a drain succeeds with a lower one.

    Args:
        read: returns the snapshot with another reserve.
    """
    plan = planned.document
    blocked_vms = _movable_vms_that_stay(planned)
    if not (plan.memory_reserve and blocked_vms):
        return planned

    for reserve in (plan.memory_reserve / 2, 0.0):
        other = replace(replan, snapshot=read(reserve))()
        if not _movable_vms_that_stay(other):
            reason = f"found no room outside the {reserve_text(plan.memory_reserve)} that is kept in reserve"
            drain = {
                pm: {vm: reason if vm in blocked_vms else stays[vm] for vm in stays} for pm, stays in plan.drain.items()
            }
            limit = (
                f"The reserve of memory is in the way. With --memory-reserve {reserve:g}: {achievement(other)}. "
                "A host that runs out of memory may kill its guests."
            )
            return planned._replace(document=replace(plan, drain=drain), limit=limit, lacks_room=True)
    return planned


def _movable_vms_that_stay(planned: SnapshotPlan) -> set[str]:
    return {vm for stays in planned.document.drain.values() for vm in stays} - planned.cluster.pin_reasons.keys()


def gain_of_other_models(planned: SnapshotPlan, replan: Replanner, snapshot: Cluster) -> str:
    """Return a sentence about a better plan that moves VMs to other models of GPU; empty if none is found.

    Args:
        snapshot: the snapshot as it was read.
    """
    plan = planned.document
    has_fixed_aim = bool(plan.drain) or plan.objective == "pending" or planned.problem.goal is not None
    if KEEPS_MODEL not in plan.tightened or (has_fixed_aim and is_complete(planned)):
        return ""

    try:
        replan_freely = replace(replan, snapshot=replace(snapshot, gpu_models={}))
        other = replan_freely(objective=plan.objective)
    except OutOfTimeError:
        return f"What --allow {GPU_MODELS} would gain is not known: there was no time to find out."

    n_changes = count_model_changes(snapshot, other.document)
    if not n_changes or not _is_better(other.document, plan):
        return ""

    outcome = achievement(other)
    if planned.problem.compiled_objective.fill_weight and plan.gpus and other.document.gpus:
        gain = gpu_count(plan.gpus.after.stranded - other.document.gpus.after.stranded)
        outcome = f"{gain} more {'GPU' if gain == '1' else 'GPUs'} usable than with this plan"
    return f"With --allow {GPU_MODELS}, and {count_of(n_changes, 'move')} to another model of GPU: {outcome}."


def _first_gain(plan: Plan) -> dict[str, Any]:
    """Return the arguments that ask for any gain at all, with as few moves as possible."""
    goal = plan.before - 2 * MIN_GAIN
    if plan.objective == "empty":
        goal = 1.0  # it counts machines
    elif plan.objective == "balance":
        goal = max(goal, 0.0) ** 0.5  # it is a standard deviation
    return {"objective": plan.objective, "goal": goal}


def _count_limited_moves(plan: Plan) -> int:
    """Return the number of moves that count towards the limit. Those off drained machines do not."""
    return sum(move.from_pm not in plan.drain for move in plan.moves)


def _shortfall(plan: Plan) -> _Shortfall:
    n_unplaced = len(plan.pending) - plan.n_placed + sum(map(len, plan.drain.values()))
    n_unrepaired = sum(not violation.repaired for violation in plan.violations)
    return _Shortfall(n_unplaced, n_unrepaired, 0.0 if plan.drain else plan.after)


def _is_better(other: Plan, plan: Plan) -> bool:
    shortfall = _shortfall(plan)
    return _shortfall(other) < shortfall._replace(objective=shortfall.objective - MIN_GAIN)
