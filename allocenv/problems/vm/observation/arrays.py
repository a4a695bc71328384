"""What an agent observes: features of VMs (slots), machines (bins), the whole cluster (context) and placements.

The features are the same for every objective. They are of two sorts:

- *Gains* say what moves would earn, now or soon: the price, bundle, offer and room made of `look_ahead.py`. A gain is
  shown as its signed square root, which keeps the small gain per move of a long bundle visible.
- *Amounts* describe the main resource, such as cores or GPUs, in chunks or as shares of a capacity. So trained weights
  carry over to other chunk sizes, machines and cluster sizes. The *remainder* of a cell is its free amount modulo a
  chunk, which no chunk can use. Of the other resources, only the scarcest is shown.

The *plain* observation has only the amounts, as in VMR2L, and does not compute the look-ahead at all.

These are the columns of view 1. `general.py` appends those of later views, and is the place **to add a feature**.

The amounts of VMs and machines are cached, and recomputed only for machines that have changed since the last
observation. So they may depend only on the VM's own machine. The other features of VMs are written in every step.
They should change rarely, because networks encode a machine again whenever one of them does. Code that never observes,
such as a search that replays its plan, pays almost nothing.
"""

from copy import deepcopy
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import BoolArray, FeatureNames, FloatArray, IntArray, Observation, Sizes
from allocenv.core.arrays import allocate_arrays, named_arrays
from allocenv.core.observation import FeatureTable
from allocenv.core.resource_state import NO_ITEM, ResourceState
from allocenv.jit import by_address, kernel, separate
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.model import NO_VARIANT, Dimensions, State, is_legal
from allocenv.problems.vm.observation.look_ahead import (
    MAX_BUNDLE_SIZE,
    TOLERANCE,
    Outlook,
    allocate_outlook,
    has_migrated,
    reset_outlook,
    shares_cell,
    update_outlook,
    value_after,
)
from allocenv.problems.vm.observation.shortlist import write_plain_shortlist, write_shortlist
from allocenv.problems.vm.reward.objective import ON_HOST, CompiledObjective

MAX_GAIN = 2.0  # in units of reward; larger gains and losses are clipped, and an impossible move counts as this loss
SCARCE_CHUNKS_PER_STEP = 1.25
N_BUCKETS = 8  # in the remainder histogram
NO_CELL = -1
NO_REMAINDER = -1

# Written by `_describe_vm` and `_describe_changed`
SLOT_FEATURES = FeatureTable()
VM_SIZE = SLOT_FEATURES.add("its demand on one cell, in chunks (up to 4), / 4")
VM_SIZE_MODULO_CHUNK = SLOT_FEATURES.add("that demand modulo a chunk")
VM_SHARE = SLOT_FEATURES.add("that demand as a share of its cell")
VM_OTHER_SHARE = SLOT_FEATURES.add("the largest share that it takes of another resource")
VM_SPANS_CELLS = SLOT_FEATURES.add("it takes two or more cells")
VM_REMAINDER = SLOT_FEATURES.add("the remainder of its cell")
VM_OTHER_REMAINDER = SLOT_FEATURES.add("the remainder of its second cell, or the largest of the other cells")
VM_REMAINDER_AFTER = SLOT_FEATURES.add("the remainder of its cell once it has left")
VM_CELL_FREE = SLOT_FEATURES.add("the free share of its cell")
VM_HAS_MIGRATED = SLOT_FEATURES.add("it has migrated in this episode")
VM_MOVE_COST = SLOT_FEATURES.add("the reward lost by migrating it")
IS_STOP_SLOT = SLOT_FEATURES.add("this is the stop slot")
N_PLAIN_SLOT_FEATURES = len(SLOT_FEATURES)  # the plain observation ends here

# Written by `_describe_gains`
VM_LEAVE_GAIN = SLOT_FEATURES.add("the gain on its machine if it leaves")
VM_PRICE = SLOT_FEATURES.add("its price: the gain of its arrival on the best other machine")
VM_MOVE_GAIN = SLOT_FEATURES.add("the gain of its best move, which may be to other cells of its machine")
VM_BUNDLE_GAIN = SLOT_FEATURES.add("the gain per move of its best bundle: it leaves, and then others of its machine")
VM_BUNDLE_SIZE = SLOT_FEATURES.add(f"the number of VMs in that bundle / {MAX_BUNDLE_SIZE}")
VM_OFFER = SLOT_FEATURES.add("its offer: the gain per move of its best bundle if arrivals cost nothing")
VM_ROOM_GAIN = SLOT_FEATURES.add("the gain if it moves and another VM then takes its place (0: none)")
VM_BLOCKER_GAIN = SLOT_FEATURES.add("the same if that VM only makes room for a third one")

# Written by `_describe_fits`. It ignores other resources and constraints, and is 0 for VMs of whole chunks.
VM_FILLS_REMAINDER = SLOT_FEATURES.add("another cell's remainder is exactly its demand modulo a chunk")

# Written by `_describe_scarcity`. If the remainders run out before the steps do, a large VM wastes the room on targets.
VM_SCARCE_SIZE = SLOT_FEATURES.add(
    f"its demand modulo a chunk if all remainders make under {SCARCE_CHUNKS_PER_STEP} chunks per step left, else 0"
)

# Written by `_describe_machine`
BIN_FEATURES = FeatureTable()
PM_MIN_REMAINDER = BIN_FEATURES.add("the smallest remainder of its cells")
PM_MAX_REMAINDER = BIN_FEATURES.add("the largest remainder")
PM_MEAN_REMAINDER = BIN_FEATURES.add("the mean remainder")
PM_FREE = BIN_FEATURES.add("its free share")
PM_FREE_CHUNKS = BIN_FEATURES.add("its free chunks, as a share of those in its capacity")
PM_OTHER_FREE = BIN_FEATURES.add("the smallest free share of another resource")
PM_N_VMS = BIN_FEATURES.add("its number of VMs / 16 (up to 2)")
PM_IS_ACTIVE = BIN_FEATURES.add("it is active")
PM_IS_EMPTY = BIN_FEATURES.add("it is empty")

# Written by `_describe_cluster`
CONTEXT_FEATURES = FeatureTable()
STEPS_LEFT = CONTEXT_FEATURES.add("steps left / 50 (up to 2), / 2")
STEPS_LEFT_PER_PM = CONTEXT_FEATURES.add("steps left per machine (up to 2), / 2")
OBJECTIVE = CONTEXT_FEATURES.add("the objective (from -1 to 1)")
IMPROVEMENT = CONTEXT_FEATURES.add("its decrease since the start (from -1 to 1)")
CHUNK_FRACTION = CONTEXT_FEATURES.add("a chunk as a share of a cell's mean capacity (up to 4), / 4")
CLUSTER_FREE = CONTEXT_FEATURES.add("the free share of the cluster")
CLUSTER_SIZE = CONTEXT_FEATURES.add("log2 of the number of machines, / 10")
GAP_TO_GOAL = CONTEXT_FEATURES.add("the objective minus the goal (0: no goal)")
HISTOGRAM = CONTEXT_FEATURES.add(
    *(f"the share of cells with a remainder in [{i}/{N_BUCKETS}, {i + 1}/{N_BUCKETS})" for i in range(N_BUCKETS))
)

# Written by `_describe_placements` and `describe_target`
PLACEMENT_FEATURES = FeatureTable()
TARGET_GAIN = PLACEMENT_FEATURES.add("the gain of the arrival")
TOTAL_GAIN = PLACEMENT_FEATURES.add("the gain of the whole move")
TARGET_IS_SOURCE = PLACEMENT_FEATURES.add("the VM stays on its machine")
TARGET_IS_EMPTY = PLACEMENT_FEATURES.add("the machine is empty")

# Written by `_describe_rivals`
TARGET_BUNDLE_GAIN = PLACEMENT_FEATURES.add("the best gain per move of a bundle that starts on the target cell")
TARGET_OFFER = PLACEMENT_FEATURES.add("the best offer of a VM on the target cell")
TARGET_RIVAL_GAIN = PLACEMENT_FEATURES.add("the best gain of a VM of another kind that arrives on the machine instead")

# Written by `describe_target`
TARGET_REMAINDER = PLACEMENT_FEATURES.add("the remainder of the target cell before the move")
TARGET_REMAINDER_AFTER = PLACEMENT_FEATURES.add("its remainder after the move")
TARGET_FITS_EXACTLY = PLACEMENT_FEATURES.add("that remainder is zero")
TARGET_FREE_AFTER = PLACEMENT_FEATURES.add("the free share of the target cell after the move")
TARGET_OTHER_REMAINDER = PLACEMENT_FEATURES.add("the largest remainder of the machine's other cells")
TARGET_PM_FREE_AFTER = PLACEMENT_FEATURES.add("the free share of the machine after the move")
TARGET_OTHER_FREE_AFTER = PLACEMENT_FEATURES.add("the smallest free share of another resource that the VM takes")

FEATURE_NAMES = FeatureNames(
    slots=SLOT_FEATURES.descriptions,
    bins=BIN_FEATURES.descriptions,
    context=CONTEXT_FEATURES.descriptions,
    placements=PLACEMENT_FEATURES.descriptions,
)

PLAIN_PLACEMENT_COLUMNS = [TARGET_IS_SOURCE, TARGET_IS_EMPTY, *range(TARGET_REMAINDER, len(PLACEMENT_FEATURES))]
PLAIN_FEATURE_NAMES = FEATURE_NAMES._replace(
    slots=FEATURE_NAMES.slots[:N_PLAIN_SLOT_FEATURES],
    placements=tuple(FEATURE_NAMES.placements[column] for column in PLAIN_PLACEMENT_COLUMNS),
)

#: The values of the problem's parameter `observation`, with their features.
FULL = "full"
PLAIN = "plain"
FEATURES_BY_OBSERVATION = {FULL: FEATURE_NAMES, PLAIN: PLAIN_FEATURE_NAMES}


class ChunkUnit(NamedTuple):
    """The resource whose chunks are the unit of the observed amounts.

    On cell k, it is the row `resource + k * stride` of the capacity.
    """

    chunk: int  # what a chunk takes from one cell
    n_cells: int  # per machine; 1 for a host-level resource
    resource: int
    stride: int


@by_address
class FeatureCache(NamedTuple):
    """The features of VMs and machines, and the values from which they are computed."""

    slots: Annotated[FloatArray, "B M+1 F"]
    bins: Annotated[FloatArray, "B N G"]
    remainder: Annotated[IntArray, "B K N"]  # or NO_REMAINDER if the cell does not count
    # The cells whose remainder a VM of the shape fills exactly, modulo a chunk
    n_exact_fits: Annotated[IntArray, "B S"]
    outlook: Outlook

    @property
    def is_plain(self) -> bool:
        """Whether it serves the plain observation, which leaves `n_exact_fits` and `outlook` untouched."""
        return bool(self.slots.shape[2] == N_PLAIN_SLOT_FEATURES)


def chunk_unit_of(weights: CompiledObjective) -> ChunkUnit:
    """Return the chunk of the objective's first term."""
    return ChunkUnit(
        chunk=int(weights.term_chunk[0]),
        n_cells=1 if weights.term_nodes[0] == ON_HOST else weights.n_cells,
        resource=int(weights.term_resource[0]),
        stride=max(weights.n_cell_resources, 1),
    )


def sizes_of(dims: Dimensions, names: FeatureNames) -> Sizes:
    """Return the sizes of an observation. There is one slot per VM, followed by the stop slot."""
    return Sizes(
        slots=dims.vms + 1,
        bins=dims.pms,
        variants=dims.variants,
        slot_features=len(names.slots),
        bin_features=len(names.bins),
        context=len(names.context),
        placement_features=len(names.placements),
    )


def allocate_cache(n_rows: int, dims: Dimensions, chunk_unit: ChunkUnit, names: FeatureNames) -> FeatureCache:
    """Return a cache with room for `n_rows` episodes."""
    sizes = {"B": n_rows, "M": dims.vms, "N": dims.pms, "K": chunk_unit.n_cells, "S": dims.shapes}
    cache = allocate_arrays(FeatureCache, **sizes, F=len(names.slots), G=len(BIN_FEATURES))

    cache.slots[:, -1, IS_STOP_SLOT] = 1.0
    cache.remainder[:] = NO_REMAINDER
    return cache._replace(outlook=allocate_outlook(n_rows, dims))


def reset_cache(cache: FeatureCache, row: int, cluster: Cluster) -> None:
    """Prepare one row of the cache for an episode on the cluster."""
    cache.slots[row, :-1] = 0.0  # the stop slot never changes
    cache.bins[row] = 0.0
    cache.remainder[row] = NO_REMAINDER
    if not cache.is_plain:
        reset_outlook(cache.outlook, row, cluster)


def observe(
    weights: CompiledObjective,
    chunk_unit: ChunkUnit,
    state: State,
    cache: FeatureCache,
    out: Observation,
    lo: int,
    hi: int,
) -> None:
    """Write the observation of the rows `lo` to `hi - 1` into `out`, which starts as `Observation.zeros`."""
    write = _observe_plain if cache.is_plain else _observe
    write(weights, chunk_unit, state, cache, out, lo, hi)
    out.slots[lo:hi, :, : cache.slots.shape[2]] = cache.slots[lo:hi]
    out.bins[lo:hi] = cache.bins[lo:hi]


def placement_features(
    weights: CompiledObjective,
    chunk_unit: ChunkUnit,
    state: State,
    cache: FeatureCache,
    slots: IntArray,
    out: FloatArray,
    lo: int,
    hi: int,
) -> None:
    """Write the features of each legal placement of the chosen slots [B] into `out`, [B, N * V, P]."""
    if cache.is_plain:
        all_columns = np.zeros((hi - lo, out.shape[1], len(PLACEMENT_FEATURES)), np.float32)
        _describe_plain_placements(chunk_unit, state, slots, all_columns, lo, hi)
        out[lo:hi] = all_columns[:, :, PLAIN_PLACEMENT_COLUMNS]
        return

    if state.changed[lo:hi].any():
        _refresh_cache(weights, chunk_unit, state, cache, lo, hi)
    _describe_placements(weights, chunk_unit, state, cache.outlook, slots, out, lo, hi)


def masks_and_contexts(
    weights: CompiledObjective, chunk_unit: ChunkUnit, state: State, cache: FeatureCache, n_rows: int
) -> tuple[BoolArray, FloatArray]:
    """Update the cache of the first rows. Return their shortlists, [n_rows, M + 1], and their contexts, [n_rows, C]."""
    obs = _refresh_cache(weights, chunk_unit, state, cache, 0, n_rows)
    return obs.slot_mask[:n_rows], obs.context[:n_rows]


def check(weights: CompiledObjective, chunk_unit: ChunkUnit, state: State, cache: FeatureCache, row: int) -> None:
    """Raise ValueError if the row's cached features differ from those computed from scratch."""
    _refresh_cache(weights, chunk_unit, state, cache, row, row + 1)

    state_copy, rebuilt = deepcopy((state, cache))
    state_copy.changed[row] = True
    _refresh_cache(weights, chunk_unit, state_copy, rebuilt, row, row + 1)

    for (name, actual), (_, expected) in zip(named_arrays(cache), named_arrays(rebuilt), strict=True):
        is_scratch = name in ("outlook.partners", "outlook.saved_used")
        if not is_scratch and not np.array_equal(actual[row], expected[row]):
            raise ValueError(f"Row {row}: the cached `{name}` differs from its recomputed value.")


def _refresh_cache(
    weights: CompiledObjective, chunk_unit: ChunkUnit, state: State, cache: FeatureCache, lo: int, hi: int
) -> Observation:
    """Observe without `slots` and `bins`, which the cache has. A kernel of its own would take seconds to compile."""
    n_rows, n_vms = state.movable.shape
    obs = Observation.zeros(n_rows, Sizes(n_vms + 1, 0, 0, 0, 0, len(CONTEXT_FEATURES)))
    write = _observe_plain if cache.is_plain else _observe
    write(weights, chunk_unit, state, cache, obs, lo, hi)
    return obs


@kernel
def _observe(
    weights: CompiledObjective,
    chunk_unit: ChunkUnit,
    state: State,
    cache: FeatureCache,
    out: Observation,
    lo: int,
    hi: int,
) -> None:
    """Update the cache, and write all of the observation except `slots` and `bins`."""
    for row in range(lo, hi):
        update_outlook(weights, state, cache.outlook, row)
        _describe_changed(chunk_unit, weights.move_price, state, cache.slots, cache.bins, cache.remainder, row)
        _describe_gains(cache.outlook, row, cache.slots[row, : state.alloc.n_items[row]])
        _describe_fits(
            chunk_unit, state.alloc, state.active, cache.remainder, cache.n_exact_fits[row], row, cache.slots[row]
        )
        _describe_scarcity(chunk_unit, cache.remainder[row], state.steps_left[row], cache.slots[row])
        _describe_cluster(chunk_unit, weights.goal, state, cache.remainder, row, out.context[row])
        _describe_holders(state.alloc, row, out.slot_bin[row])
        write_shortlist(weights, state, cache.outlook, row, out.slot_mask[row])


@kernel
def _observe_plain(
    weights: CompiledObjective,
    chunk_unit: ChunkUnit,
    state: State,
    cache: FeatureCache,
    out: Observation,
    lo: int,
    hi: int,
) -> None:
    """Do what `_observe` does for the plain observation. As a kernel of its own, it compiles no look-ahead."""
    for row in range(lo, hi):
        _describe_changed(chunk_unit, weights.move_price, state, cache.slots, cache.bins, cache.remainder, row)
        _describe_cluster(chunk_unit, weights.goal, state, cache.remainder, row, out.context[row])
        _describe_holders(state.alloc, row, out.slot_bin[row])
        write_plain_shortlist(state, row, out.slot_mask[row])


@separate
def _describe_changed(
    chunk_unit: ChunkUnit,
    move_price: float,
    state: State,
    slots: FloatArray,
    bins: FloatArray,
    remainders: IntArray,
    row: int,
) -> None:
    """Write the amounts of the machines that have changed and of their VMs, and mark them as unchanged."""
    alloc = state.alloc

    for pm in range(alloc.n_bins[row]):
        if not state.changed[row, pm]:
            continue
        state.changed[row, pm] = False
        _describe_machine(chunk_unit, alloc, row, pm, state.active[row, pm], remainders[row, :, pm], bins[row, pm])

        vm = alloc.first_held[row, pm]
        while vm != NO_ITEM:
            _describe_vm(chunk_unit, alloc, row, vm, slots[row, vm])
            slots[row, vm, VM_HAS_MIGRATED] = has_migrated(state, row, vm)
            slots[row, vm, VM_MOVE_COST] = _scale_gain(move_price * state.cost[row, vm])
            vm = alloc.next_held[row, vm]


@kernel
def _describe_holders(alloc: ResourceState, row: int, slot_bin: IntArray) -> None:
    for vm in range(alloc.n_items[row]):
        slot_bin[vm] = alloc.bin_of[row, vm]


# VMs


@kernel
def _describe_vm(chunk_unit: ChunkUnit, alloc: ResourceState, row: int, vm: int, features: FloatArray) -> None:
    """Write the amounts of a VM, [F]. "Its cell" is the first of those that it occupies."""
    chunk = chunk_unit.chunk
    pm = alloc.bin_of[row, vm]
    demand = alloc.demand[row, alloc.shape_of[row, vm], alloc.variant_of[row, vm]]

    for column in range(features.size):
        features[column] = 0.0
    for resource in range(demand.size):
        if not _is_main(chunk_unit, resource):
            share = demand[resource] / max(alloc.capacity[row, resource, pm], 1)
            features[VM_OTHER_SHARE] = max(features[VM_OTHER_SHARE], share)

    first_cell = NO_CELL
    spans_cells = False
    other_remainder = 0
    for cell in range(chunk_unit.n_cells):
        resource = chunk_unit.resource + cell * chunk_unit.stride
        remainder = max(_free(alloc, row, resource, pm), 0) % chunk
        if demand[resource] > 0:
            if first_cell == NO_CELL:
                first_cell = cell
            elif not spans_cells:
                spans_cells = True
                other_remainder = remainder
        elif not spans_cells:
            other_remainder = max(other_remainder, remainder)

    features[VM_OTHER_REMAINDER] = other_remainder / chunk
    if first_cell == NO_CELL:  # the VM takes none of the main resource
        return

    resource = chunk_unit.resource + first_cell * chunk_unit.stride
    size = demand[resource]
    free = _free(alloc, row, resource, pm)
    remainder = max(free, 0) % chunk

    features[VM_SIZE] = min(size / chunk, 4.0) / 4.0
    features[VM_SIZE_MODULO_CHUNK] = (size % chunk) / chunk
    features[VM_SHARE] = size / alloc.capacity[row, resource, pm]
    features[VM_SPANS_CELLS] = spans_cells
    features[VM_REMAINDER] = remainder / chunk
    features[VM_REMAINDER_AFTER] = ((remainder + size) % chunk) / chunk
    features[VM_CELL_FREE] = free / alloc.capacity[row, resource, pm]


@kernel
def _describe_gains(outlook: Outlook, row: int, slots: FloatArray) -> None:
    """Write the gains of all VMs, [M, F]."""
    for vm in range(len(slots)):
        gain_elsewhere = outlook.leave_gain[row, vm] + outlook.price[row, vm]
        room_made = outlook.room_made[row, vm]
        room_for_blocker = outlook.room_for_blocker[row, vm]

        slots[vm, VM_LEAVE_GAIN] = _scale_gain(outlook.leave_gain[row, vm])
        slots[vm, VM_PRICE] = _scale_gain(outlook.price[row, vm])
        slots[vm, VM_MOVE_GAIN] = _scale_gain(max(gain_elsewhere, outlook.switch_gain[row, vm]))
        slots[vm, VM_BUNDLE_GAIN] = _scale_gain(outlook.bundle_gain[row, vm])
        slots[vm, VM_BUNDLE_SIZE] = outlook.bundle_size[row, vm] / MAX_BUNDLE_SIZE
        slots[vm, VM_OFFER] = _scale_gain(outlook.offer[row, vm])
        slots[vm, VM_ROOM_GAIN] = _scale_gain(max(gain_elsewhere + room_made, 0.0) * (room_made > 0))
        slots[vm, VM_BLOCKER_GAIN] = _scale_gain(max(gain_elsewhere + room_for_blocker, 0.0) * (room_for_blocker > 0))


@kernel
def _describe_fits(
    chunk_unit: ChunkUnit,
    alloc: ResourceState,
    active: BoolArray,
    remainders: IntArray,
    n_exact_fits: IntArray,
    row: int,
    slots: FloatArray,
) -> None:
    """Write whether each VM would fill a remainder exactly, [M, F]. An agent chooses a VM before it sees targets."""
    for shape in range(len(n_exact_fits)):
        size = alloc.demand[row, shape, 0, chunk_unit.resource] % chunk_unit.chunk
        n_cells = 0
        if size > 0:
            for cell in range(chunk_unit.n_cells):
                for pm in range(alloc.n_bins[row]):
                    n_cells += remainders[row, cell, pm] == size
        n_exact_fits[shape] = n_cells

    # The counts include the VM's own cell, if its machine is active.
    for vm in range(alloc.n_items[row]):
        is_counted = active[row, alloc.bin_of[row, vm]]
        fills_own_cell = is_counted & (slots[vm, VM_REMAINDER] == slots[vm, VM_SIZE_MODULO_CHUNK])
        slots[vm, VM_FILLS_REMAINDER] = n_exact_fits[alloc.shape_of[row, vm]] > fills_own_cell


@kernel
def _describe_scarcity(chunk_unit: ChunkUnit, remainders: IntArray, steps_left: int, slots: FloatArray) -> None:
    """Write the sizes of all VMs once more if the remainders, [K, N], are scarce."""
    total_remainder = 0
    for cell in range(remainders.shape[0]):
        for pm in range(remainders.shape[1]):
            total_remainder += max(remainders[cell, pm], 0)

    is_scarce = total_remainder < SCARCE_CHUNKS_PER_STEP * chunk_unit.chunk * steps_left
    for vm in range(len(slots)):
        slots[vm, VM_SCARCE_SIZE] = slots[vm, VM_SIZE_MODULO_CHUNK] * is_scarce


# Machines


@kernel
def _describe_machine(
    chunk_unit: ChunkUnit,
    alloc: ResourceState,
    row: int,
    pm: int,
    is_active: bool,
    remainders: IntArray,
    features: FloatArray,
) -> None:
    """Write the features of a machine, [G], and the remainders of its cells, [K]."""
    chunk = chunk_unit.chunk

    n_cells = 0
    min_remainder = chunk
    max_remainder = 0
    total_remainder = 0
    total_capacity = total_free = 0
    capacity_chunks = free_chunks = 0

    for cell in range(chunk_unit.n_cells):
        resource = chunk_unit.resource + cell * chunk_unit.stride
        capacity = alloc.capacity[row, resource, pm]
        remainders[cell] = NO_REMAINDER
        if capacity == 0:  # the machine lacks this cell
            continue

        free = capacity - alloc.used[row, resource, pm]
        remainder = max(free, 0) % chunk
        if is_active:
            remainders[cell] = remainder

        n_cells += 1
        min_remainder = min(min_remainder, remainder)
        max_remainder = max(max_remainder, remainder)
        total_remainder += remainder

        total_capacity += capacity
        total_free += free
        capacity_chunks += capacity // chunk
        free_chunks += free // chunk

    other_free = 1.0
    for resource in range(alloc.used.shape[1]):
        if alloc.capacity[row, resource, pm] > 0 and not _is_main(chunk_unit, resource):
            other_free = min(other_free, _free(alloc, row, resource, pm) / alloc.capacity[row, resource, pm])

    features[PM_MIN_REMAINDER] = min_remainder / chunk if n_cells > 0 else 0.0
    features[PM_MAX_REMAINDER] = max_remainder / chunk
    features[PM_MEAN_REMAINDER] = total_remainder / (chunk * max(n_cells, 1))
    features[PM_FREE] = total_free / max(total_capacity, 1)
    features[PM_FREE_CHUNKS] = free_chunks / max(capacity_chunks, 1)
    features[PM_OTHER_FREE] = other_free
    features[PM_N_VMS] = min(alloc.n_held[row, pm] / 16.0, 2.0)
    features[PM_IS_ACTIVE] = is_active
    features[PM_IS_EMPTY] = alloc.n_held[row, pm] == 0


# The cluster


@kernel
def _describe_cluster(
    chunk_unit: ChunkUnit, goal: float, state: State, remainders: IntArray, row: int, features: FloatArray
) -> None:
    """Write the context, [C]."""
    alloc = state.alloc
    n_pms = alloc.n_bins[row]
    objective = state.objective[row]

    features[STEPS_LEFT] = min(state.steps_left[row] / 50.0, 2.0) / 2.0
    features[STEPS_LEFT_PER_PM] = min(state.steps_left[row] / max(n_pms, 1), 2.0) / 2.0
    features[OBJECTIVE] = min(max(objective, -1.0), 1.0)
    features[IMPROVEMENT] = min(max(state.start_objective[row] - objective, -1.0), 1.0)
    features[GAP_TO_GOAL] = max(objective - goal, 0.0) if np.isfinite(goal) else 0.0
    features[CLUSTER_SIZE] = np.log2(max(n_pms, 1)) / 10.0

    # The other features sum over the cells of the active machines.
    for bucket in range(N_BUCKETS):
        features[HISTOGRAM + bucket] = 0.0
    n_cells = total_capacity = total_free = 0

    for cell in range(chunk_unit.n_cells):
        resource = chunk_unit.resource + cell * chunk_unit.stride
        for pm in range(n_pms):
            remainder = remainders[row, cell, pm]
            if remainder != NO_REMAINDER:
                n_cells += 1
                total_capacity += alloc.capacity[row, resource, pm]
                total_free += _free(alloc, row, resource, pm)
                features[HISTOGRAM + remainder * N_BUCKETS // chunk_unit.chunk] += 1.0

    features[CHUNK_FRACTION] = min(chunk_unit.chunk * max(n_cells, 1) / max(total_capacity, 1), 4.0) / 4.0
    features[CLUSTER_FREE] = total_free / max(total_capacity, 1)
    for bucket in range(N_BUCKETS):
        features[HISTOGRAM + bucket] /= max(n_cells, 1)


# Placements


@kernel
def _describe_placements(
    weights: CompiledObjective,
    chunk_unit: ChunkUnit,
    state: State,
    outlook: Outlook,
    slots: IntArray,
    out: FloatArray,
    lo: int,
    hi: int,
) -> None:
    alloc = state.alloc
    max_variants = alloc.demand.shape[2]

    for row in range(lo, hi):
        vm = slots[row]
        if vm < 0 or vm >= alloc.n_items[row]:
            continue
        shape = alloc.shape_of[row, vm]

        for pm in range(alloc.n_bins[row]):
            is_source = pm == alloc.bin_of[row, vm]
            leaving = alloc.variant_of[row, vm] if is_source else NO_VARIANT

            for variant in range(alloc.n_variants[row, shape]):
                if not is_legal(state, row, vm, pm, variant):
                    continue
                gain = value_after(weights, state, row, pm, shape, leaving, variant) - outlook.value[row, pm]
                total_gain = gain if is_source else gain + outlook.leave_gain[row, vm]

                features = out[row, pm * max_variants + variant]
                features[TARGET_GAIN] = _scale_gain(total_gain - outlook.leave_gain[row, vm])
                features[TOTAL_GAIN] = _scale_gain(total_gain)
                _describe_rivals(weights, state, outlook, row, vm, pm, variant, features)
                describe_target(chunk_unit, alloc, row, shape, leaving, pm, variant, features)


@kernel
def _describe_plain_placements(
    chunk_unit: ChunkUnit, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int
) -> None:
    """Write only the `PLAIN_PLACEMENT_COLUMNS` into `out`, [hi - lo, N * V, P], which has all columns."""
    alloc = state.alloc
    max_variants = alloc.demand.shape[2]

    for row in range(lo, hi):
        vm = slots[row]
        if vm < 0 or vm >= alloc.n_items[row]:
            continue
        shape = alloc.shape_of[row, vm]

        for pm in range(alloc.n_bins[row]):
            leaving = alloc.variant_of[row, vm] if pm == alloc.bin_of[row, vm] else NO_VARIANT
            for variant in range(alloc.n_variants[row, shape]):
                if is_legal(state, row, vm, pm, variant):
                    features = out[row - lo, pm * max_variants + variant]
                    describe_target(chunk_unit, alloc, row, shape, leaving, pm, variant, features)


@kernel
def _describe_rivals(
    weights: CompiledObjective,
    state: State,
    outlook: Outlook,
    row: int,
    vm: int,
    pm: int,
    variant: int,
    features: FloatArray,
) -> None:
    """Write the gains of other VMs that a placement may spoil, [P]. Those that have migrated do not count."""
    alloc = state.alloc
    shape = alloc.shape_of[row, vm]

    bundle_gain = 0.0
    offer = 0.0
    other = alloc.first_held[row, pm]
    while other != NO_ITEM:
        if (
            other != vm
            and not has_migrated(state, row, other)
            and shares_cell(weights, alloc, row, other, shape, variant)
        ):
            bundle_gain = max(bundle_gain, outlook.bundle_gain[row, other])
            offer = max(offer, outlook.offer[row, other])
        other = alloc.next_held[row, other]

    rival_gain = 0.0
    for kind in range(outlook.n_kinds[row]):
        if kind != outlook.kind_of[row, vm]:
            rival_gain = max(rival_gain, outlook.best_offer[row, kind] + outlook.arrival_gain[row, kind, pm])

    features[TARGET_BUNDLE_GAIN] = _scale_gain(bundle_gain)
    features[TARGET_OFFER] = _scale_gain(offer)
    features[TARGET_RIVAL_GAIN] = _scale_gain(rival_gain)


@kernel
def describe_target(
    chunk_unit: ChunkUnit,
    alloc: ResourceState,
    row: int,
    shape: int,
    leaving: int,
    pm: int,
    variant: int,
    features: FloatArray,
) -> None:
    """Write the `PLAIN_PLACEMENT_COLUMNS` of a placement, [P]. The target cell is the first that the VM would take.

    `leaving` is the VM's present variant if it is on that machine already, and NO_VARIANT otherwise.
    """
    chunk = chunk_unit.chunk
    is_source = leaving != NO_VARIANT
    features[TARGET_IS_SOURCE] = is_source
    features[TARGET_IS_EMPTY] = alloc.n_held[row, pm] == 0

    has_target_cell = False
    other_remainder = 0
    total_capacity = total_free_after = 0
    other_free_after = 1.0

    for resource in range(alloc.used.shape[1]):
        capacity = alloc.capacity[row, resource, pm]
        demand = alloc.demand[row, shape, variant, resource]
        free = _free(alloc, row, resource, pm)
        if is_source:  # the VM first gives back what it takes now
            free += alloc.demand[row, shape, leaving, resource]
        free_after = free - demand

        if not _is_main(chunk_unit, resource):
            if demand > 0:
                other_free_after = min(other_free_after, free_after / capacity)
            continue

        total_capacity += capacity
        total_free_after += free_after
        if demand == 0:
            other_remainder = max(other_remainder, max(free, 0) % chunk)
        elif not has_target_cell:
            has_target_cell = True
            features[TARGET_REMAINDER] = (free % chunk) / chunk
            features[TARGET_REMAINDER_AFTER] = (free_after % chunk) / chunk
            features[TARGET_FITS_EXACTLY] = free_after % chunk == 0
            features[TARGET_FREE_AFTER] = free_after / capacity

    features[TARGET_OTHER_REMAINDER] = other_remainder / chunk
    features[TARGET_PM_FREE_AFTER] = total_free_after / max(total_capacity, 1)
    features[TARGET_OTHER_FREE_AFTER] = other_free_after


# Helpers


@kernel
def _is_main(chunk_unit: ChunkUnit, resource: int) -> bool:
    """Return whether a row of the capacity holds the main resource."""
    offset = resource - chunk_unit.resource
    return (offset >= 0) & (offset < chunk_unit.n_cells * chunk_unit.stride) & (offset % chunk_unit.stride == 0)


@kernel
def _free(alloc: ResourceState, row: int, resource: int, pm: int) -> int:
    free: int = alloc.capacity[row, resource, pm] - alloc.used[row, resource, pm]
    return free


@kernel
def _scale_gain(gain: float) -> float:
    """Return the signed square root of a gain."""
    size = min(abs(gain), MAX_GAIN)
    scaled: float = np.copysign(np.sqrt(size), gain) if size > TOLERANCE else 0.0
    return scaled
