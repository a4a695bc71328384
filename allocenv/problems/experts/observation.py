"""Observations for expert placement. The features are independent of the layer's size."""

import numpy as np

from allocenv.core import Array, FeatureNames, FloatArray, Observation
from allocenv.problems.experts.balance import gpu_of_slots, smooth_max
from allocenv.problems.experts.model import State, gpu_loads, gpu_loads_after, legal_targets, slot_loads

SLOT_FEATURES = (
    "is stop",
    "load of the replica / mean of all slots / 4, at most 4",
    "load of its GPU / mean - 1, x 4, at most 4",
    "is on the hottest GPU",
    "1 / replicas of its expert",
)
BIN_FEATURES = ("load / mean - 1, x 4, at most 4", "is the hottest", "is the coldest")
CONTEXT_FEATURES = ("hottest GPU / mean - 1, x 4, at most 4", "share of `max_copies` that is left")
PLACEMENT_FEATURES = (
    "decrease in the hottest GPU's load / its excess over the mean, at least -1",
    "the same for the 16-norm mean of all GPUs",
    "replaces a replica instead of exchanging two",
)
FEATURE_NAMES = FeatureNames(SLOT_FEATURES, BIN_FEATURES, CONTEXT_FEATURES, PLACEMENT_FEATURES)

LOAD_SCALE = 4.0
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
    excess = np.minimum(LOAD_SCALE * (loads - 1.0), MAX_FEATURE)
    hottest = loads.argmax()
    coldest = loads.argmin()

    slot_features = out.slots[row, :n_slots]
    slot_features[:, 1] = np.minimum(slot_loads(state, row) * n_slots / n_gpus / LOAD_SCALE, MAX_FEATURE)
    slot_features[:, 2] = excess[gpu_of]
    slot_features[:, 3] = gpu_of == hottest
    slot_features[:, 4] = 1.0 / state.n_replicas[row, placement]
    out.slots[row, stop_slot, 0] = 1.0
    out.slot_bin[row, :n_slots] = gpu_of

    out.bins[row, :, 0] = excess
    out.bins[row, hottest, 1] = 1.0
    out.bins[row, coldest, 2] = 1.0

    out.context[row, 0] = excess.max()
    out.context[row, 1] = 1.0 - state.n_changed[row] / max_copies

    # A slot can only run out of legal targets when the copy budget is nearly used up.
    out.slot_mask[row] = not state.stopped[row]
    if state.n_changed[row] > max_copies - MAX_CHANGES_PER_ACTION:
        out.slot_mask[row, :n_slots] = legal_targets(state, row, np.arange(n_slots), max_copies).any(axis=1)


def write_placement_features(state: State, row: int, source: int, n_gpus: int, out: FloatArray) -> None:
    """Write the features [P, 3] of copying the expert of slot `source` into each slot."""
    before = gpu_loads(state, row, n_gpus)
    after = gpu_loads_after(state, row, source, n_gpus)

    out[:, 0] = _relative_decrease(float(before.max()), after.max(axis=1))
    out[:, 1] = _relative_decrease(float(smooth_max(before)), smooth_max(after))
    out[:, 2] = state.n_replicas[row, state.placement[row]] > 1


def _relative_decrease(before: float, after: Array) -> Array:
    excess = max(before - 1.0, MIN_EXCESS)
    return np.maximum((before - after) / excess, -1.0)
