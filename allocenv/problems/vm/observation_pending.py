"""What an agent observes under the `pending` objective: where waiting VMs would fit, and which VMs are in their way.

`observation.py` measures machines in chunks of one resource. A waiting VM needs all its resources at once, so these
features instead say which VMs would fit on a machine, either now or after one or two VMs have left it.

- Two lists of VMs need room: the waiting VMs and the *blockers*. A blocker is a running VM whose departure would let a
  waiting VM in, but which has nowhere to go.
- The *value* of a waiting VM is the fraction of waiting VMs with the same or a lower priority, so the top priority has
  value 1. A blocker takes the value of the VM that it would let in.
- Amounts are fractions of an average machine's capacity.

**To add a feature**, append a line to its table below and assign that column in the matching `_describe_*` function.
"""

from copy import deepcopy
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FeatureNames, FloatArray, IntArray, Observation
from allocenv.core.observation import FeatureTable
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.constraints import permits
from allocenv.problems.vm.model import State, is_legal
from allocenv.problems.vm.observer import Observer
from allocenv.problems.vm.pending import placeholder_mask

MAX_TARGETS = 8  # a VM's legal placements are counted up to this
MAX_LISTED = 16  # the maximum length of each list; also caps the VMs per machine that are tried in pairs
SIZE_PENALTY = 0.5  # in a list's sort key; small enough that size only breaks ties, in favour of small VMs

# The two lists
WAITING = 0
BLOCKERS = 1

# Written by `_describe_vm` and `_describe_departures`
SLOT_FEATURES = FeatureTable()
VM_IS_WAITING = SLOT_FEATURES.add("it is waiting")
VM_VALUE = SLOT_FEATURES.add("its value, if it is waiting")
VM_FIRST_DEMAND = SLOT_FEATURES.add("its demand for the first resource")
VM_SECOND_DEMAND = SLOT_FEATURES.add("its demand for the second resource")
VM_MAX_DEMAND = SLOT_FEATURES.add("its largest demand for any resource")
VM_ADMITS = SLOT_FEATURES.add("the highest value of a waiting VM that fits on its machine once it has left")
VM_ADMITS_WITH_PARTNER = SLOT_FEATURES.add("the same once another VM that can move has left too")
VM_ADMITS_BLOCKER = SLOT_FEATURES.add("the highest value of a blocker that fits on its machine once it has left")
VM_SHORTFALL = SLOT_FEATURES.add(
    "the share of its demand that the most valuable waiting VM then lacks there; negative if there is room to spare"
)
VM_N_TARGETS = SLOT_FEATURES.add("its number of legal placements / 8 (up to 1)")
VM_TIGHTEST_FIT = SLOT_FEATURES.add("the mean free amount of a resource after the tightest of these (1: there is none)")
VM_HAS_MIGRATED = SLOT_FEATURES.add("it has migrated in this episode")
IS_STOP_SLOT = SLOT_FEATURES.add("this is the stop slot")

# Written by `_describe_machine` and `_describe_departures`
BIN_FEATURES = FeatureTable()
PM_IS_PLACEHOLDER = BIN_FEATURES.add("it is the placeholder of a VM that is or was waiting")
PM_FIRST_FREE = BIN_FEATURES.add("its free amount of the first resource")
PM_SECOND_FREE = BIN_FEATURES.add("its free amount of the second resource")
PM_ADMITS = BIN_FEATURES.add("the highest value of a waiting VM that fits")
PM_ADMITS_AFTER_ONE = BIN_FEATURES.add("the same once one VM that can move has left")
PM_ADMITS_AFTER_TWO = BIN_FEATURES.add("the same once two have left")
PM_SHORTFALL = BIN_FEATURES.add("the share of its demand that the most valuable waiting VM lacks there")
PM_N_VMS = BIN_FEATURES.add("its number of VMs / 16 (up to 2)")
PM_IS_ACTIVE = BIN_FEATURES.add("it is active")

# Written by `_describe_cluster`
CONTEXT_FEATURES = FeatureTable()
STEPS_PER_WAITING = CONTEXT_FEATURES.add("steps left per waiting VM / 8 (up to 1)")
N_WAITING = CONTEXT_FEATURES.add("waiting VMs / 16 (up to 1)")
WAITING_PER_PM = CONTEXT_FEATURES.add("waiting VMs per machine (up to 1)")
MEAN_FIRST_FREE = CONTEXT_FEATURES.add("the free amount of the first resource per machine")
MEAN_SECOND_FREE = CONTEXT_FEATURES.add("the free amount of the second resource per machine")
ANY_ADMITS = CONTEXT_FEATURES.add("the highest value of a waiting VM that fits somewhere")
ANY_ADMITS_AFTER_ONE = CONTEXT_FEATURES.add("the same once one VM that can move has left")
ANY_ADMITS_AFTER_TWO = CONTEXT_FEATURES.add("the same once two have left")
BEST_BLOCKER = CONTEXT_FEATURES.add("the highest value of a blocker")
CLUSTER_SIZE = CONTEXT_FEATURES.add("log2 of the number of machines, / 10")

# Written by `_describe_placement`
PLACEMENT_FEATURES = FeatureTable()
TARGET_FIRST_FREE = PLACEMENT_FEATURES.add("the target's free amount of the first resource after the move")
TARGET_SECOND_FREE = PLACEMENT_FEATURES.add("its free amount of the second resource after the move")
TARGET_MIN_FREE = PLACEMENT_FEATURES.add("its smallest free amount of any resource after the move")
TARGET_ADMITS_BEFORE = PLACEMENT_FEATURES.add("the highest value of a waiting VM that fits there before the move")
TARGET_ADMITS = PLACEMENT_FEATURES.add("the same after the move")
TARGET_ADMITS_AFTER_ONE = PLACEMENT_FEATURES.add("the same after the move, once one more VM has left")
TARGET_ADMITS_BLOCKER = PLACEMENT_FEATURES.add("the highest value of a blocker that fits there after the move")
TARGET_SHORTFALL = PLACEMENT_FEATURES.add("the share of its demand that the most valuable waiting VM then lacks there")
TARGET_IS_SOURCE = PLACEMENT_FEATURES.add("the VM stays on its machine")
TARGET_IS_EMPTY = PLACEMENT_FEATURES.add("the machine is empty")


class PendingCache(NamedTuple):
    """The VMs that need room in each of B clusters."""

    # Constant during an episode
    weight: Array  # [B, M]  the weight of the VM's priority if it was waiting at the start, else 0
    is_placeholder: BoolArray  # [B, N]
    scale: Array  # [B, R]  1 / the capacity of an average machine; 0 if there is none, or for a placeholder resource

    # The lists WAITING and BLOCKERS, most valuable first
    listed_vms: IntArray  # [B, 2, MAX_LISTED]
    listed_values: Array  # [B, 2, MAX_LISTED]  while a list is being built, its sort keys
    n_listed: IntArray  # [B, 2]
    n_waiting: IntArray  # [B]  all waiting VMs, including those beyond MAX_LISTED

    # Per VM
    n_targets: IntArray  # [B, M]  its legal placements, up to MAX_TARGETS
    tightest_fit: Array  # [B, M]  the mean free amount of a resource after the tightest of these
    admits: Array  # [B, M]  the highest value of a waiting VM that fits on its machine once it has left

    room: IntArray  # [B, R]  scratch space: what a machine would have free after some hypothetical moves


class PendingObserver(Observer[PendingCache]):
    """The observation for the objective `pending`."""

    feature_names = FeatureNames(
        slots=SLOT_FEATURES.descriptions,
        bins=BIN_FEATURES.descriptions,
        context=CONTEXT_FEATURES.descriptions,
        placements=PLACEMENT_FEATURES.descriptions,
    )

    def allocate_cache(self, n_rows: int) -> PendingCache:
        dims = self.dims
        return PendingCache(
            weight=np.zeros((n_rows, dims.vms)),
            is_placeholder=np.zeros((n_rows, dims.pms), np.bool_),
            scale=np.zeros((n_rows, dims.resources)),
            listed_vms=np.zeros((n_rows, 2, MAX_LISTED), np.int32),
            listed_values=np.zeros((n_rows, 2, MAX_LISTED)),
            n_listed=np.zeros((n_rows, 2), np.int32),
            n_waiting=np.zeros(n_rows, np.int32),
            n_targets=np.zeros((n_rows, dims.vms), np.int32),
            tightest_fit=np.zeros((n_rows, dims.vms)),
            admits=np.zeros((n_rows, dims.vms)),
            room=np.zeros((n_rows, dims.resources), np.int32),
        )

    def reset_row(self, cache: PendingCache, row: int, cluster: Cluster) -> None:
        is_placeholder = placeholder_mask(cluster)
        cache.is_placeholder[row] = False
        cache.is_placeholder[row, : cluster.n_pms] = is_placeholder

        # Each term of the objective stands for one priority, and the VMs of that priority take its resource.
        priority_resources = self.rules.term_resource
        has_priority = cluster.demand[cluster.shape_of, 0][:, priority_resources] > 0  # [M, T]
        weights = has_priority @ self.rules.term_weight
        cache.weight[row] = 0.0
        cache.weight[row, : cluster.n_vms] = np.where(is_placeholder[cluster.bin_of], weights, 0.0)

        is_real = cluster.active & ~is_placeholder
        mean_capacity = cluster.capacity[:, is_real].sum(axis=1, dtype=np.int64) / max(np.count_nonzero(is_real), 1)
        cache.scale[row] = np.where(mean_capacity > 0, 1 / np.maximum(mean_capacity, 1e-9), 0.0)
        cache.scale[row, priority_resources] = 0.0

    def observe(self, state: State, cache: PendingCache, out: Observation, lo: int, hi: int) -> None:
        observe(state, cache, out, lo, hi)

    def placement_features(
        self, state: State, cache: PendingCache, slots: IntArray, out: FloatArray, lo: int, hi: int
    ) -> None:
        placement_features(state, cache, slots, out, lo, hi)

    def check(self, state: State, cache: PendingCache, row: int) -> None:
        _refresh_cache(state, cache, row)
        before = deepcopy(cache)
        state.changed[row] = True
        _refresh_cache(state, cache, row)

        for name, actual, expected in zip(PendingCache._fields, before, cache, strict=True):
            if name != "room" and not np.array_equal(actual[row], expected[row]):
                raise ValueError(f"Row {row}: the cached `{name}` differs from its recomputed value.")


# Features


@kernel
def observe(state: State, cache: PendingCache, out: Observation, lo: int, hi: int) -> None:
    """Write the observation of the rows `lo` to `hi - 1` into `out`, which starts as `Observation.zeros`."""
    alloc = state.alloc
    stop_slot = state.movable.shape[1]

    for row in range(lo, hi):
        _refresh_cache(state, cache, row)

        for pm in range(alloc.n_bins[row]):
            _describe_machine(state, cache, row, pm, out.bins[row, pm], out.slots[row])
        _describe_cluster(state, cache, row, out.bins[row], out.context[row])

        for vm in range(alloc.n_items[row]):
            _describe_vm(state, cache, row, vm, out.slots[row, vm])
            out.slot_mask[row, vm] = cache.n_targets[row, vm] > 0
            out.slot_bin[row, vm] = alloc.bin_of[row, vm]

        out.slots[row, stop_slot, IS_STOP_SLOT] = 1.0
        out.slot_mask[row, stop_slot] = True


@kernel
def _describe_vm(state: State, cache: PendingCache, row: int, vm: int, features: FloatArray) -> None:
    """Write the features of a VM, [F], except those that `_describe_departures` writes."""
    alloc = state.alloc
    shape = alloc.shape_of[row, vm]
    pm = alloc.bin_of[row, vm]
    variant = alloc.variant_of[row, vm]

    if cache.is_placeholder[row, pm]:
        features[VM_IS_WAITING] = 1.0
        for i in range(cache.n_listed[row, WAITING]):
            if cache.listed_vms[row, WAITING, i] == vm:
                features[VM_VALUE] = cache.listed_values[row, WAITING, i]
    else:
        _reset_room(state, cache, row, pm)
        _release(state, cache, row, vm, 1)
        features[VM_ADMITS_BLOCKER] = _best_admitted(state, cache, row, BLOCKERS, pm)

    features[VM_FIRST_DEMAND] = cache.scale[row, 0] * alloc.demand[row, shape, 0, 0]
    features[VM_SECOND_DEMAND] = cache.scale[row, 1] * alloc.demand[row, shape, 0, 1]
    features[VM_MAX_DEMAND] = _max_demand(state, cache, row, vm)
    features[VM_N_TARGETS] = cache.n_targets[row, vm] / MAX_TARGETS
    features[VM_TIGHTEST_FIT] = cache.tightest_fit[row, vm]
    features[VM_HAS_MIGRATED] = state.home_bin[row, vm] != pm or state.home_variant[row, vm] != variant


@kernel
def _describe_machine(
    state: State, cache: PendingCache, row: int, pm: int, features: FloatArray, slots: FloatArray
) -> None:
    """Write the features of a machine, [G], and those of its VMs in `slots`, [M + 1, F], that depend on it."""
    features[PM_IS_PLACEHOLDER] = cache.is_placeholder[row, pm]
    features[PM_N_VMS] = min(state.alloc.n_held[row, pm] / 16.0, 2.0)
    features[PM_IS_ACTIVE] = state.active[row, pm]
    if not _is_real(state, cache, row, pm):
        return

    _reset_room(state, cache, row, pm)
    features[PM_FIRST_FREE] = cache.scale[row, 0] * cache.room[row, 0]
    features[PM_SECOND_FREE] = cache.scale[row, 1] * cache.room[row, 1]
    features[PM_ADMITS] = _best_admitted(state, cache, row, WAITING, pm)
    features[PM_SHORTFALL] = _shortfall(state, cache, row)
    _describe_departures(state, cache, row, pm, features, slots)


@merged
def _describe_departures(
    state: State, cache: PendingCache, row: int, pm: int, features: FloatArray, slots: FloatArray
) -> None:
    """Write what the machine would admit once one or two of its VMs have left. `room` must be the machine's."""
    alloc = state.alloc
    n_tried = 0

    vm = alloc.first_held[row, pm]
    while vm != NO_ITEM:
        _release(state, cache, row, vm, 1)
        slots[vm, VM_ADMITS] = cache.admits[row, vm]
        slots[vm, VM_SHORTFALL] = _shortfall(state, cache, row)

        if cache.n_targets[row, vm] > 0:
            n_tried += 1
            slots[vm, VM_ADMITS_WITH_PARTNER] = max(slots[vm, VM_ADMITS_WITH_PARTNER], slots[vm, VM_ADMITS])

            partner = alloc.next_held[row, vm]
            while partner != NO_ITEM and n_tried <= MAX_LISTED:
                if cache.n_targets[row, partner] > 0:
                    _release(state, cache, row, partner, 1)
                    value = _best_admitted(state, cache, row, WAITING, pm)
                    _release(state, cache, row, partner, -1)
                    slots[vm, VM_ADMITS_WITH_PARTNER] = max(slots[vm, VM_ADMITS_WITH_PARTNER], value)
                    slots[partner, VM_ADMITS_WITH_PARTNER] = max(slots[partner, VM_ADMITS_WITH_PARTNER], value)
                partner = alloc.next_held[row, partner]

            features[PM_ADMITS_AFTER_ONE] = max(features[PM_ADMITS_AFTER_ONE], slots[vm, VM_ADMITS])
            features[PM_ADMITS_AFTER_TWO] = max(features[PM_ADMITS_AFTER_TWO], slots[vm, VM_ADMITS_WITH_PARTNER])

        _release(state, cache, row, vm, -1)
        vm = alloc.next_held[row, vm]


@merged
def _describe_cluster(state: State, cache: PendingCache, row: int, bins: FloatArray, features: FloatArray) -> None:
    """Write the context, [C], given the features of the machines, [N, G]."""
    n_real = 0
    for pm in range(state.alloc.n_bins[row]):
        if _is_real(state, cache, row, pm):
            n_real += 1
            features[MEAN_FIRST_FREE] += bins[pm, PM_FIRST_FREE]
            features[MEAN_SECOND_FREE] += bins[pm, PM_SECOND_FREE]
            features[ANY_ADMITS] = max(features[ANY_ADMITS], bins[pm, PM_ADMITS])
            features[ANY_ADMITS_AFTER_ONE] = max(features[ANY_ADMITS_AFTER_ONE], bins[pm, PM_ADMITS_AFTER_ONE])
            features[ANY_ADMITS_AFTER_TWO] = max(features[ANY_ADMITS_AFTER_TWO], bins[pm, PM_ADMITS_AFTER_TWO])

    n_pms = max(n_real, 1)
    features[MEAN_FIRST_FREE] /= n_pms
    features[MEAN_SECOND_FREE] /= n_pms
    features[CLUSTER_SIZE] = np.log2(n_pms) / 10.0

    n_waiting = cache.n_waiting[row]
    features[STEPS_PER_WAITING] = min(state.steps_left[row] / (8.0 * max(n_waiting, 1)), 1.0)
    features[N_WAITING] = min(n_waiting / 16.0, 1.0)
    features[WAITING_PER_PM] = min(n_waiting / n_pms, 1.0)
    features[BEST_BLOCKER] = cache.listed_values[row, BLOCKERS, 0] if cache.n_listed[row, BLOCKERS] > 0 else 0.0


@kernel
def placement_features(state: State, cache: PendingCache, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
    """Write the features of each legal placement of the chosen slots [B] into `out`, [B, N * V, P]."""
    alloc = state.alloc
    max_variants = alloc.demand.shape[2]

    for row in range(lo, hi):
        vm = slots[row]
        if vm < 0 or vm >= alloc.n_items[row]:
            continue
        _refresh_cache(state, cache, row)

        n_variants = alloc.n_variants[row, alloc.shape_of[row, vm]]
        for pm in range(alloc.n_bins[row]):
            for variant in range(n_variants):
                if is_legal(state, row, vm, pm, variant):
                    _describe_placement(state, cache, row, vm, pm, variant, out[row, pm * max_variants + variant])


@kernel
def _describe_placement(
    state: State, cache: PendingCache, row: int, vm: int, pm: int, variant: int, features: FloatArray
) -> None:
    """Write the features of a legal placement, [P]."""
    alloc = state.alloc
    is_source = alloc.bin_of[row, vm] == pm
    features[TARGET_IS_SOURCE] = is_source
    features[TARGET_IS_EMPTY] = alloc.n_held[row, pm] == 0

    _reset_room(state, cache, row, pm)
    features[TARGET_ADMITS_BEFORE] = _best_admitted(state, cache, row, WAITING, pm)

    # Make the move in `room`.
    if is_source:
        _release(state, cache, row, vm, 1)
    min_free = 1.0
    for resource in range(cache.room.shape[1]):
        cache.room[row, resource] -= alloc.demand[row, alloc.shape_of[row, vm], variant, resource]
        if cache.scale[row, resource] > 0.0:
            min_free = min(min_free, cache.scale[row, resource] * cache.room[row, resource])

    features[TARGET_FIRST_FREE] = cache.scale[row, 0] * cache.room[row, 0]
    features[TARGET_SECOND_FREE] = cache.scale[row, 1] * cache.room[row, 1]
    features[TARGET_MIN_FREE] = min_free
    features[TARGET_ADMITS_BLOCKER] = _best_admitted(state, cache, row, BLOCKERS, pm)
    features[TARGET_SHORTFALL] = _shortfall(state, cache, row)

    best_value = _best_admitted(state, cache, row, WAITING, pm)
    features[TARGET_ADMITS] = best_value

    other = alloc.first_held[row, pm]
    while other != NO_ITEM:
        if other != vm and state.movable[row, other]:
            _release(state, cache, row, other, 1)
            best_value = max(best_value, _best_admitted(state, cache, row, WAITING, pm))
            _release(state, cache, row, other, -1)
        other = alloc.next_held[row, other]
    features[TARGET_ADMITS_AFTER_ONE] = best_value


# The lists of VMs that need room


@kernel
def _refresh_cache(state: State, cache: PendingCache, row: int) -> None:
    """Rebuild the row's cache if any machine has changed."""
    any_changed = False
    for pm in range(state.alloc.n_bins[row]):
        any_changed = any_changed or state.changed[row, pm]
        state.changed[row, pm] = False
    if not any_changed:
        return

    for vm in range(state.alloc.n_items[row]):
        _count_targets(state, cache, row, vm)
    _list_waiting(state, cache, row)
    _list_blockers(state, cache, row)


@kernel
def _count_targets(state: State, cache: PendingCache, row: int, vm: int) -> None:
    """Update the VM's `n_targets` and `tightest_fit`."""
    alloc = state.alloc
    shape = alloc.shape_of[row, vm]
    cache.n_targets[row, vm] = 0
    cache.tightest_fit[row, vm] = 1.0
    if state.n_room[row, shape] == 0 and alloc.n_variants[row, shape] == 1:  # the usual case in a full cluster
        return

    for pm in range(alloc.n_bins[row]):
        for variant in range(alloc.n_variants[row, shape]):
            if cache.n_targets[row, vm] >= MAX_TARGETS or not is_legal(state, row, vm, pm, variant):
                continue
            cache.n_targets[row, vm] += 1

            # The fit is the mean scaled capacity that would be left free.
            total_free = 0.0
            n_resources = 0
            for resource in range(cache.scale.shape[1]):
                if cache.scale[row, resource] > 0.0:
                    free = alloc.capacity[row, resource, pm] - alloc.used[row, resource, pm]
                    free_after = free - alloc.demand[row, shape, variant, resource]
                    total_free += cache.scale[row, resource] * max(free_after, 0)
                    n_resources += 1
            cache.tightest_fit[row, vm] = min(cache.tightest_fit[row, vm], total_free / max(n_resources, 1))


@merged
def _list_waiting(state: State, cache: PendingCache, row: int) -> None:
    """Rebuild the list WAITING."""
    cache.n_waiting[row] = 0
    cache.n_listed[row, WAITING] = 0

    for vm in range(state.alloc.n_items[row]):
        if cache.weight[row, vm] > 0.0 and cache.is_placeholder[row, state.alloc.bin_of[row, vm]]:
            cache.n_waiting[row] += 1
            size = min(_max_demand(state, cache, row, vm), 1.0)
            _insert_sorted(cache, row, WAITING, vm, cache.weight[row, vm] - SIZE_PENALTY * size)

    vms = cache.listed_vms[row, WAITING]
    n_more_important = 0
    for i in range(cache.n_listed[row, WAITING]):
        if cache.weight[row, vms[i]] < cache.weight[row, vms[n_more_important]]:
            n_more_important = i
        cache.listed_values[row, WAITING, i] = (cache.n_waiting[row] - n_more_important) / cache.n_waiting[row]


@merged
def _list_blockers(state: State, cache: PendingCache, row: int) -> None:
    """Rebuild `admits` and the list BLOCKERS."""
    cache.n_listed[row, BLOCKERS] = 0

    for vm in range(state.alloc.n_items[row]):
        pm = state.alloc.bin_of[row, vm]
        cache.admits[row, vm] = 0.0
        if not _is_real(state, cache, row, pm):
            continue

        _reset_room(state, cache, row, pm)
        _release(state, cache, row, vm, 1)
        value = _best_admitted(state, cache, row, WAITING, pm)
        cache.admits[row, vm] = value

        if value > 0.0 and state.movable[row, vm] and cache.n_targets[row, vm] == 0:
            size = min(_max_demand(state, cache, row, vm), 1.0)
            _insert_sorted(cache, row, BLOCKERS, vm, value - SIZE_PENALTY * size / cache.n_waiting[row])

    for i in range(cache.n_listed[row, BLOCKERS]):
        cache.listed_values[row, BLOCKERS, i] = cache.admits[row, cache.listed_vms[row, BLOCKERS, i]]


@kernel
def _insert_sorted(cache: PendingCache, row: int, list_id: int, vm: int, key: float) -> None:
    """Insert a VM into the list `list_id`, in descending order of the key. A full list drops its last entry."""
    vms = cache.listed_vms[row, list_id]
    keys = cache.listed_values[row, list_id]

    position = cache.n_listed[row, list_id]
    if position == MAX_LISTED:
        position -= 1
        if keys[position] >= key:
            return
    else:
        cache.n_listed[row, list_id] += 1

    while position > 0 and keys[position - 1] < key:
        vms[position] = vms[position - 1]
        keys[position] = keys[position - 1]
        position -= 1
    vms[position] = vm
    keys[position] = key


@kernel
def _max_demand(state: State, cache: PendingCache, row: int, vm: int) -> float:
    """Return the VM's largest demand for any resource, as a fraction of an average machine."""
    shape = state.alloc.shape_of[row, vm]
    largest = 0.0
    for resource in range(cache.scale.shape[1]):
        largest = max(largest, cache.scale[row, resource] * state.alloc.demand[row, shape, 0, resource])
    return largest


@inlined
def _is_real(state: State, cache: PendingCache, row: int, pm: int) -> bool:
    """Return whether the machine is active and not a placeholder."""
    is_real: bool = state.active[row, pm] and not cache.is_placeholder[row, pm]
    return is_real


# Hypothetical moves, which change only `cache.room`


@inlined
def _reset_room(state: State, cache: PendingCache, row: int, pm: int) -> None:
    """Set `room` to what the machine has free."""
    for resource in range(cache.room.shape[1]):
        cache.room[row, resource] = state.alloc.capacity[row, resource, pm] - state.alloc.used[row, resource, pm]


@inlined
def _release(state: State, cache: PendingCache, row: int, vm: int, sign: int) -> None:
    """Add what the VM takes now to `room` (`sign` 1), or undo that (`sign` -1)."""
    shape = state.alloc.shape_of[row, vm]
    variant = state.alloc.variant_of[row, vm]
    for resource in range(cache.room.shape[1]):
        cache.room[row, resource] += sign * state.alloc.demand[row, shape, variant, resource]


@kernel
def _best_admitted(state: State, cache: PendingCache, row: int, list_id: int, pm: int) -> float:
    """Return the highest value in the list `list_id` of a VM that fits into `room` and may run on the machine, or 0."""
    alloc = state.alloc

    for i in range(cache.n_listed[row, list_id]):
        vm = cache.listed_vms[row, list_id, i]
        shape = alloc.shape_of[row, vm]
        source = alloc.bin_of[row, vm]
        if source == pm:
            continue

        for variant in range(alloc.n_variants[row, shape]):
            fits = True
            for resource in range(cache.room.shape[1]):
                demand = alloc.demand[row, shape, variant, resource]
                fits = fits and (demand == 0 or demand <= cache.room[row, resource])
            if fits and permits(state.constraints, row, vm, source, pm):
                value: float = cache.listed_values[row, list_id, i]
                return value
    return 0.0


@kernel
def _shortfall(state: State, cache: PendingCache, row: int) -> float:
    """Return the fraction of its demand that the top waiting VM lacks in `room`, or 0 if no VM is waiting.

    The result lies in [-1, 1], and is negative if there is room to spare.
    """
    if cache.n_listed[row, WAITING] == 0:
        return 0.0

    shape = state.alloc.shape_of[row, cache.listed_vms[row, WAITING, 0]]
    shortfall = -1.0
    for resource in range(cache.room.shape[1]):
        demand = state.alloc.demand[row, shape, 0, resource]
        if demand > 0 and cache.scale[row, resource] > 0.0:
            shortfall = max(shortfall, (demand - cache.room[row, resource]) / demand)
    return min(shortfall, 1.0)
