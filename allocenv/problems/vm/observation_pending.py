"""Observations for the objective `pending`: which waiting VM would have room where, and who stands in its way.

`observation.py` measures machines in chunks of one resource. Here the chunk is a VM that needs all its resources at
once, and there are several of them. The features therefore say which of the VMs that need room would fit on a machine
as it is, or once one or two VMs have left it. The VMs that need room are those that wait, and blockers: running VMs
that would let one of them in but have no machine to go to themselves.

The value of a waiting VM is the share of those still waiting that are not more important, so the first has 1. A blocker
has the value of the VM that it would let in. Amounts are shares of an average machine.
"""

from copy import deepcopy
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray, Observation
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.constraints import permits
from allocenv.problems.vm.model import Dimensions, State, legal
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.pending import placeholder_mask

SLOT_FEATURES = (
    "waits",
    "its value if it waits",
    "its amount of the first resource",
    "its amount of the second resource",
    "its largest amount of any resource",
    "highest value of a waiting VM that fits on its machine once it has left",
    "the same once another VM that can move has left, too",
    "highest value of a blocker that fits on its machine once it has left",
    "what the most valuable waiting VM then lacks there, as a share of what it needs; below 0: what is left over",
    "placements that it may migrate to / 8 (up to 1)",
    "mean free amount of a resource after the tightest of these (1: there is none)",
    "has migrated in this episode",
    "is the stop slot",
)
BIN_FEATURES = (
    "is the place of a VM that waits or waited",
    "free amount of the first resource",
    "free amount of the second resource",
    "highest value of a waiting VM that fits",
    "the same once one VM that can move has left",
    "the same once two have left",
    "what the most valuable waiting VM lacks, as for VMs",
    "VMs / 16",
    "active",
)
CONTEXT = (
    "steps left per VM that waits / 8 (up to 1)",
    "VMs that wait / 16 (up to 1)",
    "VMs that wait per machine (up to 1)",
    "free amount of the first resource per machine",
    "free amount of the second resource per machine",
    "highest value of a waiting VM that fits somewhere",
    "the same once one VM that can move has left",
    "the same once two have left",
    "highest value of a blocker",
    "log2 of the number of machines / 10",
)
PLACEMENT_FEATURES = (
    "free amount of the first resource after",
    "free amount of the second resource after",
    "smallest free amount of any resource after",
    "highest value of a waiting VM that fits there before",
    "the same after",
    "the same after, once one VM has left",
    "highest value of a blocker that fits there after",
    "what the most valuable waiting VM lacks there after, as for VMs",
    "on its own machine",
    "the machine is empty",
)
WAYS = 8
MOST = 16  # VMs looked at: of those that wait, of the blockers, and of a machine when two leave
WAITING, BLOCKERS = 0, 1


class Needs(NamedTuple):
    """The VMs that need room in each of B clusters, and work space."""

    weight: Array  # [B, M] float64  of its priority, if the VM waited at the start
    is_place: BoolArray  # [B, N]  machines that only stand for waiting
    unit: Array  # [B, R] float64  1 / capacity of an average machine; 0: none, or it only counts who waits
    vms: IntArray  # [B, 2, MOST]  the VMs that wait and the blockers, the most valuable first
    value: Array  # [B, 2, MOST] float64
    n: IntArray  # [B, 2]  their numbers
    waiting: IntArray  # [B]  VMs that wait, listed or not
    ways: IntArray  # [B, M]  placements that the VM may migrate to, counted up to WAYS
    spare: Array  # [B, M] float64  mean free amount of a resource after the tightest of these
    lets_in: Array  # [B, M] float64  highest value of a waiting VM that fits on its machine once the VM has left
    room: IntArray  # [B, R]  what a machine would have free


class Observer:
    """Observations of the clusters of a problem."""

    features = SLOT_FEATURES, BIN_FEATURES, CONTEXT, PLACEMENT_FEATURES

    def __init__(self, rules: Rules, shape: Dimensions) -> None:
        self.rules, self.shape = rules, shape

    def empty(self, n: int) -> Needs:
        """Allocate the needs of `n` clusters."""
        vms, pms, resources = self.shape[:3]
        return Needs(
            weight=np.zeros((n, vms)),
            is_place=np.zeros((n, pms), np.bool_),
            unit=np.zeros((n, resources)),
            vms=np.zeros((n, 2, MOST), np.int32),
            value=np.zeros((n, 2, MOST)),
            n=np.zeros((n, 2), np.int32),
            waiting=np.zeros(n, np.int32),
            ways=np.zeros((n, vms), np.int32),
            spare=np.zeros((n, vms)),
            lets_in=np.zeros((n, vms)),
            room=np.zeros((n, resources), np.int32),
        )

    def fill(self, needs: Needs, b: int, cluster: Cluster) -> None:
        """Write what stays the same in an episode on the cluster."""
        place, term = placeholder_mask(cluster), self.rules.term_resource
        holds = cluster.demand[cluster.shape_of, 0][:, term] > 0
        needs.weight[b] = 0.0
        needs.weight[b, : cluster.n_vms] = np.where(place[cluster.bin_of], holds @ self.rules.term_weight, 0.0)
        needs.is_place[b] = False
        needs.is_place[b, : cluster.n_pms] = place
        real = cluster.active & ~place
        average = cluster.capacity[:, real].sum(1, dtype=np.int64) / max(np.count_nonzero(real), 1)
        needs.unit[b] = (average > 0) / np.maximum(average, 1e-9)
        needs.unit[b, term] = 0.0

    def observe(self, state: State, needs: Needs, out: Observation, lo: int, hi: int) -> None:
        """Write the observation of rows lo..hi into arrays of zeros."""
        observe(state, needs, out, lo, hi)

    def placement_features(
        self, state: State, needs: Needs, slots: IntArray, out: FloatArray, lo: int, hi: int
    ) -> None:
        """Write the features of each legal placement of the chosen slot [B, N * V, P]."""
        placement_features(state, needs, slots, out, lo, hi)

    def check(self, state: State, needs: Needs, b: int) -> None:
        """Raise ValueError if the lists of row b differ from new ones."""
        renew(state, needs, b)
        kept = deepcopy(needs)
        state.changed[b] = True
        renew(state, needs, b)
        for name, old, new in zip(Needs._fields, kept, needs, strict=True):
            if name != "room" and not np.array_equal(old[b], new[b]):
                raise ValueError(f"Row {b}: `{name}` of the VMs that need room differs from a rebuild.")


@kernel
def observe(s, f, out, lo, hi):
    """Write the observation of rows lo..hi into arrays of zeros."""
    stop = s.movable.shape[1]
    for b in range(lo, hi):
        renew(s, f, b)
        a, context = s.alloc, out.context[b]
        real = 0
        for pm in range(a.n_bins[b]):
            row = out.bins[b, pm]
            row[0], row[7], row[8] = f.is_place[b, pm], min(a.n_held[b, pm] / 16.0, 2.0), s.active[b, pm]
            if f.is_place[b, pm] or not s.active[b, pm]:
                continue
            _describe_machine(s, f, out.slots[b], row, b, pm)
            real += 1
            context[3] += row[1]
            context[4] += row[2]
            for i in range(3):
                context[5 + i] = max(context[5 + i], row[3 + i])
        for vm in range(a.n_items[b]):
            out.slot_mask[b, vm], out.slot_bin[b, vm] = f.ways[b, vm] > 0, a.bin_of[b, vm]
            _describe_vm(s, f, out.slots[b, vm], b, vm)
        out.slot_mask[b, stop] = True
        out.slots[b, stop, 12] = 1.0
        context[0] = min(s.steps_left[b] / (8.0 * max(f.waiting[b], 1)), 1.0)
        context[1] = min(f.waiting[b] / 16.0, 1.0)
        context[2] = min(f.waiting[b] / max(real, 1), 1.0)
        context[3] /= max(real, 1)
        context[4] /= max(real, 1)
        context[8] = f.value[b, BLOCKERS, 0] if f.n[b, BLOCKERS] > 0 else 0.0
        context[9] = np.log2(max(real, 1)) / 10.0


@kernel
def renew(s, f, b):
    """List the VMs that need room, unless nothing has changed since the last time."""
    changed = False
    for pm in range(s.alloc.n_bins[b]):
        changed = changed or s.changed[b, pm]
        s.changed[b, pm] = False
    if not changed:
        return
    a = s.alloc
    f.waiting[b] = f.n[b, WAITING] = f.n[b, BLOCKERS] = 0
    for vm in range(a.n_items[b]):
        _look_around(s, f, b, vm)
        if f.weight[b, vm] > 0.0 and f.is_place[b, a.bin_of[b, vm]]:
            f.waiting[b] += 1
            _insert(f, b, WAITING, vm, f.weight[b, vm] - 0.5 * min(_largest(s, f, b, vm), 1.0))
    first = 0
    for i in range(f.n[b, WAITING]):
        if f.weight[b, f.vms[b, WAITING, i]] < f.weight[b, f.vms[b, WAITING, first]]:
            first = i
        f.value[b, WAITING, i] = (f.waiting[b] - first) / f.waiting[b]
    for vm in range(a.n_items[b]):
        pm = a.bin_of[b, vm]
        f.lets_in[b, vm] = 0.0
        if f.is_place[b, pm] or not s.active[b, pm]:
            continue
        _set_room(s, f, b, pm)
        _change_room(s, f, b, a.shape_of[b, vm], a.variant_of[b, vm], 1)
        f.lets_in[b, vm] = _best_fit(s, f, b, WAITING, pm)
        size = min(_largest(s, f, b, vm), 1.0)
        if s.movable[b, vm] and f.ways[b, vm] == 0 and f.lets_in[b, vm] > 0.0:
            _insert(f, b, BLOCKERS, vm, f.lets_in[b, vm] - 0.5 * size / f.waiting[b])
    for i in range(f.n[b, BLOCKERS]):
        f.value[b, BLOCKERS, i] = f.lets_in[b, f.vms[b, BLOCKERS, i]]


@kernel
def _look_around(s, f, b, vm):
    """Count the placements that the VM may migrate to, and find the tightest of them."""
    a, shape = s.alloc, s.alloc.shape_of[b, vm]
    f.ways[b, vm], f.spare[b, vm] = 0, 1.0
    if s.n_room[b, shape] == 0 and a.n_variants[b, shape] == 1:  # no machine has room, as usual in a full cluster
        return
    for pm in range(a.n_bins[b]):
        for variant in range(a.n_variants[b, shape]):
            if f.ways[b, vm] < WAYS and legal(s, b, vm, pm, variant):
                f.ways[b, vm] += 1
                total, n = 0.0, 0
                for r in range(f.unit.shape[1]):
                    if f.unit[b, r] > 0.0:
                        free = a.capacity[b, r, pm] - a.used[b, r, pm] - a.demand[b, shape, variant, r]
                        total += f.unit[b, r] * max(free, 0)
                        n += 1
                f.spare[b, vm] = min(f.spare[b, vm], total / max(n, 1))


@kernel
def _insert(f, b, kind, vm, key):
    """Insert a VM into a list in descending order of the key. The last one gives way if the list is full."""
    at = f.n[b, kind]
    if at == MOST:
        at -= 1
        if f.value[b, kind, at] >= key:
            return
    else:
        f.n[b, kind] += 1
    while at > 0 and f.value[b, kind, at - 1] < key:
        f.vms[b, kind, at], f.value[b, kind, at] = f.vms[b, kind, at - 1], f.value[b, kind, at - 1]
        at -= 1
    f.vms[b, kind, at], f.value[b, kind, at] = vm, key


@kernel
def _largest(s, f, b, vm):
    """Return the largest amount of any resource that the VM takes."""
    found = 0.0
    for r in range(f.unit.shape[1]):
        found = max(found, f.unit[b, r] * s.alloc.demand[b, s.alloc.shape_of[b, vm], 0, r])
    return found


@inlined
def _set_room(s, f, b, pm):
    """Begin with what the machine has free now."""
    for r in range(f.room.shape[1]):
        f.room[b, r] = s.alloc.capacity[b, r, pm] - s.alloc.used[b, r, pm]


@inlined
def _change_room(s, f, b, shape, variant, sign):
    """Let a VM of the shape leave (sign 1) or enter (sign -1)."""
    for r in range(f.room.shape[1]):
        f.room[b, r] += sign * s.alloc.demand[b, shape, variant, r]


@kernel
def _best_fit(s, f, b, kind, pm):
    """Return the highest value of a listed VM for which `room` is enough and that may run on the machine; 0: none."""
    a = s.alloc
    for i in range(f.n[b, kind]):
        vm = f.vms[b, kind, i]
        shape = a.shape_of[b, vm]
        if a.bin_of[b, vm] == pm:
            continue
        for variant in range(a.n_variants[b, shape]):
            fits = True
            for r in range(f.room.shape[1]):
                need = a.demand[b, shape, variant, r]
                fits = fits and (need == 0 or need <= f.room[b, r])
            if fits and permits(s.where, b, vm, a.bin_of[b, vm], pm):
                return f.value[b, kind, i]
    return 0.0


@kernel
def _lack(s, f, b):
    """Return what the most valuable waiting VM lacks in `room`, as a share of what it needs; 0 if nobody waits.

    Below 0, that much is left over.
    """
    found = 0.0
    if f.n[b, WAITING] > 0:
        found = -1.0
        shape = s.alloc.shape_of[b, f.vms[b, WAITING, 0]]
        for r in range(f.room.shape[1]):
            need = s.alloc.demand[b, shape, 0, r]
            if need > 0 and f.unit[b, r] > 0.0:
                found = max(found, (need - f.room[b, r]) / need)
    return min(found, 1.0)


@kernel
def _describe_machine(s, f, slots, row, b, pm):
    """Write the features of a machine, and those of its VMs that say what their leaving would be good for."""
    a = s.alloc
    _set_room(s, f, b, pm)
    row[1], row[2] = f.unit[b, 0] * f.room[b, 0], f.unit[b, 1] * f.room[b, 1]
    row[3], row[6] = _best_fit(s, f, b, WAITING, pm), _lack(s, f, b)
    seen = 0
    vm = a.first_held[b, pm]
    while vm != NO_ITEM:
        shape, variant = a.shape_of[b, vm], a.variant_of[b, vm]
        _change_room(s, f, b, shape, variant, 1)
        slots[vm, 5], slots[vm, 8] = f.lets_in[b, vm], _lack(s, f, b)
        if f.ways[b, vm] > 0:
            row[4] = max(row[4], slots[vm, 5])
            slots[vm, 6] = max(slots[vm, 6], slots[vm, 5])
            seen += 1
            other = a.next_held[b, vm]
            while other != NO_ITEM and seen <= MOST:
                if f.ways[b, other] > 0:
                    _change_room(s, f, b, a.shape_of[b, other], a.variant_of[b, other], 1)
                    both = _best_fit(s, f, b, WAITING, pm)
                    slots[vm, 6], slots[other, 6] = max(slots[vm, 6], both), max(slots[other, 6], both)
                    _change_room(s, f, b, a.shape_of[b, other], a.variant_of[b, other], -1)
                other = a.next_held[b, other]
            row[5] = max(row[5], slots[vm, 6])
        _change_room(s, f, b, shape, variant, -1)
        vm = a.next_held[b, vm]


@kernel
def _describe_vm(s, f, row, b, vm):
    """Write the other features of a VM."""
    a = s.alloc
    shape, pm = a.shape_of[b, vm], a.bin_of[b, vm]
    if f.is_place[b, pm]:
        row[0] = 1.0
        for i in range(f.n[b, WAITING]):
            if f.vms[b, WAITING, i] == vm:
                row[1] = f.value[b, WAITING, i]
    else:
        _set_room(s, f, b, pm)
        _change_room(s, f, b, shape, a.variant_of[b, vm], 1)
        row[7] = _best_fit(s, f, b, BLOCKERS, pm)
    row[2], row[3] = f.unit[b, 0] * a.demand[b, shape, 0, 0], f.unit[b, 1] * a.demand[b, shape, 0, 1]
    row[4] = _largest(s, f, b, vm)
    row[9], row[10] = f.ways[b, vm] / WAYS, f.spare[b, vm]
    row[11] = s.home_bin[b, vm] != pm or s.home_variant[b, vm] != a.variant_of[b, vm]


@kernel
def placement_features(s, f, slots, out, lo, hi):
    """Write the features of each legal placement of the chosen slot [B, N * V, P]; zero if illegal."""
    a = s.alloc
    n_variants = a.demand.shape[2]
    for b in range(lo, hi):
        vm = slots[b]
        if vm < 0 or vm >= a.n_items[b]:
            continue
        renew(s, f, b)
        shape = a.shape_of[b, vm]
        for pm in range(a.n_bins[b]):
            for variant in range(a.n_variants[b, shape]):
                if legal(s, b, vm, pm, variant):
                    _describe_placement(s, f, out[b, pm * n_variants + variant], b, vm, pm, variant)


@kernel
def _describe_placement(s, f, row, b, vm, pm, variant):
    """Write the features of a legal placement."""
    a = s.alloc
    shape = a.shape_of[b, vm]
    _set_room(s, f, b, pm)
    row[3] = _best_fit(s, f, b, WAITING, pm)
    row[8], row[9] = a.bin_of[b, vm] == pm, a.n_held[b, pm] == 0
    if a.bin_of[b, vm] == pm:
        _change_room(s, f, b, shape, a.variant_of[b, vm], 1)
    _change_room(s, f, b, shape, variant, -1)
    row[0], row[1], row[2] = f.unit[b, 0] * f.room[b, 0], f.unit[b, 1] * f.room[b, 1], 1.0
    for r in range(f.room.shape[1]):
        if f.unit[b, r] > 0.0:
            row[2] = min(row[2], f.unit[b, r] * f.room[b, r])
    row[4], row[6] = _best_fit(s, f, b, WAITING, pm), _best_fit(s, f, b, BLOCKERS, pm)
    row[5], row[7] = row[4], _lack(s, f, b)
    other = a.first_held[b, pm]
    while other != NO_ITEM:
        if other != vm and s.movable[b, other]:
            _change_room(s, f, b, a.shape_of[b, other], a.variant_of[b, other], 1)
            row[5] = max(row[5], _best_fit(s, f, b, WAITING, pm))
            _change_room(s, f, b, a.shape_of[b, other], a.variant_of[b, other], -1)
        other = a.next_held[b, other]
