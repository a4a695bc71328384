"""The forward pass of `SetExtractor` as a kernel, for the most likely action on a single observation.

Shapes: S slots, N bins, V variants, L placements, W width; F, G, C and P features of a slot, a bin, the context and a
placement.
"""

from functools import partial
from typing import NamedTuple

import numpy as np
from torch import nn

from allocenv.agents.layers import ONE, ZERO, add, dot, linear, relu
from allocenv.agents.live_features import refusing_non_finite
from allocenv.agents.sb3.extractor import SetExtractor
from allocenv.core import FloatArray, Sizes
from allocenv.core.compiled import Chooser, LiveObservation
from allocenv.jit import by_address, direct, kernel


@by_address
class FrozenSetNetwork(NamedTuple):
    """The weights of a `SetExtractor`. Linear layers are matrices [inputs + 1, outputs] whose last row is the bias."""

    slot_in: FloatArray  # F -> W
    slot_out: FloatArray
    bin_in: FloatArray  # G -> W
    bin_out: FloatArray
    summary_in: FloatArray  # 4 W + C -> W
    summary_out: FloatArray
    slot_head: FloatArray  # [3, W + 1, W]  from the slot, its bin and the summary
    slot_score: FloatArray  # [W + 1]
    variants: FloatArray  # [V, W]
    placement_in: FloatArray  # P -> W
    placement_head: FloatArray  # [3, W + 1, W]  from the placement, the chosen slot and the summary
    placement_score: FloatArray  # [W + 1]

    @classmethod
    def of(cls, extractor: SetExtractor) -> "FrozenSetNetwork":
        """Return a copy of an extractor's current weights."""
        arrays = [
            *_matrices(extractor.of_slot),
            *_matrices(extractor.of_bin),
            *_matrices(extractor.of_all),
            np.stack(_matrices(extractor.slot_score.first)),
            _matrices(extractor.slot_score.last)[0].ravel(),
            extractor.of_variant.weight.detach().cpu().numpy().copy(),
            *_matrices(extractor.of_placement),
            np.stack(_matrices(extractor.placement_score.first)),
            _matrices(extractor.placement_score.last)[0].ravel(),
        ]
        return cls._make(arrays)

    def fits(self, sizes: Sizes) -> bool:
        """Return whether the weights suit observations of these sizes. The kernel does not check that."""
        width = self.variants.shape[1]
        n_inputs = [len(layer) - 1 for layer in (self.slot_in, self.bin_in, self.summary_in, self.placement_in)]
        expected = [sizes.slot_features, sizes.bin_features, 4 * width + sizes.context, sizes.placement_features]
        return n_inputs == expected and len(self.variants) == sizes.variants

    def chooser(self, live: LiveObservation) -> Chooser:
        """Bind the network to an observation."""
        width = self.variants.shape[1]
        buffers = _Buffers(
            slots=np.zeros((live.obs.slots.shape[1], width), np.float32),
            bins=np.zeros((live.obs.bins.shape[1], width), np.float32),
            pooled=np.zeros(len(self.summary_in) - 1, np.float32),
            vectors=np.zeros((5, width), np.float32),
        )
        choose = partial(direct(_choose, self, buffers, live), self, buffers, live)
        return refusing_non_finite(choose, live)


@by_address
class _Buffers(NamedTuple):
    slots: FloatArray  # [S, W]  the embeddings
    bins: FloatArray  # [N, W]
    pooled: FloatArray  # [4 W + C]
    vectors: FloatArray  # [5, W]  the summary, and scratch space


def _matrices(module: nn.Module) -> list[FloatArray]:
    """Return the linear layers within a module, in order."""
    layers = [layer for layer in module.modules() if isinstance(layer, nn.Linear)]
    return [
        np.ascontiguousarray(np.vstack([layer.weight.detach().cpu().numpy().T, layer.bias.detach().cpu().numpy()]))
        for layer in layers
    ]


@kernel
def _choose(network: FrozenSetNetwork, buffers: _Buffers, live: LiveObservation) -> tuple[int, int]:
    obs = live.obs
    pooled = buffers.pooled
    summary = buffers.vectors[0]
    hidden = buffers.vectors[1]
    width = len(summary)

    pooled[:] = 0.0
    _embed_and_pool(obs.slots[0], network.slot_in, network.slot_out, hidden, buffers.slots, pooled[: 2 * width])
    _embed_and_pool(obs.bins[0], network.bin_in, network.bin_out, hidden, buffers.bins, pooled[2 * width : 4 * width])
    add(pooled[4 * width :], obs.context[0], ONE)
    _mlp(summary, pooled, network.summary_in, network.summary_out, hidden)

    slot = _best_slot(network, buffers, live) if len(buffers.slots) > 1 else 0
    return slot, _best_placement(network, buffers, live, slot)


@kernel
def _mlp(out: FloatArray, inputs: FloatArray, first: FloatArray, second: FloatArray, hidden: FloatArray) -> None:
    linear(hidden, inputs, first)
    relu(hidden)
    linear(out, hidden, second)
    relu(out)


@kernel
def _embed_and_pool(
    features: FloatArray, first: FloatArray, second: FloatArray, hidden: FloatArray, out: FloatArray, pooled: FloatArray
) -> None:
    """Embed each row of `features` into `out`. Write the mean and the maximum, without padding, into `pooled`."""
    width = len(hidden)
    n_present = ZERO

    for i in range(len(features)):
        _mlp(out[i], features[i], first, second, hidden)

        is_present = False
        for j in range(features.shape[1]):
            is_present |= features[i, j] != 0
        if is_present:
            n_present += ONE
            add(pooled, out[i], ONE)
            for j in range(width):
                pooled[width + j] = max(pooled[width + j], out[i, j])

    for j in range(width):
        pooled[j] /= max(n_present, ONE)


@kernel
def _best_slot(network: FrozenSetNetwork, buffers: _Buffers, live: LiveObservation) -> int:
    summary, hidden, shared, term, _ = buffers.vectors
    linear(shared, summary, network.slot_head[2])

    best_slot = 0
    best_score = -np.inf
    for slot in range(len(buffers.slots)):
        if live.obs.slot_mask[0, slot]:
            bin_index = live.obs.slot_bin[0, slot]
            n_bin_inputs = len(summary) if bin_index >= 0 else 0  # a slot without a bin has one of zeros

            linear(hidden, buffers.slots[slot], network.slot_head[0])
            linear(term, buffers.bins[bin_index, :n_bin_inputs], network.slot_head[1])
            score = _score(hidden, term, shared, network.slot_score)
            if score > best_score:
                best_slot = slot
                best_score = score
    return best_slot


@kernel
def _best_placement(network: FrozenSetNetwork, buffers: _Buffers, live: LiveObservation, slot: int) -> int:
    summary, hidden, shared, term, embedding = buffers.vectors
    n_variants = len(network.variants)
    n_slot_inputs = len(summary) if len(buffers.slots) > 1 else 0  # the summary already describes a single slot
    linear(term, buffers.slots[slot, :n_slot_inputs], network.placement_head[1])
    linear(shared, summary, network.placement_head[2])

    best_placement = 0
    best_score = -np.inf
    for placement in range(live.placement_mask.shape[1]):
        if live.placement_mask[slot, placement]:
            linear(embedding, live.placement_features[slot, placement], network.placement_in)
            add(embedding, buffers.bins[placement // n_variants], ONE)
            add(embedding, network.variants[placement % n_variants], ONE)

            linear(hidden, embedding, network.placement_head[0])
            score = _score(hidden, term, shared, network.placement_score)
            if score > best_score:
                best_placement = placement
                best_score = score
    return best_placement


@kernel
def _score(hidden: FloatArray, second: FloatArray, third: FloatArray, weights: FloatArray) -> float:
    """Return the output of a `ScoreHead`, given the three terms of its hidden layer. The first is overwritten."""
    add(hidden, second, ONE)
    add(hidden, third, ONE)
    relu(hidden)
    return dot(hidden, weights)
