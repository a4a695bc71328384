"""The built-in two-stage network as kernels: a fast path for acting.

The kernels give the same scores as `network.py`, but need neither torch nor BLAS, which spend most of their time
between the products of such small matrices. Only what changed is encoded again.

Shapes: B instances, S slots, N bins, L placements, D width, Q queries; F, G, C and P features of a slot, a bin, the
context and a placement.
"""

from collections.abc import Mapping
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray, Observation
from allocenv.jit import kernel

CLIP = 8.0  # bound of attention scores before exp: avoids a search for the maximum
FORBIDDEN = -1e9  # logit of masked options
TRUNK = "trunk"  # a generalist's weights are called trunk/NAME, or PROBLEM/NAME in adapters
ZERO, ONE = np.float32(0), np.float32(1)  # literals would make the kernels compute in float64
NEGLIGIBLE = 1e-12  # weight in a mean whose largest weight is 1; subnormal numbers are slow


class FrozenNetwork(NamedTuple):
    """Weights of a `TwoStageNetwork` for acting: matrices [inputs + 1, outputs] whose last row is the bias.

    Linear layers that follow each other are multiplied out. A slot is therefore represented by the hidden units of
    `embed_slot` and `update_slot`, and the global view by those of `view`.
    """

    embed_slot: FloatArray  # F -> D
    embed_bin: FloatArray  # G -> D
    query: FloatArray  # D -> D + 1  weights and bias of a bin's attention to its slots
    update_bin: FloatArray  # 2 D + 1 -> D  from a bin, the mean of its slots, and whether it has any
    bin_out: FloatArray  # 2 D -> 3 D + Q  its encoding; what it adds to its slots and to its placements; its scores
    update_slot: FloatArray  # D -> D
    slot_hidden: FloatArray  # 2 D -> D
    whole: FloatArray  # (Q + 1) D + C -> D
    slot_view: FloatArray  # D -> D
    slot_out: FloatArray  # D -> 1
    place_slot: FloatArray  # 2 D -> D
    place_view: FloatArray  # D -> D
    place_features: FloatArray  # P -> D
    place_mix: FloatArray  # D -> D
    place_out: FloatArray  # D -> 1

    @classmethod
    def of(cls, weights: Mapping[str, Array]) -> "FrozenNetwork":
        """Return the network with the weights of a `state_dict`."""
        if "view.0.context" in weights:  # a generalist keeps these columns in its adapters
            weights = {**weights, "view.0.weight": np.hstack([weights["view.0.weight"], weights["view.0.context"]])}
        names = [name.removesuffix(".weight") for name in weights if name.endswith(".weight")]
        w = {name: np.vstack([weights[f"{name}.weight"].T, weights[f"{name}.bias"]], dtype=float) for name in names}
        n_queries, d = weights["queries"].shape
        first_slot, first_bin = w["embed_slot.2"], w["embed_bin.2"]
        slot, bin_ = _sum(first_slot, w["update_slot.2"]), _sum(first_bin, w["update_bin.2"])
        slot_key, slot_value = np.hsplit(_chain(first_slot, w["slot_key_value"]), 2)
        bin_key, bin_value = np.hsplit(w["bin_key_value"], 2)
        own = _chain(first_bin, np.delete(w["update_bin.0"], np.s_[d:-1], 0))
        scores = _chain(bin_, bin_key) @ weights["queries"].T / d**0.5
        *views, others = np.vsplit(w["view.0"], d * np.arange(1, n_queries + 1))
        layers = cls(
            embed_slot=w["embed_slot.0"],
            embed_bin=w["embed_bin.0"],
            query=_chain(first_bin, w["bin_query"]) @ slot_key.T / d**0.5,
            update_bin=np.vstack([own[:-1], slot_value @ w["update_bin.0"][d:-1], own[-1]]),
            bin_out=np.hstack([bin_, bin_ @ w["update_slot.0"][d:-1], _chain(bin_, w["place_bin"]), scores]),
            update_slot=_chain(first_slot, np.delete(w["update_slot.0"], np.s_[d:-1], 0)),
            slot_hidden=_chain(slot, w["slot_hidden"]),
            whole=_sum(*(bin_value @ view for view in views), others),
            slot_view=_chain(w["view.2"], w["slot_view"]),
            slot_out=w["slot_out"],
            place_slot=_chain(slot, w["place_slot"]),
            place_view=_chain(w["view.2"], w["place_view"]),
            place_features=w["place_features"],
            place_mix=w["place_mix"],
            place_out=w["place_out"],
        )
        return cls(*(np.ascontiguousarray(layer, np.float32) for layer in layers))

    def scorer(self, obs: Observation) -> "Scorer":
        """Return a scorer for observations of this shape."""
        return Scorer(self, obs)


def _chain(first: Array, second: Array) -> Array:
    """Return the layer that applies one layer after the other."""
    both: Array = first @ second[:-1]
    both[-1] += second[-1]
    return both


def _sum(*layers: Array) -> Array:
    """Return the layer that takes the inputs of all layers side by side, and adds their outputs."""
    return np.vstack([*(layer[:-1] for layer in layers), sum(layer[-1] for layer in layers)])


class Encoding(NamedTuple):
    """What the network has computed from a batch's last observation."""

    slots: FloatArray  # [B, S, 2 D]
    slot_hidden: FloatArray  # [B, D, S]  before the global view is added
    bins: FloatArray  # [B, N, 3 D + Q]  outputs of `bin_out`
    real: BoolArray  # [B, N]  bins that are not padding, i.e. have a feature other than zero
    whole: FloatArray  # [B, D]
    stale_slots: BoolArray  # [B, S]  those that the last observation changed
    stale_bins: BoolArray  # [B, N]
    bin_work: FloatArray  # [N, 3 D + 2]  inputs of `update_bin`, outputs of `query`
    view_work: FloatArray  # [(Q + 1) D + C]
    work: FloatArray  # [3, D]


class Scorer:
    """Logits of both stages for a sequence of observations of one shape. Raises ValueError for other features."""

    def __init__(self, network: FrozenNetwork, seen: Observation) -> None:
        (rows, n_slots, _), n_bins = seen.slots.shape, seen.bins.shape[1]
        d, outputs, n_view = network.whole.shape[1], network.bin_out.shape[1], len(network.whole) - 1
        _expect_features("a slot", seen.slots, len(network.embed_slot) - 1)
        _expect_features("a bin", seen.bins, len(network.embed_bin) - 1)
        _expect_features("the context", seen.context, n_view - (outputs - 3 * d + 1) * d)
        self.network = network
        self.seen = seen._replace(slots=np.full_like(seen.slots, np.nan), bins=np.full_like(seen.bins, np.nan))
        self.encoding = Encoding(
            slots=np.empty((rows, n_slots, 2 * d), np.float32),
            slot_hidden=np.empty((rows, d, n_slots), np.float32),
            bins=np.empty((rows, n_bins, outputs), np.float32),
            real=np.empty((rows, n_bins), np.bool_),
            whole=np.empty((rows, d), np.float32),
            stale_slots=np.empty((rows, n_slots), np.bool_),
            stale_bins=np.empty((rows, n_bins), np.bool_),
            bin_work=np.empty((n_bins, 3 * d + 2), np.float32),
            view_work=np.empty(n_view, np.float32),
            work=np.empty((3, d), np.float32),
        )

    def fits(self, seen: Observation) -> bool:
        """Return whether the observation has the shape of the earlier ones."""
        return all(now.shape == last.shape for now, last in zip(seen, self.seen, strict=True))

    def slot_logits(self, seen: Observation) -> FloatArray:
        """Return the stage-one logits [B, S]. The observation is kept until the next call and must not change."""
        if (largest := seen.slot_bin.max()) >= seen.bins.shape[1]:
            raise ValueError(f"Expected `slot_bin` below the number of bins, {seen.bins.shape[1]}, got {largest}.")
        logits = np.empty(seen.slot_mask.shape, np.float32)
        score_slots(self.network, self.encoding, self.seen, seen, logits)
        self.seen = seen
        return logits

    def placement_logits(self, chosen: IntArray, features: FloatArray, mask: BoolArray) -> FloatArray:
        """Return the stage-two logits [B, L] of slots [B] of the last observation: features [B, L, P], mask [B, L]."""
        _expect_features("a placement", features, len(self.network.place_features) - 1)
        logits = np.full(mask.shape, FORBIDDEN, np.float32)
        score_placements(self.network, self.encoding, chosen, features, mask, logits)
        return logits


def _expect_features(of: str, features: FloatArray, n: int) -> None:
    if features.shape[-1] != n:  # kernels do not check bounds
        raise ValueError(f"Expected {n} features of {of}, as in the network's training, got {features.shape[-1]}.")


@kernel
def score_slots(net, e, last, seen, logits):
    """Bring the encoding from the last observation to this one, and write the stage-one logits [B, S]."""
    view = e.work[0]
    for b in range(len(logits)):
        mark_stale(e.stale_slots[b], e.stale_bins[b], last, seen, b)
        encode_trees(net, e, seen, b)
        encode_whole(net.whole, e.bins[b], e.real[b], seen.context[b], e.view_work, e.whole[b])
        linear(view, e.whole[b], net.slot_view)
        row = logits[b]
        for s in range(len(row)):
            row[s] = net.slot_out[-1, 0]
        for j in range(len(view)):
            hidden, shift, weight = e.slot_hidden[b, j], view[j], net.slot_out[j, 0]
            for s in range(len(row)):
                unit = hidden[s] + shift
                row[s] += weight * (unit if unit > ZERO else ZERO)
        for s in range(len(row)):
            if not seen.slot_mask[b, s]:
                row[s] = FORBIDDEN


@kernel
def mark_stale(slots, bins, last, seen, b):
    """Mark the slots [S] and bins [N] that differ between two observations, and all others of their trees."""
    mark_changed(bins, last.bins[b], seen.bins[b])
    mark_changed(slots, last.slots[b], seen.slots[b])
    before, now = last.slot_bin[b], seen.slot_bin[b]
    for s in range(len(slots)):
        if slots[s] or before[s] != now[s]:
            slots[s] = True
            if before[s] >= 0:
                bins[before[s]] = True
            if now[s] >= 0:
                bins[now[s]] = True
    for s in range(len(slots)):
        if now[s] >= 0:
            slots[s] = bins[now[s]]


@kernel
def mark_changed(changed, before, now):
    """Mark the rows [n] that differ between two arrays [n, F]."""
    for i in range(len(changed)):
        differs = False
        for j in range(now.shape[1]):
            differs |= before[i, j] != now[i, j]
        changed[i] = differs


@kernel
def encode_trees(net, e, seen, b):
    """Encode the stale bins and slots of row b: a bin attends to its slots, then a slot learns of its bin."""
    d, hidden = e.work.shape[1], e.work[1]
    slots, bins, holder = e.stale_slots[b], e.stale_bins[b], seen.slot_bin[b]
    for n in range(len(bins)):
        if bins[n]:
            work = e.bin_work[n]
            linear(work, seen.bins[b, n], net.embed_bin)
            relu(work[:d])
            for j in range(d, 2 * d + 1):  # the weighted sum of its slots, and the sum of the weights
                work[j] = 0.0
            e.real[b, n] = False
            for j in range(seen.bins.shape[2]):
                e.real[b, n] |= seen.bins[b, n, j] != 0
    for s in range(len(slots)):
        if slots[s]:
            slot = e.slots[b, s, :d]
            linear(slot, seen.slots[b, s], net.embed_slot)
            relu(slot)
            if holder[s] >= 0:
                work = e.bin_work[holder[s]]
                query = work[2 * d + 1 :]
                if work[2 * d] == 0:  # a bin without slots needs no query
                    linear(query, work[:d], net.query)
                weight = np.float32(np.exp(min(max(dot(slot, query), -CLIP), CLIP)))
                add(work[d:], slot, weight)
                work[2 * d] += weight
    for n in range(len(bins)):
        if bins[n]:
            work = e.bin_work[n]
            total = work[2 * d]
            if total > 0:
                for j in range(d, 2 * d + 1):
                    work[j] /= total
            linear(hidden, work[: 2 * d + 1 if total > 0 else d], net.update_bin)
            relu(hidden)
            for j in range(d):
                work[d + j] = hidden[j]
            linear(e.bins[b, n], work[: 2 * d], net.bin_out)
    for s in range(len(slots)):
        if slots[s]:
            slot = e.slots[b, s]
            linear(slot[d:], slot[:d], net.update_slot)
            if holder[s] >= 0:
                add(slot[d:], e.bins[b, holder[s], d : 2 * d], ONE)
            relu(slot[d:])
            linear(hidden, slot, net.slot_hidden)
            for j in range(d):
                e.slot_hidden[b, j, s] = hidden[j]


@kernel
def encode_whole(layer, bins, real, context, inputs, whole):
    """Write the global view [D] of one instance: what each query sees of the real bins, their mean, the context."""
    d = len(whole)
    n_queries = bins.shape[1] - 3 * d
    for j in range(len(inputs)):
        inputs[j] = 0.0
    for q in range(n_queries + 1):
        mean, highest, total = inputs[q * d : (q + 1) * d], np.float32(FORBIDDEN), ZERO
        for n in range(len(bins) if q < n_queries else 0):
            if real[n] and bins[n, 3 * d + q] > highest:
                highest = bins[n, 3 * d + q]
        for n in range(len(bins)):
            weight = ONE if real[n] else ZERO
            if q < n_queries:
                weight = np.exp((bins[n, 3 * d + q] if real[n] else np.float32(FORBIDDEN)) - highest)
            if weight > NEGLIGIBLE:
                add(mean, bins[n, :d], weight)
                total += weight
        for j in range(d if total > 0 else 0):
            mean[j] /= total
    add(inputs[(n_queries + 1) * d :], context, ONE)
    linear(whole, inputs, layer)
    relu(whole)


@kernel
def score_placements(net, e, chosen, features, mask, logits):
    """Write the stage-two logits [B, L] of the legal placements."""
    shared, about, hidden = e.work[0], e.work[1], e.work[2]
    d, variants = len(shared), mask.shape[1] // e.bins.shape[1]
    for b in range(len(logits)):
        linear(shared, e.slots[b, chosen[b]], net.place_slot)
        linear(about, e.whole[b], net.place_view)
        add(shared, about, ONE)
        for i in range(mask.shape[1]):
            if mask[b, i]:
                linear(about, features[b, i], net.place_features)
                add(about, e.bins[b, i // variants, 2 * d : 3 * d], ONE)
                add(about, shared, ONE)
                relu(about)
                linear(hidden, about, net.place_mix)
                relu(hidden)
                logits[b, i] = dot(hidden, net.place_out[:, 0])


@kernel
def linear(out, x, layer):
    """Write the outputs of a layer to the start of `out`; inputs after the end of `x` are zero."""
    for j in range(layer.shape[1]):
        out[j] = layer[-1, j]
    fours = len(x) // 4 * 4
    for i in range(0, fours, 4):  # four inputs at a time, since loading and storing `out` takes most of the time
        a, b, c, d = x[i], x[i + 1], x[i + 2], x[i + 3]
        for j in range(layer.shape[1]):
            out[j] += (a * layer[i, j] + b * layer[i + 1, j]) + (c * layer[i + 2, j] + d * layer[i + 3, j])
    for i in range(fours, len(x)):
        add(out, layer[i], x[i])


@kernel
def add(out, x, factor):
    """Add a multiple of `x` to the start of `out`."""
    for j in range(len(x)):
        out[j] += factor * x[j]


@kernel
def dot(x, weights):
    """Return the product of x [n] with weights [n + 1] that end with a bias."""
    total = weights[-1]
    for j in range(len(x)):
        total += x[j] * weights[j]
    return total


@kernel
def relu(x):
    """Set negative values to zero."""
    for j in range(len(x)):
        x[j] = x[j] if x[j] > ZERO else ZERO
