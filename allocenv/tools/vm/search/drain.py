"""Draining machines for maintenance."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray
from allocenv.core.resource_state import room_mask
from allocenv.core.solving import clock
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.text import singular
from allocenv.problems.vm.cluster.units import amount_text, in_mib
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.pending import placeholder_mask
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.reward.objective import BALANCED_RESOURCES, Objective, compile_objective
from allocenv.problems.vm.solvers.sweeps import improve_in_sweeps
from allocenv.tools.vm.plan.transfers import Transfer, replay_transfers, total_demand
from allocenv.tools.vm.search.gpu_models import SEE_SWITCH, other_model_mask
from allocenv.tools.vm.search.search import PortfolioSearch, SearchOutcome
from allocenv.tools.vm.search.shortfall import find_shortfall

N_RETRIES = 4  # searches that share the time after the heuristic, each trying to move fewer other VMs

UNKNOWN_PLACE = "found no place under simplified rules between pods; whether the real ones leave it one is not known"


class _DrainScore(NamedTuple):
    """The quality of a plan; lower is better."""

    n_remaining: int  # VMs left on the drained machines
    n_other_moves: int  # moves that only make room


def search_drain(
    search: PortfolioSearch, cluster: Cluster, evacuated: Cluster, max_moves: int, seconds: float, seed: int
) -> SearchOutcome:
    """Search for moves that empty the drained machines, retrying to reduce the number of other VMs moved.

    Args:
        evacuated: `cluster` after `scenarios.evacuate`, in which the VMs that have to leave are pending.
        max_moves: the maximum number of moves for the other VMs.
    """
    has_to_leave = placeholder_mask(evacuated)[evacuated.bin_of]
    deadline = clock.now() + seconds

    # The heuristic may take all the time, since a search that starts again would get no further.
    problem = planning_problem(evacuated, "pending", max_moves)
    best = outcome = search.heuristics_only(problem).run(problem, evacuated, max_moves, seconds, seed)
    best_score = _score_of(best, has_to_leave)

    retry_seconds = (deadline - clock.now()) / N_RETRIES
    for retry in range(N_RETRIES):
        if outcome.result.solution.optimal or best_score == _DrainScore(0, 0) or clock.now() >= deadline:
            break
        if retry > 0 and best_score.n_remaining == 0 and best_score.n_other_moves > 1:
            max_moves = best_score.n_other_moves - 1

        problem = planning_problem(evacuated, "pending", max_moves)
        outcome = search.run(problem, evacuated, max_moves, retry_seconds, seed + retry)
        if (score := _score_of(outcome, has_to_leave)) <= best_score:  # an equal plan may come with a proof
            best = outcome
            best_score = score

    if best_score == _DrainScore(0, 0):  # more time could not improve it
        best = best._replace(result=replace(best.result, out_of_time=False))
    return best._replace(transfers=_balance_targets(cluster, best.transfers, has_to_leave, deadline))


def _score_of(outcome: SearchOutcome, has_to_leave: BoolArray) -> _DrainScore:
    n_placed = sum(bool(has_to_leave[vm]) for vm, _, _ in outcome.transfers)
    return _DrainScore(int(has_to_leave.sum()) - n_placed, len(outcome.transfers) - n_placed)


def _balance_targets(
    cluster: Cluster, transfers: list[Transfer], has_to_leave: BoolArray, deadline: float
) -> list[Transfer]:
    """Retarget the VMs that have to leave, to even out the load.

    These VMs move last, so any set of targets with room for all of them is reachable.
    """
    leaving_vms = [vm for vm, _, _ in transfers if has_to_leave[vm]]
    can_balance = not set(BALANCED_RESOURCES).isdisjoint(cluster.cell_resources + cluster.host_resources)
    if not leaving_vms or not can_balance:
        return transfers

    after = replace(cluster.after_moves(transfers), movable=np.isin(np.arange(cluster.n_vms), leaving_vms))
    objective = planning_problem(after, "balance", max_moves=1).compiled_objective._replace(move_price=0.0)
    balanced_layout = improve_in_sweeps(after, objective, leaving_vms[::-1], deadline)  # the largest were placed last

    candidate = transfers[: -len(leaving_vms)]
    candidate += [(vm, int(balanced_layout.bin_of[vm]), int(balanced_layout.variant_of[vm])) for vm in leaving_vms]
    return transfers if replay_transfers(cluster, objective, candidate) is None else candidate


def remaining_vms(
    cluster: Cluster, machines: Collection[str], transfers: Sequence[Transfer], is_open: BoolArray, default_reason: str
) -> dict[str, dict[str, str]]:
    """Return the VMs that the transfers leave on the drained machines, as machine id -> VM id -> reason.

    Reasons are worded to follow "it".

    Args:
        machines: the ids of the drained machines.
        is_open: whether each machine accepts VMs, [N].
        default_reason: the reason to give if neither a rule nor a sum shows why the VM has to stay.
    """
    stay_reasons: dict[str, dict[str, str]] = {name: {} for name in machines}
    if not machines:
        return stay_reasons

    final = MutableCluster(cluster, compile_objective(Objective(()), cluster))
    for transfer in transfers:
        final.move(*transfer)

    is_drained = np.isin(cluster.pm_ids, list(machines))
    shortfall = find_shortfall(cluster, machines, is_open)
    for vm in np.flatnonzero(is_drained[final.bin_of]).tolist():
        reason = _rule_that_keeps(final, vm, is_drained, is_open)
        if not reason and shortfall:
            reason = f"finds no room elsewhere: {shortfall}"
        reason = reason or _why_no_room(final, vm, is_open & ~is_drained, default_reason)
        stay_reasons[cluster.pm_ids[final.bin_of[vm]]][cluster.vm_ids[vm]] = reason
    return stay_reasons


def _rule_that_keeps(final: MutableCluster, vm: int, is_drained: BoolArray, is_open: BoolArray) -> str:
    """Return the rule that pins a VM, or that excludes all machines with room for it; empty if there is none."""
    cluster = final.cluster
    if pin_reason := cluster.pin_reasons.get(cluster.vm_ids[vm]):
        return singular(pin_reason)

    shape = cluster.shape_of[vm]
    demands = cluster.demand[shape, : cluster.n_variants[shape]]
    has_room = room_mask(demands, final.free).any(axis=0) & ~is_drained

    allowed = cluster.allowed[cluster.class_of[vm]]
    if not allowed.any():
        return _qualified("may run on no other machine", cluster, vm, has_room, is_drained)

    excluded_by = {  # reason -> mask of the machines that it excludes
        "has room only on machines that take no VMs now": ~is_open,
        "may not run on the machines with room": ~allowed,
    }
    for group in final.groups(vm):
        reason = f"may not join others on the machines with room ({cluster.group_names[group]})"
        excluded_by[reason] = final.other_members(group, vm) >= cluster.group_limit[group]
    is_excluded = np.logical_or.reduce(list(excluded_by.values()))

    if has_room.any() and is_excluded[has_room].all():
        sufficient_reasons = (reason for reason, excluded in excluded_by.items() if excluded[has_room].all())
        reason = next(sufficient_reasons, "may run on no machine with room")
        return _qualified(reason, cluster, vm, has_room, is_drained) if is_open[has_room].any() else reason
    return ""


def _why_no_room(final: MutableCluster, vm: int, is_target: BoolArray, default_reason: str) -> str:
    """Return why a VM has found no room, naming the resource if a single one excludes all machines open to it."""
    cluster = final.cluster
    shape = cluster.shape_of[vm]
    demands = cluster.demand[shape, : cluster.n_variants[shape]]

    is_candidate = is_target & cluster.allowed[cluster.class_of[vm]]
    for resource, amount in total_demand(cluster, vm).items():
        rows = [row for row, row_name in enumerate(cluster.row_names) if in_mib(row_name, 0)[0] == resource]
        if not (room_mask(demands[:, rows], cluster.capacity[rows]) & is_candidate).any():
            return f"finds no room elsewhere: no machine open to it could hold {amount_text(resource, amount)}"
        if not (room_mask(demands[:, rows], final.free[rows]) & is_candidate).any():
            return f"{default_reason}: no machine open to it has {amount_text(resource, amount)} free"
    return default_reason


def _qualified(reason: str, cluster: Cluster, vm: int, has_room: BoolArray, is_drained: BoolArray) -> str:
    """Return a reason that blames rules, put right where these may be the plan's own rather than the cluster's."""
    if cluster.vm_ids[vm] in cluster.tightened_vms:
        return UNKNOWN_PLACE
    if (other_model_mask(cluster, vm) & ~is_drained).any():
        return f"found no place while it keeps its model of GPU {SEE_SWITCH}"

    is_overloaded = np.isin(cluster.pm_ids, [overload.pm for overload in cluster.overloads])
    if (has_room & is_overloaded).any():
        return "found no place on the machines that are not overloaded"
    return reason
