"""Transfers (moves given as indices, as solvers return them): replaying, costing and pruning."""

from collections.abc import Collection, Iterable, Sequence
from math import ceil

import numpy as np

from allocenv.core import IntArray
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import PLACEHOLDER_RESOURCE, Objective, Rules, compile_rules
from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.units import in_mib

Transfer = tuple[int, int, int]  # the indices of a VM, its target machine, and its variant there

MIN_GAIN = 1e-9  # smaller gains are rounding errors
EQUALITY_TOLERANCE = 1e-12  # objective values this close count as equal


def to_transfers(moves: IntArray) -> list[Transfer]:
    """Convert a solver's array of moves [n, 3] to a list."""
    return [(int(vm), int(pm), int(variant)) for vm, pm, variant in moves]


def total_cost(cluster: Cluster, transfers: Iterable[Transfer]) -> float:
    """Return the sum of the migration costs."""
    return float(sum(cluster.cost[vm] for vm, _, _ in transfers))


def touched_machines(cluster: Cluster, transfers: Iterable[Transfer]) -> set[int]:
    """Return the machines that the VMs start on or move to."""
    machines = set()
    for vm, target, _ in transfers:
        machines.add(int(cluster.bin_of[vm]))
        machines.add(int(target))
    return machines


def total_demand(cluster: Cluster, vm: int) -> dict[str, int]:
    """Return a VM's demand over all its cells: millicores, MiB, milli-GPUs, others as counted."""
    shape = cluster.shape_of[vm]
    amounts = cluster.shape_demand[shape].astype(np.int64)
    amounts[: len(cluster.cell_resources)] *= cluster.shape_nodes[shape]

    demand = {}
    for resource, amount in zip(cluster.cell_resources + cluster.host_resources, amounts.tolist(), strict=True):
        if amount and not resource.startswith(PLACEHOLDER_RESOURCE):
            name, plain_amount = in_mib(resource, amount)
            demand[name] = ceil(plain_amount)  # an exact amount comes later, and replaces the rounded one
    return demand


def rules_for(cluster: Cluster, objective: Objective) -> Rules:
    """Compile the objective for this cluster, without a goal or a move price."""
    return compile_rules(objective, cluster.n_cells, cluster.cell_resources, cluster.host_resources)


def replay_transfers(cluster: Cluster, rules: Rules, transfers: Iterable[Transfer]) -> Placement | None:
    """Return the placement after the transfers, or None if one of them is not legal."""
    placement = Placement(cluster, rules)
    for transfer in transfers:
        if placement.obstacle(*transfer) is not None:
            return None
        placement.move(*transfer)
    return placement


def drop_useless(
    cluster: Cluster, rules: Rules, transfers: Sequence[Transfer], keep: Collection[int] = ()
) -> list[Transfer]:
    """Drop every transfer without which the plan stays legal and ends at no higher objective.

    Args:
        keep: VMs whose transfers are never dropped.
    """
    kept_transfers = list(transfers)
    while True:  # dropping one transfer may make others useless
        pruned_transfers = _drop_useless_once(cluster, rules, kept_transfers, keep)
        if len(pruned_transfers) == len(kept_transfers):
            return pruned_transfers
        kept_transfers = pruned_transfers


def _drop_useless_once(
    cluster: Cluster, rules: Rules, transfers: Sequence[Transfer], keep: Collection[int]
) -> list[Transfer]:
    """Try to drop each transfer, the last one first."""
    final = Placement(cluster, rules)
    origins = []
    for vm, pm, variant in transfers:
        origins.append((int(final.bin_of[vm]), int(final.variant_of[vm])))
        final.move(vm, pm, variant)

    kept_transfers = list(transfers)
    objective = final.objective()
    for i in reversed(range(len(transfers))):
        vm, pm, variant = transfers[i]
        if vm in keep:
            continue

        # Only the last transfer of a VM changes the final placement.
        source, source_variant = origins[i]
        is_last = final.bin_of[vm] == pm and final.variant_of[vm] == variant
        if is_last:
            final.move(vm, source, source_variant)

        candidate = kept_transfers[:i] + kept_transfers[i + 1 :]
        candidate_objective = final.objective()
        is_as_good = candidate_objective <= objective + EQUALITY_TOLERANCE
        if is_as_good and _is_still_legal(cluster, rules, candidate, i, vm, source):
            kept_transfers = candidate
            objective = candidate_objective
        elif is_last:
            final.move(vm, pm, variant)
    return kept_transfers


def _is_still_legal(
    cluster: Cluster, rules: Rules, transfers: Sequence[Transfer], position: int, vm: int, source: int
) -> bool:
    """Return whether the transfers are legal now that `vm` stays on `source` instead of moving at `position`."""
    has_rules = bool((cluster.group_of[vm] >= 0).any()) or vm in cluster.spreads_of
    affects_later = any(later_vm == vm or target == source for later_vm, target, _ in transfers[position:])
    if not has_rules and not affects_later:
        return True
    return replay_transfers(cluster, rules, transfers) is not None
