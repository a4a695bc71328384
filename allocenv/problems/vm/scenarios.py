"""TODO."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from math import ceil

import numpy as np

from allocenv.core import LongArray
from allocenv.problems.vm.cluster import INT_MAX, VM, Cluster, Waiting
from allocenv.problems.vm.objective import PLACEHOLDER_RESOURCE, Objective
from allocenv.problems.vm.pending import PLACEHOLDER_PREFIX
from allocenv.problems.vm.units import UNITS, amount_text, in_mib
from allocenv.utils.errors import one_line


def prepare_for_objective(snapshot: Cluster, objective: str) -> Cluster:
    """Return the snapshot as plans for this objective see it.

    For `pending`, it has the placeholders of waiting VMs. For `empty`, VMs may leave machines that take no others.
    """
    meant = Objective.parse(objective)
    if meant.pending and snapshot.with_placeholders is not None:
        return replace(
            snapshot.with_placeholders, preferences=snapshot.preferences, format=snapshot.format, owner_of=snapshot.owner_of,
            overcommit=snapshot.overcommit, disks=snapshot.disks, overloads=snapshot.overloads,
            hard_rules=snapshot.hard_rules, spreads=snapshot.spreads, tightened=snapshot.tightened,
        )  # fmt: skip
    return close_machines(snapshot) if meant.empty and not meant.terms else snapshot


def close_machines(cluster: Cluster, machines: Collection[str] = ()) -> Cluster:
    """Return the cluster with inactive machines that their VMs may leave, but none may enter.

    `machines` are closed as well. Only plans that empty machines need this: for others, leaving them gains nothing.
    """
    left = np.isin(np.arange(cluster.n_pms), cluster.bin_of[cluster.movable])
    shut = (~cluster.active & left) | np.isin(cluster.pm_ids, list(machines))
    if not shut.any():
        return cluster
    may_go = {name for name, movable in zip(cluster.vm_ids, cluster.movable, strict=True) if movable}
    return replace(
        avoid_machines(cluster, np.array(cluster.pm_ids)[shut]),
        active=cluster.active | shut,
        pin_reasons={name: reason for name, reason in cluster.pin_reasons.items() if name not in may_go},
    )


def avoid_machines(cluster: Cluster, machines: Collection[str]) -> Cluster:
    """Return the cluster in which these machines receive no VMs. Their own may leave."""
    entered = ~np.isin(cluster.pm_ids, list(machines))
    return replace(
        cluster,
        allowed=np.vstack([np.ones(cluster.n_pms, np.bool_), cluster.allowed & entered]),  # row 0: VMs without rules
        class_of=cluster.class_of + 1,
        with_placeholders=None
        if cluster.with_placeholders is None
        else avoid_machines(cluster.with_placeholders, machines),
    )


def request_room(snapshot: Cluster, sizes: Sequence[str]) -> Cluster:
    """Return the snapshot with a VM of each size, such as `cpu:64+memory:256`, that waits for a machine.

    Plans for `pending` then make room for these VMs alone. Other VMs that wait are left to themselves.

    Raises:
        ValueError: text that is no size, or a resource that the machines do not have.
    """
    vms = [_sized(snapshot, size) for size in sizes]
    if len(vms) > 1:
        vms = [replace(vm, id=f"{vm.id} ({i + 1})") for i, vm in enumerate(vms)]
    too_large = "no machine that is open to it would be large enough, even without its VMs"
    waiting = [Waiting(vm, INT_MAX, "" if vm.may_run_on else too_large) for vm in vms]
    others = sum(not one.reason for one in snapshot.waiting)
    note = f"What waits already ({others}) may take the room first: --objective pending plans for that."
    new, host, cell = [vm for vm in vms if vm.may_run_on], snapshot.host_resources, snapshot.cell_resources
    n, n_shapes, n_classes = len(new), len(snapshot.shape_nodes), len(snapshot.allowed)
    open_to = [np.isin(snapshot.pm_ids, list(vm.may_run_on or ())) for vm in new]
    demand = [[*(vm.per_cell[name] for name in cell), *(vm.per_host[name] for name in host)] for vm in new]
    grown = replace(
        snapshot,
        vm_ids=(*snapshot.vm_ids, *(vm.id for vm in new)),
        vm_types=(*snapshot.vm_types, *[""] * n) if snapshot.vm_types else (),
        shape_nodes=np.append(snapshot.shape_nodes, [len(vm.cells) for vm in new]).astype(np.int32),
        shape_demand=np.vstack([snapshot.shape_demand, *demand]).astype(np.int32),
        shape_of=np.append(snapshot.shape_of, n_shapes + np.arange(n)).astype(np.int32),
        bin_of=np.append(snapshot.bin_of, np.zeros(n, np.int32)),
        variant_of=np.append(snapshot.variant_of, np.zeros(n, np.int32)),
        movable=np.append(snapshot.movable, np.ones(n, np.bool_)),
        cost=np.append(snapshot.cost, np.zeros(n, np.float32)),
        allowed=np.vstack([np.ones(snapshot.n_pms, np.bool_), snapshot.allowed, *open_to]),
        class_of=np.append(snapshot.class_of + 1, n_classes + 1 + np.arange(n)).astype(np.int32),
        group_of=np.vstack([snapshot.group_of, np.full((n, snapshot.group_of.shape[1]), -1, np.int32)]),
        waiting=(),
        with_placeholders=None,
    )
    placing = _apart(grown, snapshot.n_vms + np.arange(n)) if new else None
    notes = (*snapshot.notes, note) if others else snapshot.notes
    return replace(snapshot, waiting=(*waiting, *snapshot.waiting), with_placeholders=placing, notes=notes)


def _sized(cluster: Cluster, size: str) -> VM:
    """Return a VM of the size, which is written like an objective. `may_run_on`: where it fits without other VMs."""
    try:
        asked = Objective.parse(size)
    except ValueError:
        asked = Objective(())
    terms, needs = asked.terms, {term.resource: term.chunk * UNITS.get(term.resource, 1) for term in asked.terms}
    if asked != Objective(terms) or not needs or len(needs) < len(terms) or any(term.weight != 1 for term in terms):
        raise ValueError(f"--room: expected the size of a VM such as cpu:64+memory:256, got {one_line(size)!r}.")
    cell, host, k = cluster.cell_resources, cluster.host_resources, cluster.n_cells
    if unknown := needs.keys() - {*cell, *host}:
        raise ValueError(
            f"--room: expected resources of the machines ({', '.join(cell + host)}), got {min(unknown)!r}."
        )
    in_all = {
        name: needs.get(known, name == "pods") / unit for name in cell + host for known, unit in [in_mib(name, 1)]
    }
    own = {name: ceil(in_all[name]) for name in host}
    cells = cluster.capacity[: k * len(cell)].reshape(k, len(cell), -1)
    # Hosts may sell a core to several VMs, but not twice to the same one.
    largest = [cluster.largest_vm.get(name, INT_MAX) for name in cluster.pm_ids]
    may = cluster.active & (np.array(largest) >= needs.get("cpu", 1))
    may &= (cluster.capacity[k * len(cell) :] >= np.array([*own.values()])[:, None]).all(0)
    on_cells = any(in_all[name] for name in cell)
    for n in range(max(term.nodes for term in terms), k + 1) if on_cells else [0]:  # as few cells as possible
        per_cell = {name: ceil(in_all[name] / max(n, 1)) for name in cell}
        fits = may & ((cells >= np.array([*per_cell.values()])[:, None]).all(1).sum(0) >= n)
        if fits.any() and cluster.variants[n]:
            break
    else:
        fits = np.zeros(cluster.n_pms, np.bool_)
    text = ", ".join(amount_text(name, amount) for name, amount in needs.items())
    may_run_on = frozenset(np.array(cluster.pm_ids)[fits].tolist())
    return VM(
        f"a {'pod' if 'pods' in host else 'VM'} of {text}", "", tuple(range(n)), per_cell, own, may_run_on=may_run_on
    )


def evacuate(cluster: Cluster, machines: Collection[str]) -> Cluster:
    """Return the cluster in which the movable VMs of these machines wait for others. It must be `close_machines` to them."""
    return _apart(
        cluster, np.flatnonzero(cluster.movable & np.isin(np.array(cluster.pm_ids)[cluster.bin_of], list(machines)))
    )


def _apart(cluster: Cluster, vms: LongArray) -> Cluster:
    """Return the cluster with each of these VMs on a placeholder. No VM may be of class 0, which may run anywhere."""
    n, n_pms, n_shapes = len(vms), cluster.n_pms, len(cluster.shape_nodes)
    if not n:
        return cluster
    bin_of, variant_of, shape_of, cost = (
        array.copy() for array in (cluster.bin_of, cluster.variant_of, cluster.shape_of, cluster.cost)
    )
    room = cluster.demand[shape_of[vms], 0].T
    places = np.repeat([n, n + 1], [n_pms, n])  # one unit for each of these VMs; only placeholders offer a whole chunk
    racks = cluster.rack_of[bin_of[vms]]
    bin_of[vms], variant_of[vms], cost[vms] = np.arange(n_pms, n_pms + n), 0, 0
    shape_of[vms] += n_shapes
    demand = np.column_stack([np.tile(cluster.shape_demand, (2, 1)), np.repeat([0, 1], n_shapes)])
    return replace(
        cluster,
        host_resources=(*cluster.host_resources, f"{PLACEHOLDER_RESOURCE}1 of {n + 1}"),
        pm_ids=(*cluster.pm_ids, *(f"{PLACEHOLDER_PREFIX}{cluster.vm_ids[vm]}" for vm in vms)),
        capacity=np.vstack([np.hstack([cluster.capacity, room]), places]).astype(np.int32),
        active=np.append(cluster.active, np.ones(n, np.bool_)),
        rack_of=np.append(cluster.rack_of, racks),
        shape_nodes=np.tile(cluster.shape_nodes, 2),
        shape_demand=demand.astype(np.int32),
        shape_of=shape_of,
        bin_of=bin_of,
        variant_of=variant_of,
        cost=cost,
        allowed=np.hstack([cluster.allowed, np.zeros((len(cluster.allowed), n), np.bool_)]),
        price=np.zeros(0),
    )
