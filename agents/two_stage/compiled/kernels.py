"""The forward pass of the built-in network as kernels. They give the same scores as `network.py`.

Only the trees (a bin with its slots) that changed since the last observation are encoded again.

Shapes: B rows, S slots, N bins, L placements, D width, Q queries, C features of the context.
"""

from typing import NamedTuple

import numpy as np

from allocenv.agents.nn.layers import ONE, ZERO, add, dot, linear, relu
from allocenv.agents.two_stage.compiled.fused_weights import FusedWeights
from allocenv.core import Array, BoolArray, FloatArray, IntArray, Observation
from allocenv.core.solving.compiled import LiveObservation
from allocenv.jit import by_address, kernel

CLIP = 8.0  # attention scores are clipped before exp, which avoids searching for the maximum
FORBIDDEN = -1e9  # the logit of masked options
NEGLIGIBLE = 1e-12  # smaller attention weights are skipped, because subnormal numbers are slow


@by_address
class CachedEncoding(NamedTuple):
    """The cached activations for a batch's last observation, and scratch space."""

    slots: FloatArray  # [B, S, 2 D]  the hidden units of `embed_slot` and of `update_slot`
    slot_hidden: FloatArray  # [B, D, S]  before the global view is added
    bins: FloatArray  # [B, N, 3 D + Q]  the outputs of `bin_out`
    is_real_bin: BoolArray  # [B, N]  False for padding, i.e. bins whose features are all zero
    global_view: FloatArray  # [B, D]
    stale_slots: BoolArray  # [B, S]  slots changed by the last observation
    stale_bins: BoolArray  # [B, N]
    bin_scratch: FloatArray  # [N, 3 D + 2]  a bin's embedding, the weighted sum of its slots, their weight, its query
    view_scratch: FloatArray  # [(Q + 1) D + C]
    scratch: FloatArray  # [3, D]


@kernel
def score_slots(
    weights: FusedWeights, encoding: CachedEncoding, last_obs: Observation, obs: Observation, logits: FloatArray
) -> None:
    """Update the encoding from `last_obs` to `obs`, and write the stage-one logits [B, S]."""
    shared = encoding.scratch[0]
    n_slots = logits.shape[1]

    for row in range(len(logits)):
        # Encode only the bins and slots that have changed.
        _mark_stale(encoding.stale_slots[row], encoding.stale_bins[row], last_obs, obs, row)
        _encode_trees(weights, encoding, obs, row)

        # Compute the global view, and its contribution to every slot's hidden layer.
        view = encoding.global_view[row]
        _summarise_bins(
            encoding.view_scratch, encoding.bins[row], encoding.is_real_bin[row], obs.context[row], len(view)
        )
        linear(view, encoding.view_scratch, weights.global_view)
        relu(view)
        linear(shared, view, weights.slot_view)

        # The last layer, with the slots in the inner loop so that it is vectorised.
        row_logits = logits[row]
        for slot in range(n_slots):
            row_logits[slot] = weights.slot_out[-1]
        for j in range(len(shared)):
            hidden = encoding.slot_hidden[row, j]
            shift = shared[j]
            weight = weights.slot_out[j]
            for slot in range(n_slots):
                unit = hidden[slot] + shift
                row_logits[slot] += weight * (unit if unit > ZERO else ZERO)

        for slot in range(n_slots):
            if not obs.slot_mask[row, slot]:
                row_logits[slot] = FORBIDDEN


@kernel
def score_placements(
    weights: FusedWeights,
    encoding: CachedEncoding,
    chosen: IntArray,
    features: FloatArray,
    mask: BoolArray,
    out: FloatArray,
) -> None:
    """Write the stage-two logits of the chosen slots [B] into `out`, [B, L]."""
    for row in range(len(out)):
        _score_placements(weights, encoding, row, chosen[row], features[row], mask[row], out[row])


@kernel
def choose_action(
    weights: FusedWeights,
    encoding: CachedEncoding,
    last_obs: Observation,
    live: LiveObservation,
    slot_logits: FloatArray,
    placement_logits: FloatArray,
) -> tuple[int, int]:
    """Return the most likely slot and placement, and copy the observation into `last_obs` for the next call.

    The logits, [1, S] and [L], are scratch space.
    """
    score_slots(weights, encoding, last_obs, live.obs, slot_logits)
    slot = _argmax(slot_logits[0])

    _copy(last_obs.slots[0], live.obs.slots[0])
    _copy(last_obs.bins[0], live.obs.bins[0])
    _copy(last_obs.slot_bin, live.obs.slot_bin)

    features = live.placement_features[slot]
    _score_placements(weights, encoding, 0, slot, features, live.placement_mask[slot], placement_logits)
    return slot, _argmax(placement_logits)


@kernel
def predict_values(weights: FusedWeights, encoding: CachedEncoding, out: FloatArray) -> None:
    """Write the predicted returns into `out`, [B]."""
    hidden = encoding.scratch[0]
    for row in range(len(out)):
        linear(hidden, encoding.global_view[row], weights.value_hidden)
        relu(hidden)
        out[row] = dot(hidden, weights.value_out)


@kernel
def _score_placements(
    weights: FusedWeights,
    encoding: CachedEncoding,
    row: int,
    slot: int,
    features: FloatArray,
    mask: BoolArray,
    out: FloatArray,
) -> None:
    """Write the logits [L] of one slot's placements, given their features [L, P] and their mask [L]."""
    shared = encoding.scratch[0]
    inputs = encoding.scratch[1]
    hidden = encoding.scratch[2]
    width = len(shared)
    n_variants = len(mask) // encoding.bins.shape[1]

    linear(shared, encoding.slots[row, slot], weights.place_slot)
    linear(inputs, encoding.global_view[row], weights.place_view)
    add(shared, inputs, ONE)

    for placement in range(len(mask)):
        out[placement] = FORBIDDEN
        if mask[placement]:
            linear(inputs, features[placement], weights.place_features)
            add(inputs, encoding.bins[row, placement // n_variants, 2 * width : 3 * width], ONE)
            add(inputs, shared, ONE)
            relu(inputs)
            linear(hidden, inputs, weights.place_mix)
            relu(hidden)
            out[placement] = dot(hidden, weights.place_out)


@kernel
def _argmax(logits: FloatArray) -> int:
    best = 0
    for option in range(len(logits)):
        if logits[option] > logits[best]:
            best = option
    return best


@kernel
def _copy(target: Array, source: Array) -> None:
    for i in range(source.shape[0]):
        for j in range(source.shape[1]):
            target[i, j] = source[i, j]


@kernel
def _mark_stale(slots: BoolArray, bins: BoolArray, last_obs: Observation, obs: Observation, row: int) -> None:
    """Mark the slots [S] and bins [N] that changed between two observations, and the rest of their trees."""
    _mark_changed(bins, last_obs.bins[row], obs.bins[row])
    _mark_changed(slots, last_obs.slots[row], obs.slots[row])
    old_bin = last_obs.slot_bin[row]
    new_bin = obs.slot_bin[row]

    # A slot that has changed or moved makes its old and new bins stale.
    for slot in range(len(slots)):
        if slots[slot] or old_bin[slot] != new_bin[slot]:
            slots[slot] = True
            if old_bin[slot] >= 0:
                bins[old_bin[slot]] = True
            if new_bin[slot] >= 0:
                bins[new_bin[slot]] = True

    # A stale bin makes all its slots stale.
    for slot in range(len(slots)):
        if new_bin[slot] >= 0:
            slots[slot] = bins[new_bin[slot]]


@kernel
def _mark_changed(changed: BoolArray, before: FloatArray, after: FloatArray) -> None:
    """Mark the rows [n] that differ between two arrays [n, F]."""
    for i in range(len(changed)):
        differs = False
        for j in range(after.shape[1]):
            differs |= before[i, j] != after[i, j]
        changed[i] = differs


@kernel
def _encode_trees(weights: FusedWeights, encoding: CachedEncoding, obs: Observation, row: int) -> None:
    """Encode the row's stale bins and slots: a bin attends to its slots, then a slot reads its bin."""
    _embed_bins(weights, encoding, obs, row)
    _embed_and_pool_slots(weights, encoding, obs, row)
    _update_bins(weights, encoding, row)
    _update_slots(weights, encoding, obs, row)


@kernel
def _embed_bins(weights: FusedWeights, encoding: CachedEncoding, obs: Observation, row: int) -> None:
    width = encoding.scratch.shape[1]
    for bin_index in range(obs.bins.shape[1]):
        if encoding.stale_bins[row, bin_index]:
            scratch = encoding.bin_scratch[bin_index]
            linear(scratch, obs.bins[row, bin_index], weights.embed_bin)
            relu(scratch[:width])
            for j in range(width, 2 * width + 1):  # no slots are pooled yet
                scratch[j] = 0.0

            encoding.is_real_bin[row, bin_index] = False
            for j in range(obs.bins.shape[2]):
                encoding.is_real_bin[row, bin_index] |= obs.bins[row, bin_index, j] != 0


@kernel
def _embed_and_pool_slots(weights: FusedWeights, encoding: CachedEncoding, obs: Observation, row: int) -> None:
    """Embed each stale slot, and add it to its bin's sum with its attention weight."""
    width = encoding.scratch.shape[1]
    for slot in range(obs.slots.shape[1]):
        if encoding.stale_slots[row, slot]:
            embedding = encoding.slots[row, slot, :width]
            linear(embedding, obs.slots[row, slot], weights.embed_slot)
            relu(embedding)

            bin_index = obs.slot_bin[row, slot]
            if bin_index >= 0:
                scratch = encoding.bin_scratch[bin_index]
                query = scratch[2 * width + 1 :]
                if scratch[2 * width] == 0:  # computed at the first slot, since an empty bin needs no query
                    linear(query, scratch[:width], weights.query)
                attention = np.float32(np.exp(min(max(dot(embedding, query), -CLIP), CLIP)))
                add(scratch[width:], embedding, attention)
                scratch[2 * width] += attention


@kernel
def _update_bins(weights: FusedWeights, encoding: CachedEncoding, row: int) -> None:
    hidden = encoding.scratch[1]
    width = len(hidden)
    for bin_index in range(encoding.bins.shape[1]):
        if encoding.stale_bins[row, bin_index]:
            scratch = encoding.bin_scratch[bin_index]

            # Normalise the weighted sum of the slots. An empty bin has only its own embedding as input.
            total_attention = scratch[2 * width]
            n_inputs = width
            if total_attention > 0:
                n_inputs = 2 * width + 1
                for j in range(width, n_inputs):
                    scratch[j] /= total_attention

            # Compute the hidden layer, and then the output from the embedding and the hidden layer.
            linear(hidden, scratch[:n_inputs], weights.update_bin)
            relu(hidden)
            for j in range(width):
                scratch[width + j] = hidden[j]
            linear(encoding.bins[row, bin_index], scratch[: 2 * width], weights.bin_out)


@kernel
def _update_slots(weights: FusedWeights, encoding: CachedEncoding, obs: Observation, row: int) -> None:
    hidden = encoding.scratch[1]
    width = len(hidden)
    for slot in range(obs.slots.shape[1]):
        if encoding.stale_slots[row, slot]:
            units = encoding.slots[row, slot]
            linear(units[width:], units[:width], weights.update_slot)
            bin_index = obs.slot_bin[row, slot]
            if bin_index >= 0:
                add(units[width:], encoding.bins[row, bin_index, width : 2 * width], ONE)
            relu(units[width:])

            linear(hidden, units, weights.slot_hidden)
            for j in range(width):
                encoding.slot_hidden[row, j, slot] = hidden[j]


@kernel
def _summarise_bins(out: FloatArray, bins: FloatArray, is_real_bin: BoolArray, context: FloatArray, width: int) -> None:
    """Write the global view's inputs: each query's attention output, the mean bin encoding, and the context."""
    n_queries = bins.shape[1] - 3 * width
    for j in range(len(out)):
        out[j] = 0.0

    for query in range(n_queries):
        _attend(out[query * width : (query + 1) * width], bins, is_real_bin, 3 * width + query)

    mean = out[n_queries * width : (n_queries + 1) * width]
    n_real = ZERO
    for bin_index in range(len(bins)):
        if is_real_bin[bin_index]:
            add(mean, bins[bin_index, :width], ONE)
            n_real += ONE
    if n_real > 0:
        for j in range(width):
            mean[j] /= n_real

    for j in range(len(context)):  # not `add`, since an observation need not be contiguous
        out[(n_queries + 1) * width + j] = context[j]


@kernel
def _attend(out: FloatArray, bins: FloatArray, is_real_bin: BoolArray, score_column: int) -> None:
    """Add the softmax-weighted mean of the bin encodings to `out` [D], which must be zeroed."""
    max_score = np.float32(FORBIDDEN)
    for bin_index in range(len(bins)):
        if is_real_bin[bin_index] and bins[bin_index, score_column] > max_score:
            max_score = bins[bin_index, score_column]

    total = ZERO
    for bin_index in range(len(bins)):
        score = bins[bin_index, score_column] if is_real_bin[bin_index] else np.float32(FORBIDDEN)
        attention = np.exp(score - max_score)
        if attention > NEGLIGIBLE:
            add(out, bins[bin_index, : len(out)], attention)
            total += attention

    if total > 0:
        for j in range(len(out)):
            out[j] /= total
