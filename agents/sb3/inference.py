"""The forward pass of `SetExtractor` as a kernel, for the most likely actions.

Shapes: B rows, S slots, N bins, L placements, A actions, W width; F, G, C and P features of a slot, a bin, the
context and a placement.
"""

from functools import cache, partial
from typing import Any, NamedTuple

import numpy as np
import torch

from allocenv.agents.acting.agent import Agent, ObservationPolicy, Observations
from allocenv.agents.acting.stop_rule import mask_unlikely_stop
from allocenv.agents.nn.changes import is_unchanged
from allocenv.agents.nn.definitions import SET_EXTRACTOR
from allocenv.agents.nn.layers import ONE, ZERO, add, dot, linear, relu
from allocenv.agents.nn.live_features import refusing_non_finite
from allocenv.agents.sb3.extractor import FORBIDDEN, SetExtractor
from allocenv.core import BoolArray, FloatArray, IntArray, Observation, Sizes
from allocenv.core.batch import Batch
from allocenv.core.observation import FEATURE_KEYS, validate_finite
from allocenv.core.solving.compiled import Chooser, LiveObservation
from allocenv.jit import by_address, direct, kernel
from allocenv.wrappers.spaces import PLACEMENT, StopRule, two_step_space

SCORE_TOLERANCE = 1e-5  # relative; actions whose scores are closer than this are tied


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

    @classmethod
    def of(cls, extractor: SetExtractor) -> FrozenSetNetwork:
        """Return a copy of an extractor's current weights."""
        slot_in, _, slot_out, _ = extractor.of_slot
        bin_in, _, bin_out, _ = extractor.of_bin
        summary_in, _, summary_out, _ = extractor.of_all
        return cls(
            slot_in=_matrix(slot_in),
            slot_out=_matrix(slot_out),
            bin_in=_matrix(bin_in),
            bin_out=_matrix(bin_out),
            summary_in=_matrix(summary_in),
            summary_out=_matrix(summary_out),
            slot_head=np.array([_matrix(layer) for layer in extractor.slot_score.first]),
            slot_score=_matrix(extractor.slot_score.last).ravel(),
            placement_in=_matrix(extractor.of_placement),
            placement_head=np.array([_matrix(layer) for layer in extractor.placement_score.first]),
            placement_score=_matrix(extractor.placement_score.last).ravel(),
        )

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
        buffers = _Buffers.zeros(self, live.obs, live.placement_mask.shape[1])
        choose = partial(direct(_choose, self, buffers, live), self, buffers, live)
        return refusing_non_finite(choose, live)

    def action_scores(self, obs: Observations) -> FloatArray:
        """Return the score of each action in the present stage, [B, A]; FORBIDDEN for an illegal one.

        The kernel does not check that the network `fits`, nor that the shapes and the indices of `obs` agree.
        """
        mask = np.array(obs["action_mask"], np.bool_, order="C")
        slots, bins, context, placements = (np.array(obs[key], np.float32, order="C") for key in FEATURE_KEYS)
        slot_bin = np.array(obs["slot_bin"], np.int32, order="C")
        observation = Observation(slots, bins, context, mask[:, : slots.shape[1]].copy(), slot_bin)

        is_placing = (obs["stage"][:, 0] == PLACEMENT) | (slots.shape[1] == 1)
        chosen_slots = np.maximum(obs["chosen"][:, 0], 0).astype(np.int32)
        buffers = _Buffers.zeros(self, observation, placements.shape[1])
        scores = np.full(mask.shape, FORBIDDEN, np.float32)
        _score_stages(self, buffers, observation, is_placing, chosen_slots, mask, placements, scores)
        return scores


class FrozenSetPolicy(ObservationPolicy):
    """A `Batch` policy with an agent's most likely actions. It encodes a state once for both steps of a decision."""

    def __init__(self, agent: Agent, network: FrozenSetNetwork, stop_rule: StopRule) -> None:
        super().__init__(agent)
        self.network = network
        self.stop_rule = stop_rule

    def __call__(self, batch: Batch) -> IntArray:
        """Return the action (slot, placement) of each row, [B, 2]."""
        obs = batch.observe()
        validate_finite(obs._asdict())
        buffers = _Buffers.zeros(self.network, obs, batch.problem.sizes.placements)

        _score_all_slots(self.network, buffers, obs)
        mask_unlikely_stop(buffers.slot_scores, self.stop_rule)
        slots = first_highest(buffers.slot_scores)

        features = batch.placement_features(slots)
        validate_finite({"placements": features})
        _score_all_placements(self.network, buffers, slots, batch.placement_mask(slots), features)
        return np.column_stack([slots, first_highest(buffers.placement_scores)])

    def compiled_network(self, sizes: Sizes) -> FrozenSetNetwork | None:
        """Return the network, for problems that play whole episodes with it."""
        return self.network if self.network.fits(sizes) else None


def first_highest(scores: FloatArray) -> IntArray:
    """Return the best column of each row of scores [B, n], as [B]. Of tied columns, it is the first."""
    columns = np.empty(len(scores), np.int32)
    _first_highest_by_row(np.ascontiguousarray(scores, np.float32), columns)
    return columns


@by_address
class _Buffers(NamedTuple):
    slots: FloatArray  # [B, S, W]  the embeddings
    bins: FloatArray  # [B, N, W]
    summaries: FloatArray  # [B, W]
    slot_scores: FloatArray  # [B, S]
    placement_scores: FloatArray  # [B, L]
    pooled: FloatArray  # [4 W + C]
    vectors: tuple[FloatArray, ...]  # four of [W]  scratch space

    @classmethod
    def zeros(cls, network: FrozenSetNetwork, obs: Observation, n_placements: int) -> _Buffers:
        width = network.width
        return cls(
            slots=np.zeros((*obs.slots.shape[:2], width), np.float32),
            bins=np.zeros((*obs.bins.shape[:2], width), np.float32),
            summaries=np.zeros((len(obs.slots), width), np.float32),
            slot_scores=np.zeros(obs.slots.shape[:2], np.float32),
            placement_scores=np.zeros((len(obs.slots), n_placements), np.float32),
            pooled=np.zeros(len(network.summary_in) - 1, np.float32),
            vectors=tuple(np.zeros((4, width), np.float32)),
        )


def _matrix(layer: Any) -> FloatArray:
    """Return a linear layer as [inputs + 1, outputs]. `predict` calls this in every step, as weights may change."""
    weight = layer.weight.numpy(force=True)
    matrix = np.empty((weight.shape[1] + 1, len(weight)), np.float32)
    matrix[:-1] = weight.T
    matrix[-1] = layer.bias.numpy(force=True)
    return matrix


@kernel
def _first_highest(scores: FloatArray) -> int:
    """Return the first index with the highest score. Equal actions get scores that differ by rounding."""
    highest = scores[0]
    for score in scores:
        highest = max(highest, score)

    threshold = highest - SCORE_TOLERANCE * max(abs(highest), 1.0)
    for index in range(len(scores)):
        if scores[index] >= threshold:
            return index
    return 0  # the scores are NaN


@kernel
def _first_highest_by_row(scores: FloatArray, columns: IntArray) -> None:
    for row in range(len(scores)):
        columns[row] = _first_highest(scores[row])


@kernel
def _choose(network: FrozenSetNetwork, buffers: _Buffers, live: LiveObservation) -> tuple[int, int]:
    _encode(network, buffers, live.obs, 0)
    _score_slots(network, buffers, live.obs, 0)
    slot = _first_highest(buffers.slot_scores[0])

    _score_placements(network, buffers, 0, slot, live.placement_mask[slot], live.placement_features[slot])
    return slot, _first_highest(buffers.placement_scores[0])


@kernel
def _score_all_slots(network: FrozenSetNetwork, buffers: _Buffers, obs: Observation) -> None:
    for row in range(len(obs.slots)):
        _encode(network, buffers, obs, row)
        _score_slots(network, buffers, obs, row)


@kernel
def _score_all_placements(
    network: FrozenSetNetwork, buffers: _Buffers, slots: IntArray, masks: BoolArray, features: FloatArray
) -> None:
    """After `_score_all_slots`, score the placements of slots [B], given their masks [B, L] and features [B, L, P]."""
    for row in range(len(slots)):
        _score_placements(network, buffers, row, int(slots[row]), masks[row], features[row])


@kernel
def _score_stages(
    network: FrozenSetNetwork,
    buffers: _Buffers,
    obs: Observation,
    is_placing: BoolArray,
    slots: IntArray,
    masks: BoolArray,
    features: FloatArray,
    scores: FloatArray,
) -> None:
    """Begin each row of `scores` [B, A] with those of its slots or, if it is placing, of its slot's placements."""
    for row in range(len(scores)):
        _encode(network, buffers, obs, row)
        if is_placing[row]:
            _score_placements(network, buffers, row, int(slots[row]), masks[row], features[row])
            stage_scores = buffers.placement_scores[row]
        else:
            _score_slots(network, buffers, obs, row)
            stage_scores = buffers.slot_scores[row]

        for action in range(len(stage_scores)):
            scores[row, action] = stage_scores[action]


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
def _score_slots(network: FrozenSetNetwork, buffers: _Buffers, obs: Observation, row: int) -> None:
    """Write the row's `slot_scores`."""
    slots = buffers.slots[row]
    if len(slots) == 1:
        return

    summary = buffers.summaries[row]
    hidden, shared, term, _ = buffers.vectors
    linear(shared, summary, network.slot_head[2])

    scores = buffers.slot_scores[row]
    for slot in range(len(slots)):
        scores[slot] = FORBIDDEN
        if obs.slot_mask[row, slot]:
            bin_index = obs.slot_bin[row, slot]
            n_bin_inputs = len(summary) if bin_index >= 0 else 0  # a slot without a bin has one of zeros

            linear(hidden, slots[slot], network.slot_head[0])
            linear(term, buffers.bins[row, bin_index, :n_bin_inputs], network.slot_head[1])
            scores[slot] = _score(hidden, term, shared, network.slot_score)


@kernel
def _score_placements(
    network: FrozenSetNetwork, buffers: _Buffers, row: int, slot: int, mask: BoolArray, features: FloatArray
) -> None:
    """Write the row's `placement_scores` for a slot."""
    slots = buffers.slots[row]
    summary = buffers.summaries[row]
    hidden, shared, term, embedding = buffers.vectors
    n_variants = len(features) // buffers.bins.shape[1]
    n_slot_inputs = len(summary) if len(slots) > 1 else 0  # the summary already describes a single slot
    linear(term, slots[slot, :n_slot_inputs], network.placement_head[1])
    linear(shared, summary, network.placement_head[2])

    scores = buffers.placement_scores[row]
    for placement in range(len(features)):
        scores[placement] = FORBIDDEN
        if mask[placement]:
            linear(embedding, features[placement], network.placement_in)
            add(embedding, buffers.bins[row, placement // n_variants], ONE)

            linear(hidden, embedding, network.placement_head[0])
            scores[placement] = _score(hidden, term, shared, network.placement_score)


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
