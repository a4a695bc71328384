"""Observations of a cluster: features of VMs (slots), machines (bins), the whole cluster, and placements.

All features are measured in chunks of the objective's first term (x = its demand on one cell) or as shares
of a capacity, so that trained weights transfer to other chunk sizes, machines and cluster sizes.
`left over` of a cell is its free amount modulo x, which no chunk can use.

`Features` caches the rows of VMs and machines. An observation recomputes only the rows of machines that have changed
since the last one. Code that never observes, such as a search that replays its plan, pays nothing.
"""

from copy import deepcopy
from typing import NamedTuple

import numpy as np

from allocenv.core import FloatArray, IntArray, Observation, Sizes
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.model import Dimensions, State, has_legal_move, legal, worth
from allocenv.problems.vm.objective import ON_HOST, Rules

SLOT_FEATURES = (
    "size of its part on one cell, in chunks (up to 4), / 4",
    "size modulo a chunk",
    "takes two or more cells",
    "left over of its cell",
    "left over of its second cell, or the largest of the other cells",
    "chunks won at its machine when it leaves, / 2",
    "left over of its cell once it has left",
    "fewest further VMs to leave its cell until the next chunk is whole, / 8 (1: never)",
    "free share of its cell",
    "share of its cell's second resource that it takes",
    "has migrated in this episode",
    "price of migrating it, in chunks",
    "is the stop slot",
)
BIN_FEATURES = (
    "smallest left over of its cells",
    "largest left over",
    "mean left over",
    "free share",
    "whole chunks as a share of those in its capacity",
    "VMs / 16",
    "fewest VMs to leave one of its cells until a chunk more is whole, / 8 (1: never)",
    "free share of the second resource",
    "active",
    "emptied",
)
N_BUCKETS = 8
CONTEXT = (
    "steps left / 50 (up to 2), / 2",
    "steps left per machine (up to 2), / 2",
    "objective",
    "objective at the start less objective",
    "a chunk as a share of a cell's mean capacity (up to 4), / 4",
    "free share",
    "log2 of the number of machines / 10",
    "distance to the goal (0: none)",
    *(f"share of cells with left over in [{i}/{N_BUCKETS}, {i + 1}/{N_BUCKETS})" for i in range(N_BUCKETS)),
)
PLACEMENT_FEATURES = (
    "chunks won at the target, / 2",
    "chunks won in all, / 2",
    "left over of the target cell before",
    "left over of the target cell after",
    "nothing is left over after",
    "on its own machine",
    "free share of the target cell after",
    "largest left over of the machine's other cells",
    "fewest VMs to leave the target cell until a chunk more is whole, / 8 (1: never)",
    "the machine is empty",
    "free share of the target cell's second resource after",
)
NEVER = 8  # "fewest VMs to leave": this many or more


class Scale(NamedTuple):
    """Units of the features: the resource of the objective's first term, and a second resource that may bind.

    On cell k they are the rows `row + k * stride` and `second_row + k * second_stride` of the capacity.
    """

    chunk: int  # demand of a chunk on a cell
    cells: int  # cells per machine; 1 for a host-level resource
    row: int
    stride: int
    second_row: int
    second_stride: int


def scale_of(rules: Rules, n_resources: int) -> Scale:
    """Return the scale of an objective. The second resource is the next one of the same cell, or a host-level one."""
    row, stride = int(rules.term_resource[0]), rules.n_cell_resources
    on_host = rules.term_nodes[0] == ON_HOST
    second, second_stride = row, stride
    if not on_host and stride > 1:
        second = (row + 1) % stride
    elif n_resources > rules.n_cells * stride:
        second, second_stride = rules.n_cells * stride, 0
    return Scale(int(rules.term_chunk[0]), 1 if on_host else rules.n_cells, row, stride, second, second_stride)


class Features(NamedTuple):
    """Cached feature rows, and the intermediate values they are computed from."""

    slots: FloatArray  # [B, S, F]
    bins: FloatArray  # [B, N, G]
    leavers: IntArray  # [B, K, N]  fewest VMs that must leave the cell to complete a chunk, up to NEVER
    bucket: IntArray  # [B, K, N]  histogram bucket of the cell's remainder; -1: not counted


class Observer:
    """Observations of the clusters of a problem."""

    features = SLOT_FEATURES, BIN_FEATURES, CONTEXT, PLACEMENT_FEATURES

    def __init__(self, rules: Rules, shape: Dimensions) -> None:
        self.rules, self.shape, self.scale = rules, shape, scale_of(rules, shape.resources)

    def empty(self, n: int) -> Features:
        """Allocate the features of `n` clusters. The last slot is the stop slot."""
        vms, pms, cells = self.shape.vms, self.shape.pms, max(self.rules.n_cells, 1)
        slots = np.zeros((n, vms + 1, len(SLOT_FEATURES)), np.float32)
        slots[:, vms, len(SLOT_FEATURES) - 1] = 1.0
        return Features(
            slots=slots,
            bins=np.zeros((n, pms, len(BIN_FEATURES)), np.float32),
            leavers=np.zeros((n, cells, pms), np.int32),
            bucket=np.full((n, cells, pms), -1, np.int32),
        )

    def fill(self, kept: Features, b: int, cluster: Cluster | None = None) -> None:
        """Begin an episode in row b."""
        kept.slots[b, :-1] = 0.0
        kept.bins[b] = 0.0

    def observe(self, state: State, kept: Features, out: Observation, lo: int, hi: int) -> None:
        """Write the observation of rows lo..hi into arrays of zeros."""
        observe(self.rules, self.scale, state, kept, out, lo, hi)
        out.slots[lo:hi] = kept.slots[lo:hi]
        out.bins[lo:hi] = kept.bins[lo:hi]

    def placement_features(
        self, state: State, kept: Features, slots: IntArray, out: FloatArray, lo: int, hi: int
    ) -> None:
        """Write the features of each legal placement of the chosen slot [B, N * V, P]."""
        placement_features(self.rules, self.scale, state, kept, slots, out, lo, hi)

    def check(self, state: State, kept: Features, b: int) -> None:
        """Raise ValueError if a feature kept of row b differs from its recomputed value."""
        sizes = Sizes(self.shape.vms + 1, self.shape.pms, self.shape.variants, *map(len, self.features))
        self.observe(state, kept, Observation.zeros(b + 1, sizes), b, b + 1)
        state, fresh = deepcopy((state, kept))
        self.fill(fresh, b)
        state.changed[b] = True
        self.observe(state, fresh, Observation.zeros(b + 1, sizes), b, b + 1)
        for name, old, new in zip(Features._fields, kept, fresh, strict=True):
            if not np.array_equal(old[b], new[b]):
                raise ValueError(f"Row {b}: the kept feature rows `{name}` differ from a rebuild.")


@kernel
def observe(rules, scale, s, f, out, lo, hi):
    """Write masks, slot bins and context of rows lo..hi, and update the cached rows, which the caller copies."""
    stop = s.movable.shape[1]
    for b in range(lo, hi):
        renew(rules, scale, s, f, b)
        for vm in range(s.alloc.n_items[b]):
            out.slot_mask[b, vm] = has_legal_move(s, b, vm)
            out.slot_bin[b, vm] = s.alloc.bin_of[b, vm]
        out.slot_mask[b, stop] = True
        describe_cluster(scale, s.alloc, f.bucket, out.context, b)
        context = out.context[b]
        context[0] = min(s.steps_left[b] / 50.0, 2.0) / 2.0
        context[1] = min(s.steps_left[b] / max(s.alloc.n_bins[b], 1), 2.0) / 2.0
        context[2] = s.now[b]
        context[3] = s.start_objective[b] - s.now[b]
        context[7] = max(s.now[b] - rules.goal, 0.0) if np.isfinite(rules.goal) else 0.0


@inlined
def describe_cluster(scale, a, bucket, context, b):
    """Write the context features that depend on the free resources."""
    capacity = free = cells = 0
    for i in range(N_BUCKETS):
        context[b, 8 + i] = 0.0
    for k in range(scale.cells):
        r = scale.row + k * scale.stride
        for pm in range(a.n_bins[b]):
            i = bucket[b, k, pm]
            if i >= 0:
                capacity += a.capacity[b, r, pm]
                free += a.capacity[b, r, pm] - a.used[b, r, pm]
                cells += 1
                context[b, 8 + i] += 1.0
    context[b, 4] = min(scale.chunk * max(cells, 1) / max(capacity, 1), 4.0) / 4.0
    context[b, 5] = free / max(capacity, 1)
    context[b, 6] = np.log2(max(a.n_bins[b], 1)) / 10.0
    for i in range(N_BUCKETS):
        context[b, 8 + i] /= max(cells, 1)


@kernel
def renew(rules, scale, s, f, b):
    """Recompute the rows of the machines that have changed, and of the VMs on them."""
    a = s.alloc
    for pm in range(a.n_bins[b]):
        if not s.changed[b, pm]:
            continue
        s.changed[b, pm] = False
        for k in range(scale.cells):
            f.leavers[b, k, pm] = fewest_leavers(scale, a, s.movable, b, k, pm, NO_ITEM)
        describe_machine(scale, a, s.active, f.leavers, f.bucket, f.bins, b, pm)
        here = worth(rules, s, b, pm, 0, -1, -1)
        vm = a.first_held[b, pm]
        while vm != NO_ITEM:
            shape, variant = a.shape_of[b, vm], a.variant_of[b, vm]
            row = f.slots[b, vm]
            describe_vm(scale, a, s.movable, row, b, vm, pm, shape, variant)
            won = 0.0
            if s.active[b, pm]:
                won = (worth(rules, s, b, pm, shape, variant, -1) - here) / s.unit[b]
            row[5] = min(max(won, -2.0), 2.0) / 2.0
            row[10] = s.home_bin[b, vm] != pm or s.home_variant[b, vm] != variant
            row[11] = min(rules.move_price * s.cost[b, vm], 2.0) / 2.0
            vm = a.next_held[b, vm]


@kernel
def fewest_leavers(scale, a, movable, b, k, pm, but):
    """Return the fewest movable VMs that must leave cell k to complete one more chunk.

    `but` is a VM that is treated as having left already. VMs leave largest first, by size modulo a chunk. Returns NEVER
    if that many or more are needed.
    """
    x = scale.chunk
    r = scale.row + k * scale.stride
    have = max(a.capacity[b, r, pm] - a.used[b, r, pm], 0) % x
    if but != NO_ITEM:
        have += a.demand[b, a.shape_of[b, but], a.variant_of[b, but], r] % x
        if have >= x:
            have -= x
    last_size, last_vm = x, NO_ITEM  # the VM that left last
    for n in range(1, NEVER):
        size, leaver = 0, NO_ITEM
        vm = a.first_held[b, pm]
        while vm != NO_ITEM:
            if vm != but and movable[b, vm]:
                its = a.demand[b, a.shape_of[b, vm], a.variant_of[b, vm], r] % x
                after_last = its < last_size or (its == last_size and vm > last_vm)
                if after_last and (its > size or (its == size and vm < leaver)):
                    size, leaver = its, vm
            vm = a.next_held[b, vm]
        if leaver == NO_ITEM:
            return NEVER
        have += size
        if have >= x:
            return n
        last_size, last_vm = size, leaver
    return NEVER


@kernel
def describe_machine(scale, a, active, leavers, bucket, bins, b, pm):
    """Write the features of a machine."""
    x = scale.chunk
    low, high, total, n = x, 0, 0, 0
    capacity = free = whole = room = 0
    second = second_free = 0
    best = NEVER
    for k in range(scale.cells):
        r = scale.row + k * scale.stride
        offer = a.capacity[b, r, pm]
        bucket[b, k, pm] = -1
        if offer == 0:
            continue
        spare = offer - a.used[b, r, pm]
        rest = max(spare, 0) % x
        if active[b, pm]:
            bucket[b, k, pm] = rest * N_BUCKETS // x
        n += 1
        low, high, total = min(low, rest), max(high, rest), total + rest
        capacity += offer
        free += spare
        whole += spare // x
        room += offer // x
        r = scale.second_row + k * scale.second_stride
        second += a.capacity[b, r, pm]
        second_free += a.capacity[b, r, pm] - a.used[b, r, pm]
        best = min(best, leavers[b, k, pm])
    row = bins[b, pm]
    row[0] = low / x if n > 0 else 0.0
    row[1] = high / x
    row[2] = total / (x * max(n, 1))
    row[3] = free / max(capacity, 1)
    row[4] = whole / max(room, 1)
    row[5] = min(a.n_held[b, pm] / 16.0, 2.0)
    row[6] = best / NEVER
    row[7] = second_free / max(second, 1)
    row[8] = active[b, pm]
    row[9] = a.n_held[b, pm] == 0


@inlined
def describe_vm(scale, a, movable, row, b, vm, pm, shape, variant):
    """Write the features of a VM that depend on its current cells."""
    x = scale.chunk
    first = -1  # first cell that the VM takes
    beside = -1  # remainder of its second cell, or the largest remainder of the other cells
    two = False
    for k in range(scale.cells):
        r = scale.row + k * scale.stride
        rest = max(a.capacity[b, r, pm] - a.used[b, r, pm], 0) % x
        if a.demand[b, shape, variant, r] > 0:
            if first < 0:
                first = k
            elif not two:
                two, beside = True, rest
        elif not two and a.capacity[b, r, pm] > 0:
            beside = max(beside, rest)
    for i in range(10):
        row[i] = 0.0
    if first < 0:  # takes nothing of the first term's resource
        row[7] = 1.0
        return
    r = scale.row + first * scale.stride
    size = a.demand[b, shape, variant, r]
    spare = a.capacity[b, r, pm] - a.used[b, r, pm]
    rest = max(spare, 0) % x
    row[0] = min(size / x, 4.0) / 4.0
    row[1] = (size % x) / x
    row[2] = two
    row[3] = rest / x
    row[4] = beside / x if beside >= 0 else 0.0
    row[6] = ((rest + size) % x) / x
    row[7] = fewest_leavers(scale, a, movable, b, first, pm, vm) / NEVER
    row[8] = spare / a.capacity[b, r, pm]
    r = scale.second_row + first * scale.second_stride
    row[9] = a.demand[b, shape, variant, r] / max(a.capacity[b, r, pm], 1)


@kernel
def placement_features(rules, scale, s, f, slots, out, lo, hi):
    """Write the features of each legal placement of the chosen slot [B, N * V, P]; zero if illegal."""
    a = s.alloc
    n_variants = a.demand.shape[2]
    for b in range(lo, hi):
        vm = slots[b]
        if vm < 0 or vm >= a.n_items[b]:
            continue
        renew(rules, scale, s, f, b)
        shape, now, source = a.shape_of[b, vm], a.variant_of[b, vm], a.bin_of[b, vm]
        here = worth(rules, s, b, source, shape, -1, -1)
        leaving = worth(rules, s, b, source, shape, now, -1) - here
        for pm in range(a.n_bins[b]):
            for v in range(a.n_variants[b, shape]):
                if not legal(s, b, vm, pm, v):
                    continue
                own = pm == source
                won = worth(rules, s, b, pm, shape, now if own else -1, v)
                if own:
                    won -= here
                else:
                    won = leaving + won - worth(rules, s, b, pm, shape, -1, -1)
                row = out[b, pm * n_variants + v]
                row[0] = min(max((won - leaving) / s.unit[b], -2.0), 2.0) / 2.0
                row[1] = min(max(won / s.unit[b], -2.0), 2.0) / 2.0
                describe_placement(scale, a, f.leavers, b, shape, now, pm, v, own, row)


@kernel
def describe_placement(scale, a, leavers, b, shape, now, pm, variant, own, row):
    """Write the placement features that depend on the machine's cells. `own`: the VM is on it, as variant `now`."""
    x = scale.chunk
    row[5] = own
    row[9] = a.n_held[b, pm] == 0
    target = -1
    other = 0
    for k in range(scale.cells):
        r = scale.row + k * scale.stride
        if a.demand[b, shape, variant, r] > 0:
            if target < 0:
                target = k
        elif a.capacity[b, r, pm] > 0:
            other = max(other, max(a.capacity[b, r, pm] - a.used[b, r, pm], 0) % x)
    row[7] = other / x
    if target < 0:
        return
    r = scale.row + target * scale.stride
    size = a.demand[b, shape, variant, r]
    free = a.capacity[b, r, pm] - a.used[b, r, pm] + (a.demand[b, shape, now, r] if own else 0)
    row[2] = (free % x) / x
    row[3] = ((free - size) % x) / x
    row[4] = (free - size) % x == 0
    row[6] = (free - size) / a.capacity[b, r, pm]
    row[8] = leavers[b, target, pm] / NEVER
    r = scale.second_row + target * scale.second_stride
    taken = a.demand[b, shape, variant, r] - (a.demand[b, shape, now, r] if own else 0)
    row[10] = (a.capacity[b, r, pm] - a.used[b, r, pm] - taken) / max(a.capacity[b, r, pm], 1)
