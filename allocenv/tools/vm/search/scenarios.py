"""Snapshot transformations for planning scenarios: closing machines, evacuating them, and making room for a VM."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from math import ceil

import numpy as np

from allocenv.core import BoolArray, LongArray
from allocenv.problems.vm.cluster.cluster import INT_MAX, NO_GROUP, VM, Cluster, PriorityLevel, Waiting
from allocenv.problems.vm.cluster.units import UNITS, amount_text, in_mib
from allocenv.problems.vm.pending import PLACEHOLDER_PREFIX, PLACEHOLDER_RESOURCE
from allocenv.problems.vm.reward.objective import ChunkTerm, Objective
from allocenv.utils.errors import UserError, one_line
from allocenv.utils.notes import Note, Weight

_TOO_LARGE = "no machine that may run it would be large enough, even without its VMs"


def prepare_for_objective(snapshot: Cluster, objective: str) -> Cluster:
    """Return the cluster on which to plan for the objective.

    For `pending`, it has placeholders for the waiting VMs. For `empty`, VMs may leave inactive machines.
    """
    parsed_objective = Objective.parse(objective)

    if parsed_objective.pending and snapshot.with_placeholders is not None:
        return replace(
            snapshot.with_placeholders,
            preferences=snapshot.preferences,
            format=snapshot.format,
            owner_of=snapshot.owner_of,
            owners=snapshot.owners,
            overcommit=snapshot.overcommit,
            disks=snapshot.disks,
            overloads=snapshot.overloads,
            hard_rules=snapshot.hard_rules,
            spreads=snapshot.spreads,
            gangs=snapshot.gangs,
            pending_affinities=snapshot.pending_affinities,
            tightened=snapshot.tightened,
            memory_reserve=snapshot.memory_reserve,
            stopped_vms=snapshot.stopped_vms,
            hostnames=snapshot.hostnames,
        )
    if parsed_objective.empty and not parsed_objective.terms and not parsed_objective.fill:
        return close_machines(snapshot)
    return snapshot


def close_machines(cluster: Cluster, machines: Collection[str] = ()) -> Cluster:
    """Return the cluster in which VMs may leave, but not enter, the inactive machines and those in `machines`.

    Only plans that empty machines need this. For other objectives, leaving an inactive machine gains nothing.
    """
    has_movable_vm = np.isin(np.arange(cluster.n_pms), cluster.bin_of[cluster.movable])
    is_closed = (~cluster.active & has_movable_vm) | np.isin(cluster.pm_ids, list(machines))
    if not is_closed.any():
        return cluster

    movable_ids = {vm_id for vm_id, movable in zip(cluster.vm_ids, cluster.movable, strict=True) if movable}
    return replace(
        avoid_machines(cluster, np.array(cluster.pm_ids)[is_closed]),
        active=cluster.active | is_closed,
        pin_reasons={vm_id: reason for vm_id, reason in cluster.pin_reasons.items() if vm_id not in movable_ids},
    )


def avoid_machines(cluster: Cluster, machines: Collection[str]) -> Cluster:
    """Return the cluster in which these machines receive no VMs. Their own VMs may still leave."""
    accepts_vms = ~np.isin(cluster.pm_ids, list(machines))
    anywhere = np.ones(cluster.n_pms, np.bool_)  # class 0 must permit all machines, so all classes shift by one

    with_placeholders = cluster.with_placeholders
    if with_placeholders is not None:
        with_placeholders = avoid_machines(with_placeholders, machines)

    return replace(
        cluster,
        allowed=np.vstack([anywhere, cluster.allowed & accepts_vms]),
        class_of=cluster.class_of + 1,
        with_placeholders=with_placeholders,
    )


def confine_vms(cluster: Cluster, vms: LongArray, machines: BoolArray) -> Cluster:
    """Return the cluster in which these VMs may only move to the machines of a mask [N]."""
    old_classes, class_numbers = np.unique(cluster.class_of[vms], return_inverse=True)
    class_of = cluster.class_of.copy()
    class_of[vms] = len(cluster.allowed) + class_numbers
    return replace(
        cluster, allowed=np.vstack([cluster.allowed, cluster.allowed[old_classes] & machines]), class_of=class_of
    )


def evacuate(cluster: Cluster, machines: Collection[str]) -> Cluster:
    """Return the cluster with the movable VMs of these machines on placeholders. Call `close_machines` first."""
    is_on_machines = np.isin(np.array(cluster.pm_ids)[cluster.bin_of], list(machines))
    return _move_to_placeholders(cluster, np.flatnonzero(cluster.movable & is_on_machines))


def request_room(snapshot: Cluster, sizes: Sequence[str]) -> Cluster:
    """Return the snapshot with one more waiting VM for each size, such as `cpu:64+memory:256`.

    Plans for `pending` then make room for these VMs only, and ignore those that were waiting already.

    Raises:
        UserError: a size is malformed, or names a resource that the machines do not have.
    """
    vms = [_vm_of_size(snapshot, size) for size in sizes]
    if len(vms) > 1:
        vms = [replace(vm, id=f"{vm.id} ({i + 1})") for i, vm in enumerate(vms)]
    waiting = [Waiting(vm, priority=INT_MAX, reason="" if vm.may_run_on else _TOO_LARGE) for vm in vms]

    with_placeholders = None
    placeable = [vm for vm in vms if vm.may_run_on]
    if placeable:
        new_indices = snapshot.n_vms + np.arange(len(placeable))
        with_placeholders = _move_to_placeholders(_append_vms(snapshot, placeable), new_indices)

    notes = snapshot.notes
    n_competing = sum(not entry.reason for entry in snapshot.waiting)
    if n_competing:
        text = f"Pending VMs or pods ({n_competing}) may take the room first: --objective pending plans for them."
        notes += (Note(text, Weight.SETTING),)

    return replace(snapshot, waiting=(*waiting, *snapshot.waiting), with_placeholders=with_placeholders, notes=notes)


def _parse_size(cluster: Cluster, size: str) -> tuple[ChunkTerm, ...]:
    """Parse a VM's size, which is written like an objective without weights and with each resource at most once."""
    try:
        parsed_objective = Objective.parse(size)
    except UserError:
        parsed_objective = Objective(())

    terms = parsed_objective.terms
    resources = {term.resource for term in terms}
    is_plain_sum = parsed_objective == Objective(terms) and all(term.weight == 1 for term in terms)
    if not terms or not is_plain_sum or len(resources) < len(terms):
        raise UserError(f"--room: expected the size of a VM such as cpu:64+memory:256, got {one_line(size)!r}.")

    available = cluster.cell_resources + cluster.host_resources
    unknown = resources.difference(available)
    if unknown:
        raise UserError(f"--room: expected resources of the machines ({', '.join(available)}), got {min(unknown)!r}.")
    return terms


def _vm_of_size(cluster: Cluster, size: str) -> VM:
    """Return a VM of the size. It may run on the machines that could hold it if they were empty."""
    terms = _parse_size(cluster, size)
    requested_amounts = {term.resource: term.chunk * UNITS.get(term.resource, 1) for term in terms}

    demand = {}
    for resource in cluster.cell_resources + cluster.host_resources:
        ordinary_name, step = in_mib(resource, 1)
        default = 1 if resource == "pods" else 0
        demand[resource] = requested_amounts.get(ordinary_name, default) / step
    per_host = {resource: ceil(demand[resource]) for resource in cluster.host_resources}

    # With overcommit a core may serve several VMs, but no single VM may exceed the host's physical cores.
    max_cpu = np.array([cluster.largest_vm.get(pm_id, INT_MAX) for pm_id in cluster.pm_ids])
    host_capacity = cluster.capacity[cluster.n_cell_rows :]
    is_candidate = cluster.active & (max_cpu >= requested_amounts.get("cpu", 1))
    is_candidate &= (host_capacity >= np.array(list(per_host.values()))[:, None]).all(axis=0)

    min_cells = max(term.nodes for term in terms)
    n_cells, per_cell, fits = _split_over_cells(cluster, demand, min_cells, is_candidate)

    noun = "pod" if "pods" in cluster.host_resources else "VM"
    amounts = ", ".join(amount_text(resource, amount) for resource, amount in requested_amounts.items())
    return VM(
        id=f"a {noun} of {amounts}",
        pm="",
        cells=tuple(range(n_cells)),
        per_cell=per_cell,
        per_host=per_host,
        may_run_on=frozenset(np.array(cluster.pm_ids)[fits].tolist()),
    )


def _split_over_cells(
    cluster: Cluster, demand: Mapping[str, float], min_cells: int, is_candidate: BoolArray
) -> tuple[int, dict[str, int], BoolArray]:
    """Split a demand evenly over as few cells as possible, such that one of the candidate machines [N] can hold it.

    Returns:
        The number of cells, the demand on each, and which machines can hold it, [N]; none if no split works.
    """
    resources = cluster.cell_resources
    cell_capacity = cluster.capacity[: cluster.n_cell_rows].reshape(cluster.n_cells, len(resources), -1)
    needs_cells = any(demand[resource] for resource in resources)

    n_cells = 0
    per_cell: dict[str, int] = {}
    for n_cells in range(min_cells, cluster.n_cells + 1) if needs_cells else [0]:
        per_cell = {resource: ceil(demand[resource] / max(n_cells, 1)) for resource in resources}
        is_large_enough = (cell_capacity >= np.array(list(per_cell.values()))[:, None]).all(axis=1)  # [K, N]
        fits = is_candidate & (is_large_enough.sum(axis=0) >= n_cells)
        if fits.any() and cluster.variants[n_cells]:
            return n_cells, per_cell, fits

    return n_cells, per_cell, np.zeros(cluster.n_pms, np.bool_)


def _append_vms(cluster: Cluster, vms: Sequence[VM]) -> Cluster:
    """Return the cluster with these VMs on machine 0, whether they fit or not. Each gets a shape and a class."""
    n_new = len(vms)
    new_shapes = len(cluster.shape_nodes) + np.arange(n_new)
    new_classes = len(cluster.allowed) + 1 + np.arange(n_new)
    no_groups = np.full((n_new, cluster.group_of.shape[1]), NO_GROUP, np.int32)

    demands = []
    for vm in vms:
        per_cell = [vm.per_cell[resource] for resource in cluster.cell_resources]
        per_host = [vm.per_host[resource] for resource in cluster.host_resources]
        demands.append(per_cell + per_host)

    anywhere = np.ones(cluster.n_pms, np.bool_)  # a new class 0, which `_move_to_placeholders` needs to be unused
    permitted_masks = [np.isin(cluster.pm_ids, list(vm.may_run_on or ())) for vm in vms]

    return replace(
        cluster,
        vm_ids=cluster.vm_ids + tuple(vm.id for vm in vms),
        vm_types=cluster.vm_types + ("",) * n_new if cluster.vm_types else (),
        shape_nodes=np.append(cluster.shape_nodes, [len(vm.cells) for vm in vms]).astype(np.int32),
        shape_demand=np.vstack([cluster.shape_demand, *demands]).astype(np.int32),
        shape_of=np.append(cluster.shape_of, new_shapes).astype(np.int32),
        bin_of=np.append(cluster.bin_of, np.zeros(n_new, np.int32)),
        variant_of=np.append(cluster.variant_of, np.zeros(n_new, np.int32)),
        movable=np.append(cluster.movable, np.ones(n_new, np.bool_)),
        cost=np.append(cluster.cost, np.zeros(n_new, np.float32)),
        allowed=np.vstack([anywhere, cluster.allowed, *permitted_masks]),
        class_of=np.append(cluster.class_of + 1, new_classes).astype(np.int32),
        group_of=np.vstack([cluster.group_of, no_groups]),
        waiting=(),
        with_placeholders=None,
    )


def _move_to_placeholders(cluster: Cluster, vms: LongArray) -> Cluster:
    """Return the cluster with each of these VMs on a placeholder, all with the same priority; see `pending.py`.

    No VM of the cluster may be of class 0, which could enter the placeholders.
    """
    n_waiting = len(vms)
    if n_waiting == 0:
        return cluster

    # The new resource is the last row. Only placeholders offer a whole chunk of it.
    chunk = n_waiting + 1
    placeholder_capacity = cluster.demand[cluster.shape_of[vms], 0].T
    new_row = np.repeat([chunk - 1, chunk], [cluster.n_pms, n_waiting])
    capacity = np.vstack([np.hstack([cluster.capacity, placeholder_capacity]), new_row])

    # Each shape gets a copy that also takes one unit of the new resource.
    n_shapes = len(cluster.shape_nodes)
    shape_demand = np.column_stack([np.tile(cluster.shape_demand, (2, 1)), np.repeat([0, 1], n_shapes)])
    shape_of = cluster.shape_of.copy()
    shape_of[vms] += n_shapes

    bin_of = cluster.bin_of.copy()
    bin_of[vms] = cluster.n_pms + np.arange(n_waiting)
    variant_of = cluster.variant_of.copy()
    variant_of[vms] = 0
    cost = cluster.cost.copy()
    cost[vms] = 0

    return replace(
        cluster,
        host_resources=(*cluster.host_resources, PLACEHOLDER_RESOURCE),
        priority_levels=(PriorityLevel(PLACEHOLDER_RESOURCE, chunk, weight=1),),
        pm_ids=cluster.pm_ids + tuple(f"{PLACEHOLDER_PREFIX}{cluster.vm_ids[vm]}" for vm in vms),
        capacity=capacity.astype(np.int32),
        active=np.append(cluster.active, np.ones(n_waiting, np.bool_)),
        rack_of=np.append(cluster.rack_of, cluster.rack_of[cluster.bin_of[vms]]),
        further_domains=tuple(np.append(row, row[cluster.bin_of[vms]]) for row in cluster.further_domains),
        shape_nodes=np.tile(cluster.shape_nodes, 2),
        shape_demand=shape_demand.astype(np.int32),
        shape_of=shape_of,
        bin_of=bin_of,
        variant_of=variant_of,
        cost=cost,
        allowed=np.hstack([cluster.allowed, np.zeros((len(cluster.allowed), n_waiting), np.bool_)]),
        price=np.zeros(0),
    )
