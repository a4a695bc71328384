"""The forward pass of `SetExtractor` as a kernel, for the most likely actions.

Shapes: B rows, S slots, N bins, L placements, W width; F, G, C and P features of a slot, a bin, the context
and a placement.
"""

from functools import cache, partial
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import nn

from allocenv.agents.acting.stop_rule import mask_unlikely_stop
from allocenv.agents.nn.changes import is_unchanged
from allocenv.agents.nn.definitions import SET_EXTRACTOR
from allocenv.agents.nn.layers import ONE, ZERO, add, dot, linear, relu
from allocenv.agents.nn.live_features import refusing_non_finite
from allocenv.agents.sb3.extractor import FORBIDDEN, SetExtractor
from allocenv.core import BoolArray, FloatArray, IntArray, Observation, Sizes
from allocenv.core.batch import Batch
from allocenv.core.observation import validate_finite
from allocenv.core.solving.compiled import Chooser, CompilablePolicy, LiveObservation
from allocenv.core.solving.rollout import Policy
from allocenv.jit import by_address, direct, kernel
from allocenv.wrappers.spaces import two_step_space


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
    placement_in: FloatArray  # P -> W
    placement_head: FloatArray  # [3, W + 1, W]  from the placement, the chosen slot and the summary
    placement_score: FloatArray  # [W + 1]
    has_stop_rule: bool  # whether its policy keeps the problem's; see `acting/stop_rule.py`

    @classmethod
    def of(cls, extractor: SetExtractor, has_stop_rule: bool = False) -> "FrozenSetNetwork":
        """Return a copy of an extractor's current weights."""
        arrays = [
            *_matrices(extractor.of_slot),
            *_matrices(extractor.of_bin),
            *_matrices(extractor.of_all),
            np.stack(_matrices(extractor.slot_score.first)),
            _matrices(extractor.slot_score.last)[0].ravel(),
            *_matrices(extractor.of_placement),
            np.stack(_matrices(extractor.placement_score.first)),
            _matrices(extractor.placement_score.last)[0].ravel(),
        ]
        return cls._make([*arrays, has_stop_rule])

    @property
    def width(self) -> int:
        """The number of units per hidden layer, W."""
        return len(self.slot_score) - 1

    def fits(self, sizes: Sizes) -> bool:
        """Return whether the weights suit observations of these sizes. The kernel does not check that."""
        n_inputs = [len(layer) - 1 for layer in (self.slot_in, self.bin_in, self.summary_in, self.placement_in)]
        expected = [sizes.slot_features, sizes.bin_features, 4 * self.width + sizes.context, sizes.placement_features]
        return n_inputs == expected

    def chooser(self, live: LiveObservation) -> Chooser:
        """Bind the network to an observation."""
        buffers = _Buffers.zeros(self, live.obs)
        choose = partial(direct(_choose, self, buffers, live), self, buffers, live)
        return refusing_non_finite(choose, live)


class FrozenSetPolicy:
    """A `Batch` policy with the network's most likely actions. On a few rows, it is many times faster than torch."""

    def __init__(self, network: FrozenSetNetwork) -> None:
        self.network = network

    def __call__(self, batch: Batch) -> IntArray:
        """Return the action (slot, placement) of each row, [B, 2]."""
        obs = batch.observe()
        validate_finite(obs._asdict())
        buffers = _Buffers.zeros(self.network, obs)
        actions = np.zeros((batch.n, 2), np.int32)

        _score_rows(self.network, buffers, obs)
        if self.network.has_stop_rule:
            mask_unlikely_stop(buffers.slot_scores, batch.problem)
        slots = buffers.slot_scores.argmax(axis=1).astype(np.int32)
        actions[:, 0] = slots

        features = batch.placement_features(slots)
        validate_finite({"placements": features})
        _choose_placements(self.network, buffers, batch.placement_mask(slots), features, actions)
        return actions

    def compiled_network(self, sizes: Sizes) -> FrozenSetNetwork | None:
        """Return the network, for problems that play whole episodes with it."""
        return self.network if self.network.fits(sizes) else None


def without_torch(policy: Policy, sizes: Sizes) -> Policy:
    """Return a set policy as a kernel, which chooses the same actions up to rounding; any other policy unchanged."""
    network = policy.compiled_network(sizes) if isinstance(policy, CompilablePolicy) else None
    return FrozenSetPolicy(network) if isinstance(network, FrozenSetNetwork) else policy


@by_address
class _Buffers(NamedTuple):
    slots: FloatArray  # [B, S, W]  the embeddings
    bins: FloatArray  # [B, N, W]
    summaries: FloatArray  # [B, W]
    slot_scores: FloatArray  # [B, S]
    pooled: FloatArray  # [4 W + C]
    vectors: tuple[FloatArray, ...]  # four of [W]  scratch space

    @classmethod
    def zeros(cls, network: FrozenSetNetwork, obs: Observation) -> "_Buffers":
        width = network.width
        return cls(
            slots=np.zeros((*obs.slots.shape[:2], width), np.float32),
            bins=np.zeros((*obs.bins.shape[:2], width), np.float32),
            summaries=np.zeros((len(obs.slots), width), np.float32),
            slot_scores=np.zeros(obs.slots.shape[:2], np.float32),
            pooled=np.zeros(len(network.summary_in) - 1, np.float32),
            vectors=tuple(np.zeros((4, width), np.float32)),
        )


def _matrices(module: nn.Module) -> list[FloatArray]:
    """Return the linear layers within a module, in order."""
    layers = [layer for layer in module.modules() if isinstance(layer, nn.Linear)]
    return [
        np.ascontiguousarray(np.vstack([layer.weight.detach().cpu().numpy().T, layer.bias.detach().cpu().numpy()]))
        for layer in layers
    ]


@kernel
def _choose(network: FrozenSetNetwork, buffers: _Buffers, live: LiveObservation) -> tuple[int, int]:
    _encode(network, buffers, live.obs, 0)
    slot = _score_slots(network, buffers, live.obs, 0)
    return slot, _best_placement(network, buffers, 0, slot, live.placement_mask[slot], live.placement_features[slot])


@kernel
def _score_rows(network: FrozenSetNetwork, buffers: _Buffers, obs: Observation) -> None:
    for row in range(len(obs.slots)):
        _encode(network, buffers, obs, row)
        _score_slots(network, buffers, obs, row)


@kernel
def _choose_placements(
    network: FrozenSetNetwork, buffers: _Buffers, masks: BoolArray, features: FloatArray, actions: IntArray
) -> None:
    """Complete the actions after `_score_rows`, given the masks [B, L] and features [B, L, P] of their slots."""
    for row in range(len(actions)):
        actions[row, 1] = _best_placement(network, buffers, row, int(actions[row, 0]), masks[row], features[row])


@kernel
def _encode(network: FrozenSetNetwork, buffers: _Buffers, obs: Observation, row: int) -> None:
    """Write the row's embeddings and its summary into the buffers."""
    pooled = buffers.pooled
    hidden = buffers.vectors[0]
    width = len(hidden)
    pooled_slots = pooled[: 2 * width]
    pooled_bins = pooled[2 * width : 4 * width]

    pooled[:] = 0.0
    _embed_and_pool(obs.slots[row], network.slot_in, network.slot_out, hidden, buffers.slots[row], pooled_slots)
    _embed_and_pool(obs.bins[row], network.bin_in, network.bin_out, hidden, buffers.bins[row], pooled_bins)
    add(pooled[4 * width :], obs.context[row], ONE)
    _mlp(buffers.summaries[row], pooled, network.summary_in, network.summary_out, hidden)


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
def _score_slots(network: FrozenSetNetwork, buffers: _Buffers, obs: Observation, row: int) -> int:
    """Write the row's `slot_scores`, and return the slot with the highest."""
    slots = buffers.slots[row]
    if len(slots) == 1:
        return 0

    summary = buffers.summaries[row]
    hidden, shared, term, _ = buffers.vectors
    linear(shared, summary, network.slot_head[2])

    scores = buffers.slot_scores[row]
    best_slot = 0
    for slot in range(len(slots)):
        scores[slot] = FORBIDDEN
        if obs.slot_mask[row, slot]:
            bin_index = obs.slot_bin[row, slot]
            n_bin_inputs = len(summary) if bin_index >= 0 else 0  # a slot without a bin has one of zeros

            linear(hidden, slots[slot], network.slot_head[0])
            linear(term, buffers.bins[row, bin_index, :n_bin_inputs], network.slot_head[1])
            scores[slot] = _score(hidden, term, shared, network.slot_score)
            if scores[slot] > scores[best_slot]:
                best_slot = slot
    return best_slot


@kernel
def _best_placement(
    network: FrozenSetNetwork, buffers: _Buffers, row: int, slot: int, mask: BoolArray, features: FloatArray
) -> int:
    slots = buffers.slots[row]
    summary = buffers.summaries[row]
    hidden, shared, term, embedding = buffers.vectors
    n_variants = len(mask) // buffers.bins.shape[1]
    n_slot_inputs = len(summary) if len(slots) > 1 else 0  # the summary already describes a single slot
    linear(term, slots[slot, :n_slot_inputs], network.placement_head[1])
    linear(shared, summary, network.placement_head[2])

    best_placement = 0
    best_score = -np.inf
    for placement in range(len(mask)):
        if mask[placement]:
            linear(embedding, features[placement], network.placement_in)
            add(embedding, buffers.bins[row, placement // n_variants], ONE)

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


def may_use_fast_forms(extractor: Any) -> bool:
    """Return whether `FrozenSetNetwork` computes the same as a `SetExtractor`."""
    if not extractor.has_fast_forms:
        return False
    return is_unchanged(extractor, SET_EXTRACTOR, lambda: _build_original(extractor.width, *extractor.feature_counts))


@cache
def _build_original(width: int, slot_features: int, bin_features: int, context: int, placement_features: int) -> Any:
    sizes = Sizes(
        slots=2,  # no weight depends on the first three
        bins=1,
        variants=1,
        slot_features=slot_features,
        bin_features=bin_features,
        context=context,
        placement_features=placement_features,
    )
    with torch.random.fork_rng(devices=[]):
        return SET_EXTRACTOR.original.SetExtractor(two_step_space(sizes), width)
