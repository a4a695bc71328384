"""The columns that view 2 appends to the full observation, so that one agent can serve `empty`, `balance` and `fill`.

View 1 was made for chunks. It does not say what the objective is. It clips the gains of `balance`, whose best moves
then look alike, and it shows no gain on a machine that takes more than five moves to empty.

A *share* compares a gain with the best one on offer. It is raised to a power, so that near misses stand out.
`drains/state.py` explains drains. A slot shows none that another beats in both moves and load, since an agent gets
too weak a signal to learn that order. The columns that do not concern the objective are 0.

**To add a feature**, append a line with a new view to its table, and write that column if the array is wide enough. The
sizes, spaces and reference page follow from the tables.
"""

from allocenv.core import FloatArray, IntArray
from allocenv.core.observation import FeatureTable
from allocenv.jit import kernel
from allocenv.problems.vm.model import NO_VARIANT, State, is_legal
from allocenv.problems.vm.observation import arrays
from allocenv.problems.vm.observation.drains.search import update_drains
from allocenv.problems.vm.observation.drains.state import NEVER, Drains, NoDrains, order_of
from allocenv.problems.vm.observation.look_ahead import NO_PM, TOLERANCE, Outlook, has_migrated, value_after
from allocenv.problems.vm.reward.objective import CompiledObjective

VIEW = 2
SHARE_POWER = 8
MAX_SLACK = 2.0

SLOT_FEATURES = FeatureTable(arrays.FEATURE_NAMES.slots)
COUNTS_EMPTY = SLOT_FEATURES.add("the objective counts empty machines", view=VIEW)
COUNTS_BALANCE = SLOT_FEATURES.add("the objective counts the balance", view=VIEW)
COUNTS_FILL = SLOT_FEATURES.add("the objective counts the fill", view=VIEW)
VM_GAIN_SHARE = SLOT_FEATURES.add("the share of its best move's gain; for the stop slot, 1 if no move gains", view=VIEW)
VM_DRAIN_SHARE = SLOT_FEATURES.add("the shortest drain's moves / its drain's; for the stop slot, 1 if none", view=VIEW)
VM_BEGINS_DRAIN = SLOT_FEATURES.add("the same if its move begins that drain, else 0", view=VIEW)
VM_DRAIN_RANK = SLOT_FEATURES.add("1 / the rank of that drain by its moves and load, if its move begins it", view=VIEW)
VM_IS_BLOCKER = SLOT_FEATURES.add("its drain empties another machine", view=VIEW)
VM_DRAIN_STEPS = SLOT_FEATURES.add("the moves of its drain / the steps left", view=VIEW)
VM_DRAIN_ROOM = SLOT_FEATURES.add("the largest share of a free resource that the drain it begins uses up", view=VIEW)
VM_DRAIN_LOAD = SLOT_FEATURES.add("the load that this drain moves off its machine, x / (1 + x)", view=VIEW)
VM_DRAIN_SPOILS = SLOT_FEATURES.add("the share of that drain's moves to machines that are easy to empty", view=VIEW)
VM_DRAIN_LEFTOVER = SLOT_FEATURES.add("the root of what that drain leaves free on its targets", view=VIEW)

PLACEMENT_FEATURES = FeatureTable(arrays.FEATURE_NAMES.placements)
TARGET_GAIN_SHARE = PLACEMENT_FEATURES.add("the share of the move's gain, among the moves of the VM", view=VIEW)
TARGET_IS_PLANNED = PLACEMENT_FEATURES.add("it is the VM's target in its drain", view=VIEW)
TARGET_SLACK = PLACEMENT_FEATURES.add("what stays free of the resources it takes, in mean capacities", view=VIEW)
TARGET_IS_SPARED = PLACEMENT_FEATURES.add("the machine is among the easiest to empty", view=VIEW)

FEATURE_NAMES = arrays.FEATURE_NAMES._replace(
    slots=SLOT_FEATURES.descriptions, placements=PLACEMENT_FEATURES.descriptions
)


def describe_slots(
    weights: CompiledObjective,
    state: State,
    outlook: Outlook,
    drains: Drains | NoDrains,
    out: FloatArray,
    lo: int,
    hi: int,
) -> None:
    """Write the appended columns of the slots into `out`, [B, M + 1, F]. The outlook must be up to date."""
    _describe_objective(weights, state, out, lo, hi)
    if _has_shares(weights):
        _describe_gain_shares(state, outlook, out, lo, hi)
    if isinstance(drains, Drains):
        update_drains(state, outlook, drains, lo, hi)
        _describe_drains(state, drains, out, lo, hi)


def describe_placements(
    weights: CompiledObjective,
    state: State,
    outlook: Outlook,
    drains: Drains | NoDrains,
    slots: IntArray,
    out: FloatArray,
    lo: int,
    hi: int,
) -> None:
    """Write the appended columns of each legal placement of the chosen slots [B] into `out`, [B, N * V, P]."""
    if _has_shares(weights):
        _describe_target_shares(weights, state, outlook, slots, out, lo, hi)
    if isinstance(drains, Drains):
        update_drains(state, outlook, drains, lo, hi)
        _describe_drain_targets(state, drains, slots, out, lo, hi)


def _has_shares(weights: CompiledObjective) -> bool:
    """Return whether the objective's gains differ by orders of magnitude."""
    return bool(weights.load_weight or weights.fill_weight)


@kernel
def _describe_objective(weights: CompiledObjective, state: State, out: FloatArray, lo: int, hi: int) -> None:
    stop_slot = out.shape[1] - 1
    for row in range(lo, hi):
        for slot in range(out.shape[1]):
            if slot < state.alloc.n_items[row] or slot == stop_slot:
                out[row, slot, COUNTS_EMPTY] = weights.empty_weight != 0
                out[row, slot, COUNTS_BALANCE] = weights.load_weight != 0
                out[row, slot, COUNTS_FILL] = weights.fill_weight != 0


# Shares


@kernel
def _describe_gain_shares(state: State, outlook: Outlook, out: FloatArray, lo: int, hi: int) -> None:
    for row in range(lo, hi):
        best = 0.0
        for vm in range(state.alloc.n_items[row]):
            best = max(best, _move_gain(state, outlook, row, vm))

        out[row, -1, VM_GAIN_SHARE] = best <= TOLERANCE
        if best > TOLERANCE:
            for vm in range(state.alloc.n_items[row]):
                out[row, vm, VM_GAIN_SHARE] = (_move_gain(state, outlook, row, vm) / best) ** SHARE_POWER


@kernel
def _move_gain(state: State, outlook: Outlook, row: int, vm: int) -> float:
    """Return the gain of the VM's best move, or 0 if it has none that gains."""
    if has_migrated(state, row, vm):
        return 0.0
    gain: float = max(outlook.leave_gain[row, vm] + outlook.price[row, vm], outlook.switch_gain[row, vm], 0.0)
    return gain


@kernel
def _describe_target_shares(
    weights: CompiledObjective, state: State, outlook: Outlook, slots: IntArray, out: FloatArray, lo: int, hi: int
) -> None:
    alloc = state.alloc
    max_variants = alloc.demand.shape[2]

    for row in range(lo, hi):
        vm = slots[row]
        if vm < 0 or vm >= alloc.n_items[row]:
            continue
        shape = alloc.shape_of[row, vm]

        best = TOLERANCE
        for pm in range(alloc.n_bins[row]):
            is_source = pm == alloc.bin_of[row, vm]
            leaving = alloc.variant_of[row, vm] if is_source else NO_VARIANT
            for variant in range(alloc.n_variants[row, shape]):
                if is_legal(state, row, vm, pm, variant):
                    gain = value_after(weights, state, row, pm, shape, leaving, variant) - outlook.value[row, pm]
                    gain += 0.0 if is_source else outlook.leave_gain[row, vm]
                    out[row, pm * max_variants + variant, TARGET_GAIN_SHARE] = max(gain, 0.0)
                    best = max(best, gain)

        for placement in range(out.shape[1]):
            out[row, placement, TARGET_GAIN_SHARE] = (out[row, placement, TARGET_GAIN_SHARE] / best) ** SHARE_POWER


# Drains


@kernel
def _describe_drains(state: State, drains: Drains, out: FloatArray, lo: int, hi: int) -> None:
    alloc = state.alloc
    for row in range(lo, hi):
        shortest = NEVER
        for pm in range(alloc.n_bins[row]):
            if drains.length[row, pm] > 0:
                shortest = min(shortest, drains.length[row, pm])
        out[row, -1, VM_DRAIN_SHARE] = shortest == NEVER

        for vm in range(alloc.n_items[row]):
            pm = drains.drained_pm[row, vm]
            if pm == NO_PM or _is_outdone(state, drains, row, pm):
                continue

            length = drains.length[row, pm]
            out[row, vm, VM_DRAIN_SHARE] = shortest / length
            out[row, vm, VM_IS_BLOCKER] = pm != alloc.bin_of[row, vm]
            out[row, vm, VM_DRAIN_STEPS] = length / state.steps_left[row]
            if drains.is_first[row, vm]:
                out[row, vm, VM_BEGINS_DRAIN] = shortest / length
                out[row, vm, VM_DRAIN_RANK] = 1 / _rank_of(state, drains, row, pm)
                out[row, vm, VM_DRAIN_LOAD] = drains.effort[row, pm] % 1
                out[row, vm, VM_DRAIN_ROOM] = _room_used(state, drains, row, pm)
                out[row, vm, VM_DRAIN_SPOILS] = drains.n_spoiled[row, pm] / length
                out[row, vm, VM_DRAIN_LEFTOVER] = drains.leftover[row, pm] ** 0.5


@kernel
def _is_outdone(state: State, drains: Drains, row: int, pm: int) -> bool:
    """Return whether a drain that ranks higher empties a machine with no more load."""
    for other in range(state.alloc.n_bins[row]):
        ranks_higher = drains.length[row, other] > 0 and order_of(drains, row, other) < order_of(drains, row, pm)
        if ranks_higher and drains.effort[row, other] % 1 <= drains.effort[row, pm] % 1:
            return True
    return False


@kernel
def _rank_of(state: State, drains: Drains, row: int, pm: int) -> int:
    """Return the rank of the machine's drain, from 1, by its moves and then by the machine's load."""
    rank = 1
    for other in range(state.alloc.n_bins[row]):
        if drains.length[row, other] > 0:
            rank += order_of(drains, row, other) < order_of(drains, row, pm)
    return rank


@kernel
def _room_used(state: State, drains: Drains, row: int, pm: int) -> float:
    """Return the machine's capacity as a share of what is free on the machines in use, for the scarcest resource."""
    alloc = state.alloc
    share = 0.0
    for resource in range(alloc.used.shape[1]):
        total_free = 1.0
        for other in range(alloc.n_bins[row]):
            if state.active[row, other] and alloc.n_held[row, other] > 0:
                total_free += max(drains.free[row, other, resource], 0)
        share = max(share, alloc.capacity[row, resource, pm] / total_free)
    return min(share, 1.0)


@kernel
def _describe_drain_targets(state: State, drains: Drains, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
    alloc = state.alloc
    max_variants = alloc.demand.shape[2]

    for row in range(lo, hi):
        vm = slots[row]
        if vm < 0 or vm >= alloc.n_items[row]:
            continue
        shape = alloc.shape_of[row, vm]

        for pm in range(alloc.n_bins[row]):
            for variant in range(alloc.n_variants[row, shape]):
                if is_legal(state, row, vm, pm, variant):
                    is_target = drains.target[row, vm, 0] == pm and drains.target[row, vm, 1] == variant
                    features = out[row, pm * max_variants + variant]
                    features[TARGET_IS_PLANNED] = is_target and drains.drained_pm[row, vm] != NO_PM
                    features[TARGET_SLACK] = _slack(state, drains, row, shape, pm, variant)
                    features[TARGET_IS_SPARED] = drains.is_spared[row, pm]


@kernel
def _slack(state: State, drains: Drains, row: int, shape: int, pm: int, variant: int) -> float:
    """Return what a placement leaves free, as the mean over the resources that it takes."""
    total = 0.0
    n_taken = 0
    for resource in range(state.alloc.used.shape[1]):
        need = state.alloc.demand[row, shape, variant, resource]
        if need > 0:
            total += (drains.free[row, pm, resource] - need) * drains.weight[row, resource]
            n_taken += 1
    return min(max(total / max(n_taken, 1), 0.0), MAX_SLACK)
