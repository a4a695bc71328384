"""VM rescheduling by its definitions, slow and obvious: the objective, the legal moves, and brute-force search.

There are two searches. `after_sequences` tries all sequences of at most `max_moves` legal moves. `after_displacing`
tries all assignments that displace at most as many VMs and are legal once reached. The second can find a lower
objective, because VMs that block each other may need an extra move to trade places.
"""

from collections.abc import Iterator
from itertools import combinations, product
from typing import NamedTuple

import numpy as np

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.objective import TYPICAL_MOVE, CompiledObjective
from tests.reference import vm_fill_reference

Places = tuple[tuple[int, int], ...]  # (machine, variant) of each VM

SQUARE_SCALE = 1024  # the model rounds each squared load down to a multiple of 1 / SQUARE_SCALE


class Effort(NamedTuple):
    """The number of moves and their total cost, to reach an assignment."""

    n_moves: int
    cost: float


class Term(NamedTuple):
    """One fragment rate in the objective."""

    rows: list[int]  # the rows of the resource in `cluster.capacity`: one per cell, or one for the whole machine
    part_size: int
    n_parts: int  # a chunk takes one part from each of so many different rows
    weight: float


# Assignments


def as_places(bin_of: object, variant_of: object) -> Places:
    return tuple(zip(np.asarray(bin_of).tolist(), np.asarray(variant_of).tolist(), strict=True))


def home(cluster: Cluster) -> Places:
    """Return the places of the VMs before any move."""
    return as_places(cluster.bin_of, cluster.variant_of)


def with_move(places: Places, vm: int, pm: int, variant: int) -> Places:
    return (*places[:vm], (pm, variant), *places[vm + 1 :])


def moved(cluster: Cluster, vm: int, pm: int, variant: int) -> Cluster:
    """Return the cluster after the move."""
    bin_of = cluster.bin_of.copy()
    variant_of = cluster.variant_of.copy()
    bin_of[vm] = pm
    variant_of[vm] = variant
    return cluster.with_placement(bin_of, variant_of)


def free_resources(cluster: Cluster, places: Places, pm: int, without_vm: int = -1) -> list[int]:
    """Return the free amount in each row of a machine."""
    free = cluster.capacity[:, pm].tolist()
    for vm, (host, variant) in enumerate(places):
        if host == pm and vm != without_vm:
            demand = cluster.demand[cluster.shape_of[vm], variant].tolist()
            free = [amount - needed for amount, needed in zip(free, demand, strict=True)]
    return free


# The objective


def objective(cluster: Cluster, compiled_objective: CompiledObjective, places: Places) -> float:
    """Return the weighted fragment rates, stranded share and imbalance, minus the share of empty machines.

    For `pending`, return the weight of the VMs that are still on their placeholders.
    """
    if compiled_objective.is_pending:
        waiting = [vm for vm, (host, _) in enumerate(places) if cluster.pm_ids[host].startswith("(waiting) ")]
        return float(sum(_priority_weight(cluster, vm) for vm in waiting))

    free = _free_on_active_machines(cluster, places)

    total = 0.0
    for term in _terms(compiled_objective):
        if total_free := _total_free(term, free):
            n_chunks = sum(_count_chunks(term, amounts) for amounts in free.values())
            total += term.weight * (1 - term.part_size * term.n_parts * n_chunks / total_free)

    total += compiled_objective.load_weight * sum(
        _imbalance(cluster, rows, free) for rows in compiled_objective.load_rows
    )
    if compiled_objective.fill_weight:
        total += compiled_objective.fill_weight * vm_fill_reference.stranded_share(cluster, free.values())

    n_empty = len(free.keys() - {host for host, _ in places})
    return total - compiled_objective.empty_weight * n_empty / max(len(free), 1)


def value(cluster: Cluster, compiled_objective: CompiledObjective) -> float:
    """Return the objective of the cluster as it is."""
    return objective(cluster, compiled_objective, home(cluster))


def reward_unit(cluster: Cluster, compiled_objective: CompiledObjective) -> float:
    """Return by how much the most valuable chunk, emptied machine or balancing move lowers the objective."""
    if compiled_objective.is_pending:
        return float(max(level.weight for level in cluster.priority_levels))

    free = _free_on_active_machines(cluster, home(cluster))
    n_active = max(len(free), 1)

    gains = [
        compiled_objective.empty_weight / n_active,
        TYPICAL_MOVE * compiled_objective.load_weight * len(compiled_objective.load_rows) / n_active,
    ]
    for term in _terms(compiled_objective):
        if total_free := _total_free(term, free):
            gains.append(term.weight * term.part_size * term.n_parts / total_free)
    if compiled_objective.fill_weight:
        gains.append(compiled_objective.fill_weight * vm_fill_reference.gpu_value(cluster, free.values()))
    return max(gains) or 1.0


def price(cluster: Cluster, compiled_objective: CompiledObjective, places: Places) -> float:
    """Return the cost of the displaced VMs, in the objective's unit."""
    start = home(cluster)
    cost = sum(float(cluster.cost[vm]) for vm, place in enumerate(places) if place != start[vm])
    return reward_unit(cluster, compiled_objective) * compiled_objective.move_price * cost


def _priority_weight(cluster: Cluster, vm: int) -> int:
    demand = cluster.variant_demands(vm)[0]
    return next(level.weight for level in cluster.priority_levels if demand[cluster.row_of(level.resource)])


def _terms(compiled_objective: CompiledObjective) -> Iterator[Term]:
    columns = zip(
        compiled_objective.term_resource,
        compiled_objective.term_chunk,
        compiled_objective.term_nodes,
        compiled_objective.term_weight,
        strict=True,
    )
    for resource, part_size, n_nodes, weight in columns:
        cell_rows = [
            resource + cell * compiled_objective.n_cell_resources for cell in range(compiled_objective.n_cells)
        ]
        yield Term(cell_rows if n_nodes else [resource], int(part_size), max(int(n_nodes), 1), weight)


def _free_on_active_machines(cluster: Cluster, places: Places) -> dict[int, list[int]]:
    return {pm: free_resources(cluster, places, pm) for pm in range(cluster.n_pms) if cluster.active[pm]}


def _total_free(term: Term, free: dict[int, list[int]]) -> int:
    return sum(amounts[row] for amounts in free.values() for row in term.rows)


def _count_chunks(term: Term, free: list[int]) -> int:
    """Count the chunks that fit on one machine."""
    parts = [free[row] // term.part_size for row in term.rows]
    if term.n_parts == 1:
        return sum(parts)

    # Take one pair at a time from the two cells with the most room.
    n_chunks = 0
    while sum(count > 0 for count in parts) >= 2:
        parts.sort(reverse=True)
        parts[0] -= 1
        parts[1] -= 1
        n_chunks += 1
    return n_chunks


def _imbalance(cluster: Cluster, rows: list[int], free: dict[int, list[int]]) -> float:
    """Return the variance of the machines' use of a resource, weighted by their capacity."""
    rows = [row for row in rows if row >= 0]
    capacity = {pm: sum(int(cluster.capacity[row, pm]) for row in rows) for pm in free}
    used = {pm: capacity[pm] - sum(free[pm][row] for row in rows) for pm in free}

    total_capacity = sum(capacity.values())
    if not total_capacity:
        return 0.0

    mean = sum(used.values()) / total_capacity
    squares = sum(SQUARE_SCALE * used[pm] ** 2 // capacity[pm] for pm in free if capacity[pm]) / SQUARE_SCALE
    return squares / total_capacity - mean**2


# Legal moves


def may_move(cluster: Cluster, vm: int) -> bool:
    return bool(cluster.movable[vm] and cluster.active[cluster.bin_of[vm]])


def may_run_on(cluster: Cluster, places: Places, vm: int, pm: int) -> bool:
    """Return whether the placement rules, apart from capacity, allow the VM on the machine."""
    if not (cluster.active[pm] and cluster.allowed[cluster.class_of[vm], pm]):
        return False

    return all(
        _count_other_members(cluster, places, vm, group, pm) < cluster.group_limit[group]
        for group in _groups_of(cluster, vm)
    )


def fits(cluster: Cluster, places: Places, vm: int, pm: int, variant: int) -> bool:
    """Return whether the VM may enter a place while all other VMs stay where they are."""
    if not may_run_on(cluster, places, vm, pm):
        return False

    demand = cluster.demand[cluster.shape_of[vm], variant]
    free = free_resources(cluster, places, pm, without_vm=vm)
    return all(needed <= amount for needed, amount in zip(demand, free, strict=True) if needed > 0)


def is_legal(cluster: Cluster, places: Places, vm: int, pm: int, variant: int) -> bool:
    """Return whether the VM may move there now."""
    return (pm, variant) != places[vm] and may_move(cluster, vm) and fits(cluster, places, vm, pm, variant)


def destinations(cluster: Cluster, vm: int) -> list[tuple[int, int]]:
    """Return every (machine, variant) of the VM, legal or not."""
    n_variants = int(cluster.n_variants[cluster.shape_of[vm]])
    return list(product(range(cluster.n_pms), range(n_variants)))


def all_moves(cluster: Cluster) -> list[tuple[int, int, int]]:
    """Return every move (VM, machine, variant), legal or not."""
    return [(vm, pm, variant) for vm in range(cluster.n_vms) for pm, variant in destinations(cluster, vm)]


def legal_moves(cluster: Cluster, places: Places) -> list[tuple[int, int, int]]:
    return [move for move in all_moves(cluster) if is_legal(cluster, places, *move)]


def replay(cluster: Cluster, moves: object) -> Places:
    """Return the places of the VMs after the moves, and assert that each move is legal at its turn."""
    places = home(cluster)
    for step, move in enumerate(np.asarray(moves).tolist()):
        assert is_legal(cluster, places, *move), f"move {step}: {move}"
        places = with_move(places, *move)
    return places


def _groups_of(cluster: Cluster, vm: int) -> list[int]:
    return [int(group) for group in cluster.group_of[vm] if group >= 0]


def _count_other_members(cluster: Cluster, places: Places, vm: int, group: int, pm: int) -> int:
    """Count the group's other members on the machine, or in its rack if that is the group's scope."""

    def domain(machine: int) -> int:
        return int(cluster.rack_of[machine]) if cluster.group_scope[group] else machine

    return sum(
        other != vm and group in _groups_of(cluster, other) and domain(host) == domain(pm)
        for other, (host, _) in enumerate(places)
    )


# Brute-force search


def after_sequences(cluster: Cluster, max_moves: int) -> dict[Places, Effort]:
    """Return every assignment that at most `max_moves` legal moves lead to, with its fewest moves and lowest cost."""
    efforts = {home(cluster): Effort(0, 0.0)}
    frontier = {home(cluster): 0.0}  # the assignments that the last step reached first or more cheaply, and their cost

    for n_moves in range(1, max_moves + 1):
        costs: dict[Places, float] = {}
        for places, cost in frontier.items():
            for vm, pm, variant in legal_moves(cluster, places):
                successor = with_move(places, vm, pm, variant)
                costs[successor] = min(costs.get(successor, np.inf), cost + float(cluster.cost[vm]))

        frontier = {}
        for places, cost in costs.items():
            known = efforts.get(places, Effort(n_moves, np.inf))
            if cost < known.cost:
                efforts[places] = Effort(known.n_moves, cost)
                frontier[places] = cost
    return efforts


def after_displacing(cluster: Cluster, max_moves: int) -> dict[Places, Effort]:
    """Return every assignment that displaces at most `max_moves` VMs and is legal once reached."""
    start = home(cluster)
    movable_vms = [vm for vm in range(cluster.n_vms) if may_move(cluster, vm)]
    targets_of = {vm: [place for place in destinations(cluster, vm) if place != start[vm]] for vm in movable_vms}

    efforts = {}
    for n_moves in range(max_moves + 1):
        for vms in combinations(movable_vms, n_moves):
            for targets in product(*(targets_of[vm] for vm in vms)):
                places = start
                for vm, target in zip(vms, targets, strict=True):
                    places = with_move(places, vm, *target)

                if all(fits(cluster, places, vm, *places[vm]) for vm in vms):
                    efforts[places] = Effort(n_moves, sum(float(cluster.cost[vm]) for vm in vms))
    return efforts


def lowest_value(cluster: Cluster, compiled_objective: CompiledObjective, efforts: dict[Places, Effort]) -> float:
    """Return the lowest sum of objective and move price among the assignments."""
    price_per_cost = compiled_objective.move_price * reward_unit(cluster, compiled_objective)
    return min(
        objective(cluster, compiled_objective, places) + price_per_cost * effort.cost
        for places, effort in efforts.items()
    )


def fewest_moves(cluster: Cluster, compiled_objective: CompiledObjective, efforts: dict[Places, Effort]) -> int | None:
    """Return the fewest moves to an assignment that reaches the goal, or None if none does."""
    counts = [
        effort.n_moves
        for places, effort in efforts.items()
        if objective(cluster, compiled_objective, places) <= compiled_objective.goal
    ]
    return min(counts, default=None)
