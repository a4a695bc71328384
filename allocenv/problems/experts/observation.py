"""Observations for expert placement. The features are independent of the layer's size."""

import numpy as np

from allocenv.core import Array, FeatureNames, FloatArray, Observation
from allocenv.core.observation import FeatureTable
from allocenv.problems.experts.balance import gpu_of_slots, smooth_max
from allocenv.problems.experts.model import State, gpu_loads, gpu_loads_after, legal_targets, slot_loads

SLOT_FEATURES = FeatureTable()
IS_STOP_SLOT = SLOT_FEATURES.add("this is the stop slot")
REPLICA_LOAD = SLOT_FEATURES.add("the replica's load relative to the mean slot, / 4 (up to 4)")
HOST_EXCESS = SLOT_FEATURES.add("its GPU's excess over the mean load, as a fraction x 4 (up to 4)")
HOST_IS_HOTTEST = SLOT_FEATURES.add("it is on the hottest GPU")
REPLICA_FRACTION = SLOT_FEATURES.add("1 / the number of replicas of its expert")

BIN_FEATURES = FeatureTable()
GPU_EXCESS = BIN_FEATURES.add("its excess over the mean load, as a fraction x 4 (up to 4)")
GPU_IS_HOTTEST = BIN_FEATURES.add("it is the hottest GPU")
GPU_IS_COLDEST = BIN_FEATURES.add("it is the coldest GPU")

CONTEXT_FEATURES = FeatureTable()
MAX_EXCESS = CONTEXT_FEATURES.add("the hottest GPU's excess over the mean load, as a fraction x 4 (up to 4)")
COPIES_LEFT = CONTEXT_FEATURES.add("the unused fraction of `max_copies`")

PLACEMENT_FEATURES = FeatureTable()
MAX_LOAD_GAIN = PLACEMENT_FEATURES.add("the fraction of the hottest GPU's excess that is removed (at least -1)")
SMOOTH_LOAD_GAIN = PLACEMENT_FEATURES.add("the same for a smooth maximum, the 16-norm mean of all GPUs")
REPLACES_REPLICA = PLACEMENT_FEATURES.add("it replaces a replica instead of exchanging two")

FEATURE_NAMES = FeatureNames(
    slots=SLOT_FEATURES.descriptions,
    bins=BIN_FEATURES.descriptions,
    context=CONTEXT_FEATURES.descriptions,
    placements=PLACEMENT_FEATURES.descriptions,
)

EXCESS_SCALE = 4.0  # GPUs differ little from the mean, so their excess is magnified
REPLICA_LOAD_SCALE = 4.0  # replicas differ a lot, so their load is reduced
MAX_FEATURE = 4.0
MIN_EXCESS = 1e-6  # avoids division by zero in a perfectly balanced layer
MAX_CHANGES_PER_ACTION = 2


def observe_row(state: State, row: int, n_gpus: int, max_copies: int, out: Observation) -> None:
    """Write the observation of one row."""
    placement = state.placement[row]
    n_slots = len(placement)
    stop_slot = n_slots
    gpu_of = gpu_of_slots(n_slots, n_gpus)

    loads = gpu_loads(state, row, n_gpus)
    scaled_excess = np.minimum(EXCESS_SCALE * (loads - 1.0), MAX_FEATURE)
    hottest = loads.argmax()
    coldest = loads.argmin()

    slot_features = out.slots[row, :n_slots]
    relative_loads = slot_loads(state, row) * n_slots / n_gpus  # the mean is 1
    slot_features[:, REPLICA_LOAD] = np.minimum(relative_loads / REPLICA_LOAD_SCALE, MAX_FEATURE)
    slot_features[:, HOST_EXCESS] = scaled_excess[gpu_of]
    slot_features[:, HOST_IS_HOTTEST] = gpu_of == hottest
    slot_features[:, REPLICA_FRACTION] = 1.0 / state.n_replicas[row, placement]
    out.slots[row, stop_slot, IS_STOP_SLOT] = 1.0
    out.slot_bin[row, :n_slots] = gpu_of

    out.bins[row, :, GPU_EXCESS] = scaled_excess
    out.bins[row, hottest, GPU_IS_HOTTEST] = 1.0
    out.bins[row, coldest, GPU_IS_COLDEST] = 1.0

    out.context[row, MAX_EXCESS] = scaled_excess.max()
    out.context[row, COPIES_LEFT] = 1.0 - state.n_changed[row] / max_copies

    # A slot can only run out of legal targets when the copy budget is nearly used up.
    out.slot_mask[row] = not state.stopped[row]
    if state.n_changed[row] > max_copies - MAX_CHANGES_PER_ACTION:
        out.slot_mask[row, :n_slots] = legal_targets(state, row, np.arange(n_slots), max_copies).any(axis=1)


def write_placement_features(state: State, row: int, source: int, n_gpus: int, out: FloatArray) -> None:
    """Write the features [P, 3] of copying the expert of slot `source` into each slot."""
    before = gpu_loads(state, row, n_gpus)
    after = gpu_loads_after(state, row, source, n_gpus)

    out[:, MAX_LOAD_GAIN] = _relative_decrease(float(before.max()), after.max(axis=1))
    out[:, SMOOTH_LOAD_GAIN] = _relative_decrease(float(smooth_max(before)), smooth_max(after))
    out[:, REPLACES_REPLICA] = state.n_replicas[row, state.placement[row]] > 1


def _relative_decrease(before: float, after: Array) -> Array:
    excess = max(before - 1.0, MIN_EXCESS)
    return np.maximum((before - after) / excess, -1.0)
