"""Assembly of a `Plan` from the transfers that a solver has found."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

import numpy as np

from allocenv.problems.vm.cluster.cluster import Cluster, Owner
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.pending import is_placeholder, placeholder_mask
from allocenv.problems.vm.reward.objective import CompiledObjective, Objective
from allocenv.tools.vm.plan.document import HOST_CAP, WAVE_CAP, Move, Pending, Plan
from allocenv.tools.vm.plan.effects import MoveEffect, apply_move
from allocenv.tools.vm.plan.preferences import broken_preferences
from allocenv.tools.vm.plan.reasons import explain_moves
from allocenv.tools.vm.plan.transfers import Transfer, total_demand
from allocenv.tools.vm.plan.violations import find_violations
from allocenv.tools.vm.plan.waves import assign_waves


def make_plan(
    cluster: Cluster,
    compiled_objective: CompiledObjective,
    objective: Objective | str,
    transfers: Sequence[Transfer],
    *,
    bound: float = -np.inf,
    found_by: str = "",
    wave_cap: int = WAVE_CAP,
    host_cap: int = HOST_CAP,
    drain: Collection[str] = (),
    repair_reasons: Mapping[int, str] | None = None,
) -> Plan:
    """Replay the transfers, and return them as a plan with gains, reasons and waves.

    Args:
        transfers: the transfers in plan order. A transfer that takes a pending VM off its placeholder machine becomes
            an entry in `Plan.pending` rather than a move. Such transfers must come last.
        bound: a lower bound on the objective, if one is known.
        found_by: the solver's name.
        wave_cap: the maximum number of concurrent moves.
        host_cap: the maximum number of concurrent moves into and out of one host.
        drain: the machines to empty.
        repair_reasons: the reason for each repair move, by VM index.

    Raises:
        ValueError: a transfer that is not legal when its turn comes.
    """
    current = MutableCluster(cluster, compiled_objective)
    effects = []
    curve = [current.objective()]
    prices = [_hourly_price(current)]
    for order, transfer in enumerate(transfers, 1):
        obstacle = current.obstacle(*transfer)
        if obstacle is not None:
            raise ValueError(f"Expected legal moves, move {order} is not: {obstacle.detail}.")
        effects.append(apply_move(current, *transfer))
        curve.append(current.objective())
        prices.append(_hourly_price(current))

    n_moves = sum(not is_placeholder(cluster, effect.source) for effect in effects)
    if any(is_placeholder(cluster, effect.source) for effect in effects[:n_moves]):
        raise ValueError("Expected pending VMs to be placed after all moves.")

    reasons = explain_moves(cluster, compiled_objective, effects, drain, repair_reasons or {})
    waves = assign_waves(cluster, compiled_objective, transfers[:n_moves], wave_cap, host_cap)
    moves = tuple(_to_move(cluster, effects[i], i + 1, reasons[i], waves[i]) for i in range(n_moves))
    placed_vms = tuple(_to_pending(cluster, effect, has_moves=n_moves > 0) for effect in effects[n_moves:])

    # With pending VMs, the curve counts them rather than their weights. They start once all moves are made.
    if n_pending := int(placeholder_mask(cluster)[cluster.bin_of].sum()):
        curve = [float(n_pending)] * n_moves + [float(n_pending - len(placed_vms))]

    emptied = _emptied_machines(current)
    targets = dict.fromkeys(move.to_pm for move in moves)
    return Plan(
        source=cluster.source,
        objective=str(objective),
        curve=tuple(curve),
        moves=moves,
        bound=bound,
        found_by=found_by,
        wave_cap=wave_cap,
        host_cap=host_cap,
        emptied=emptied,
        pinned=dict(Counter(cluster.pin_reasons.values())),
        pending=placed_vms,
        known=_pods_by_controller(cluster, moves),
        price=tuple(prices[: n_moves + 1]) if len(cluster.price) else (),
        overcommit=cluster.overcommit,
        format=cluster.format,
        breaks=broken_preferences(current),
        violations=find_violations(current),
        memory_reserve=cluster.memory_reserve,
        stopped={pm: cluster.stopped_vms[pm] for pm in (*drain, *emptied) if pm in cluster.stopped_vms},
        hostnames={pm: cluster.hostnames[pm] for pm in targets if cluster.hostnames.get(pm, pm) != pm},
    )


def _to_move(cluster: Cluster, effect: MoveEffect, order: int, reason: str, wave: int) -> Move:
    owner = cluster.owners.get(cluster.vm_ids[effect.vm], Owner(name="", method=""))
    return Move(
        order=order,
        vm=cluster.vm_ids[effect.vm],
        from_pm=cluster.pm_ids[effect.source],
        from_cells=effect.source_cells,
        to_pm=cluster.pm_ids[effect.target],
        to_cells=cluster.cells_of(effect.vm, effect.variant),
        takes=total_demand(cluster, effect.vm),
        gain=effect.gain,
        reason=reason,
        wave=wave,
        method=owner.method,
        owner=owner.name,
    )


def _to_pending(cluster: Cluster, effect: MoveEffect, has_moves: bool) -> Pending:
    machine = cluster.pm_ids[effect.target]
    condition = "once the moves are made" if has_moves else "as it is"
    return Pending(
        vm=cluster.vm_ids[effect.vm],
        pm=machine,
        reason=f"fits on {machine} {condition}",
        takes=total_demand(cluster, effect.vm),
        gang=next((gang.name for gang in cluster.gangs if cluster.vm_ids[effect.vm] in gang.vms), ""),
    )


def _hourly_price(current: MutableCluster) -> float:
    """Return the price of the machines that hold VMs; 0 if prices are not known."""
    prices = current.cluster.price
    return float(prices[current.n_held > 0].sum()) if len(prices) else 0.0


def _emptied_machines(final: MutableCluster) -> tuple[str, ...]:
    cluster = final.cluster
    was_in_use = np.bincount(cluster.bin_of, minlength=cluster.n_pms) > 0
    is_emptied = was_in_use & (final.n_held == 0) & ~placeholder_mask(cluster)
    return tuple(cluster.pm_ids[pm] for pm in np.flatnonzero(is_emptied))


def _pods_by_controller(cluster: Cluster, moves: Sequence[Move]) -> dict[str, tuple[str, ...]]:
    """Return the pods of each controller with a moving pod. `check vm` treats any unlisted pod as a replacement."""
    pods: dict[str, list[str]] = {cluster.owner_of[move.vm]: [] for move in moves if move.vm in cluster.owner_of}
    for pod, controller in cluster.owner_of.items():
        if controller in pods:
            pods[controller].append(pod)
    return {controller: tuple(pod_ids) for controller, pod_ids in pods.items()}
