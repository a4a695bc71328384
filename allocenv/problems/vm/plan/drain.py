"""Machines that have to be emptied for maintenance."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

import numpy as np

from allocenv.core import BoolArray, LongArray
from allocenv.core.resource_state import room_mask
from allocenv.planner import PlanResult
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import BALANCED_RESOURCES, Objective, compile_rules
from allocenv.problems.vm.pending import is_placeholder, placeholder_mask
from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.plan.steps import Moves, Transfer, replayed, takes_of
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.solvers.greedy import greedy
from allocenv.problems.vm.text import singular
from allocenv.problems.vm.units import amount_text, in_mib

ATTEMPTS = 4  # to empty machines by fewer moves of other VMs, each with a part of the time
SPREAD_MOVES = 4  # tried for each VM that leaves a machine, to even out the load


def drained(
    cluster: Cluster,
    leaving: Cluster,
    max_moves: int,
    seconds: float,
    seed: int,
    search: Callable[..., tuple[PlanResult, Moves]],
) -> tuple[PlanResult, Moves]:
    """Search several times for moves by which all VMs leave, each time with fewer moves of others than before.

    In `leaving`, the VMs of the machines to be emptied wait for others, as `objective.leaving` returns it.
    """
    waiting = int(placeholder_mask(leaving)[leaving.bin_of].sum())
    best, least = None, (waiting + 1, 0)  # VMs that stay, moves of others
    for attempt in range(ATTEMPTS):
        problem = planning_problem(leaving, "pending", max_moves)
        found, moves = search(problem, leaving, max_moves, seconds / ATTEMPTS, seed + attempt)
        placed = sum(is_placeholder(leaving, int(leaving.bin_of[vm])) for vm, *_ in moves)
        if (waiting - placed, len(moves) - placed) < least:
            best, least = (found, moves), (waiting - placed, len(moves) - placed)
        if found.solution.optimal or least == (0, 0):
            break
        max_moves = least[1] - 1 if least[0] == 0 and least[1] > 1 else max_moves
    assert best is not None
    found, moves = best
    return found, _spread_out(cluster, moves, np.flatnonzero(leaving.bin_of != cluster.bin_of))


def _spread_out(cluster: Cluster, moves: Moves, leaving: LongArray) -> Moves:
    """Return the moves with other targets for the VMs `leaving` their machines, so that they even out the load.

    These VMs move last, so they only take up room, and any targets that hold all of them can be reached.
    """
    last = [step for step in moves if step[0] in set(leaving.tolist())]
    if not last or not set(BALANCED_RESOURCES).intersection(cluster.cell_resources + cluster.host_resources):
        return moves
    bin_of, variant_of = cluster.bin_of.copy(), cluster.variant_of.copy()
    for vm, pm, variant in moves:
        bin_of[vm], variant_of[vm] = pm, variant
    vms = [vm for vm, _, _ in last]
    after = replace(cluster.with_placement(bin_of, variant_of), movable=np.isin(np.arange(cluster.n_vms), vms))
    rules = planning_problem(after, "balance", 1).rules._replace(move_price=0.0)
    even = greedy(after, rules, SPREAD_MOVES * len(vms))
    first = moves[: len(moves) - len(last)]
    steps = [*first, *((vm, int(even.bin_of[vm]), int(even.variant_of[vm])) for vm in vms)]
    return moves if replayed(cluster, rules, steps) is None else steps


def held_on(
    cluster: Cluster, machines: Collection[str], moves: Sequence[Transfer], takes: BoolArray, otherwise: str
) -> dict[str, dict[str, str]]:
    """Return the VMs that the moves leave on machines that are to be emptied, with the reason: machine -> VM -> why.

    Args:
        takes: machines that take VMs at all: [N].
        otherwise: the reason if no rule keeps a VM there.
    """
    held: dict[str, dict[str, str]] = {name: {} for name in machines}
    if not machines:
        return held
    now = Placement(
        cluster, compile_rules(Objective(()), cluster.n_cells, cluster.cell_resources, cluster.host_resources)
    )
    for step in moves:
        now.move(*step)
    emptied = np.isin(cluster.pm_ids, list(machines))
    for vm in np.flatnonzero(emptied[now.bin_of]).tolist():
        held[cluster.pm_ids[now.bin_of[vm]]][cluster.vm_ids[vm]] = _why_held(now, vm, emptied, takes, otherwise)
    return held


def _why_held(now: Placement, vm: int, emptied: BoolArray, takes: BoolArray, otherwise: str) -> str:
    """Return why a VM has to stay: if one rule or resource alone keeps it from all other machines, that one."""
    cluster, shape = now.cluster, now.cluster.shape_of[vm]
    allowed = cluster.allowed[cluster.class_of[vm]]
    if reason := cluster.pin_reasons.get(cluster.vm_ids[vm]):
        return singular(reason)
    if not allowed.any():
        return "may run on no other machine"
    ways = cluster.demand[shape, : cluster.n_variants[shape]]
    room = room_mask(ways, now.free).any(0) & ~emptied
    rules = {
        "has room only on machines that take no VMs now": ~takes,
        "may not run on the machines with room": ~allowed,
    }
    for group in now.groups(vm):
        full = now.other_members(group, vm) >= cluster.group_limit[group]
        rules[f"may not join others on the machines with room ({cluster.group_names[group]})"] = full
    if room.any() and np.logical_or.reduce([*rules.values()])[room].all():
        return next((why for why, closed in rules.items() if closed[room].all()), "may run on no machine with room")
    open_to_it = ~emptied & takes & allowed
    for name, amount in takes_of(cluster, vm).items():
        rows = [row for row, of_row in enumerate(cluster.row_names) if in_mib(of_row, 0)[0] == name]
        if not (room_mask(ways[:, rows], now.free[rows]) & open_to_it).any():
            return f"{otherwise}: no machine open to it has {amount_text(name, amount)} free"
    return otherwise
