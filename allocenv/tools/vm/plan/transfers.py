"""Transfers (moves given as indices, as solvers return them): replaying, costing and pruning."""

from collections import defaultdict, deque
from collections.abc import Collection, Iterable, Sequence
from math import ceil

import numpy as np

from allocenv.core import IntArray
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import in_mib
from allocenv.problems.vm.constraints import HOST
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.pending import PLACEHOLDER_RESOURCE
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.large.division import chains_of

Transfer = tuple[int, int, int]  # the indices of a VM, its target machine, and its variant there

MIN_GAIN = 1e-9  # smaller gains are rounding errors
EQUALITY_TOLERANCE = 1e-12  # objective values this close count as equal
LINKED = -1  # the label of all chains that a rule over several machines may connect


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


def replay_transfers(
    cluster: Cluster, weights: CompiledObjective, transfers: Iterable[Transfer]
) -> MutableCluster | None:
    """Return the placement after the transfers, or None if one of them is not legal."""
    current = MutableCluster(cluster, weights)
    for transfer in transfers:
        if current.obstacle(*transfer) is not None:
            return None
        current.move(*transfer)
    return current


def drop_useless(
    cluster: Cluster, weights: CompiledObjective, transfers: Sequence[Transfer], keep: Collection[int] = ()
) -> list[Transfer]:
    """Drop every transfer without which the plan stays legal and ends at no higher objective.

    Args:
        keep: VMs whose transfers are never dropped.
    """
    kept_transfers = list(transfers)
    while True:  # dropping one transfer may make others useless
        pruned_transfers = _drop_useless_once(cluster, weights, kept_transfers, keep)
        if len(pruned_transfers) == len(kept_transfers):
            return pruned_transfers
        kept_transfers = pruned_transfers


def _drop_useless_once(
    cluster: Cluster, compiled_objective: CompiledObjective, transfers: Sequence[Transfer], keep: Collection[int]
) -> list[Transfer]:
    """Try to drop each transfer, the last one first."""
    final = MutableCluster(cluster, compiled_objective)
    origins = [_move(final, transfer) for transfer in transfers]

    # This one is wound back to just before the transfer that is tried.
    before = MutableCluster(cluster.with_placement(final.bin_of, final.variant_of), compiled_objective)
    chain_of = _independent_chains(cluster, transfers)

    kept_transfers = []
    kept_by_chain = defaultdict[int, deque[Transfer]](deque)
    objective = final.objective()
    for transfer, origin, chain in reversed(list(zip(transfers, origins, chain_of, strict=True))):
        vm, pm, variant = transfer
        before.move(*origin)

        if vm not in keep:
            # Only the last transfer of a VM changes the final placement.
            is_last = final.bin_of[vm] == pm and final.variant_of[vm] == variant
            if is_last:
                final.move(*origin)

            is_as_good = final.objective() <= objective + EQUALITY_TOLERANCE
            if is_as_good and _are_legal_without(before, vm, kept_by_chain[chain], chain == LINKED):
                objective = final.objective()
                continue
            if is_last:
                final.move(*transfer)

        kept_transfers.append(transfer)
        kept_by_chain[chain].appendleft(transfer)
    return kept_transfers[::-1]


def _independent_chains(cluster: Cluster, transfers: Sequence[Transfer]) -> list[int]:
    """Return a label for each transfer. Those with different labels cannot make each other legal or illegal."""
    moves = np.array(transfers, np.int32).reshape(-1, 3)
    chain_of = chains_of(cluster, moves)[moves[:, 1]]

    in_rack_group = np.isin(cluster.group_of[moves[:, 0]], np.flatnonzero(cluster.group_scope != HOST)).any(axis=1)
    in_spread = np.isin(moves[:, 0], list(cluster.spreads_of))
    is_linked = np.isin(chain_of, chain_of[in_rack_group | in_spread])
    labels: list[int] = np.where(is_linked, LINKED, chain_of).tolist()
    return labels


def _are_legal_without(current: MutableCluster, vm: int, later_transfers: Sequence[Transfer], is_linked: bool) -> bool:
    """Return whether the later transfers are legal if `vm` does not move first. The placement is left as it was."""
    cluster = current.cluster
    source = current.bin_of[vm]
    has_rules = bool((cluster.group_scope[current.groups(vm)] != HOST).any()) or vm in cluster.spreads_of
    affects_later = any(later_vm == vm or target == source for later_vm, target, _ in later_transfers)
    if not has_rules and not affects_later:
        return True

    if not is_linked:  # only the machine on which the VM stays is fuller than planned
        affected_vms = {later_vm for later_vm, target, _ in later_transfers if target == source}
        affected_vms.update(np.flatnonzero(current.bin_of == source).tolist())
        later_transfers = [transfer for transfer in later_transfers if transfer[0] in affected_vms]

    origins = []
    for transfer in later_transfers:
        _, target, _ = transfer
        if (is_linked or target == source) and current.obstacle(*transfer) is not None:
            break
        origins.append(_move(current, transfer))

    for origin in reversed(origins):
        current.move(*origin)
    return len(origins) == len(later_transfers)


def _move(current: MutableCluster, transfer: Transfer) -> Transfer:
    """Make a transfer, and return the one that undoes it."""
    vm = transfer[0]
    origin = (vm, int(current.bin_of[vm]), int(current.variant_of[vm]))
    current.move(*transfer)
    return origin
