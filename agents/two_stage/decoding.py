"""Actions from the logits of a two-stage network.

Shapes: B instances, S slots, L placements, P features of a placement.
"""

from dataclasses import dataclass, field
from typing import Any, Protocol

import numpy as np

from allocenv.agents.acting import Agent, Observations
from allocenv.agents.two_stage.kernels import FORBIDDEN
from allocenv.core import Array, BoolArray, FloatArray, IntArray, Observation, Problem
from allocenv.core.batch import Batch
from allocenv.wrappers.conversion import from_dict
from allocenv.wrappers.two_step import PLACEMENT

MIN_STOP_PROBABILITY = 0.8


class Scores(Protocol):
    """Masked logits of both stages, for one observation after the other."""

    @property
    def network(self) -> "Decodable": ...

    def fits(self, obs: Observation, /) -> bool:
        """Return whether it can score an observation of this shape."""

    def slot_logits(self, obs: Observation, /) -> FloatArray:
        """Return the stage-one logits [B, S]."""

    def placement_logits(self, chosen: IntArray, features: FloatArray, mask: BoolArray) -> FloatArray:
        """Return the stage-two logits [B, L] of slots [B] of the last observation: features [B, L, P], mask [B, L]."""


class Decodable(Protocol):
    """Fixed weights of a network, compiled or in torch."""

    def scorer(self, obs: Observation) -> Scores:
        """Return a scorer for observations of this shape."""


@dataclass
class TwoStagePolicy:
    """Policy that decodes the actions of a two-stage network.

    Without a generator, every choice is the most likely one. With one, row 0 stays greedy and the other rows sample,
    each stage among its `slot_choices` and `placement_choices` most likely options. This is risk-seeking decoding:
    VMR2L (EuroSys 2025, section 4.4) prunes improbable actions by quantiles; simulation is exact, so the best row is
    kept.

    Slots in `barred` [B, S] are not chosen. The policy stops only if that is more likely than
    `MIN_STOP_PROBABILITY`: the probability of continuing is spread over many slots, and the stop would beat each
    of them alone.
    """

    network: Decodable
    rng: np.random.Generator | None = None
    slot_choices: int = 12
    placement_choices: int = 8
    temperature: float = 1.0
    barred: BoolArray | None = None
    _scorer: Scores | None = field(default=None, repr=False)

    def __call__(self, batch: Batch) -> IntArray:
        obs = batch.observe()
        if self._scorer is None or self._scorer.network is not self.network or not self._scorer.fits(obs):
            self._scorer = self.network.scorer(obs)

        slot_logits = self._scorer.slot_logits(obs)
        if self.barred is not None:
            slot_logits[self.barred] = FORBIDDEN
        if batch.problem.has_stop_slot:
            _mask_unlikely_stop(slot_logits, batch.problem.noop_action[0])
        slots = self._pick(slot_logits, self.slot_choices)

        features = batch.placement_features(slots)
        placement_logits = self._scorer.placement_logits(slots, features, placements_of(batch, slots))
        placements = self._pick(placement_logits, self.placement_choices)
        return np.stack([slots, placements], axis=1)

    def _pick(self, logits: FloatArray, top_k: int) -> IntArray:
        """Return the most likely option [B]; with a generator, a sample of the `top_k` in all rows but the first."""
        choices: IntArray = logits.argmax(1).astype(np.int32)
        if self.rng is None or len(logits) == 1:
            return choices

        top_options = np.argpartition(-logits[1:], min(top_k, logits.shape[1]) - 1)[:, :top_k]
        top_logits = np.take_along_axis(logits[1:], top_options, 1) / self.temperature
        sampled = (top_logits + self.rng.gumbel(size=top_logits.shape)).argmax(1)  # a sample of the softmax
        choices[1:] = np.take_along_axis(top_options, sampled[:, None], 1)[:, 0]
        return choices


class TwoStageActor(Agent):
    """Agent that makes the choices of `TwoStagePolicy` from observations alone.

    Args:
        problem: says which action stops; observations may come from instances of other sizes.
        rng: for choices that are not deterministic.
    """

    def __init__(self, network: Decodable, problem: Problem, name: str, rng: np.random.Generator) -> None:
        super().__init__(name)
        self.network = network
        self.problem = problem
        self.rng = rng
        self._scorer: Scores | None = None

    def act(self, obs: Observations, state: Any, episode_start: Array | None, deterministic: bool) -> tuple[Array, Any]:
        observation = Observation._make(array.copy() for array in from_dict(obs))  # the scorer keeps it
        if self._scorer is None or not self._scorer.fits(observation):
            self._scorer = self.network.scorer(observation)
        slot_logits = self._scorer.slot_logits(observation)

        n_rows, n_slots = slot_logits.shape
        n_placements = obs["placements"].shape[1]
        if "stage" in obs:
            is_placing = obs["stage"][:, 0] == PLACEMENT
            chosen = obs["chosen"][:, 0].clip(0, n_slots - 1).astype(np.int32)
        else:
            is_placing = np.ones(n_rows, bool)
            chosen = np.zeros(n_rows, np.int32)
        mask = obs["action_mask"][:, :n_placements].astype(bool) & is_placing[:, None]

        if self.problem.has_stop_slot:
            stop = self._stop_action(n_slots, n_placements)
            _mask_unlikely_stop(slot_logits, stop[0])
            _allow_only_stop(mask, chosen, stop)

        placement_logits = self._scorer.placement_logits(chosen, np.ascontiguousarray(obs["placements"]), mask)
        slots = self._pick(slot_logits, deterministic)
        placements = self._pick(placement_logits, deterministic)
        return np.where(is_placing, placements, slots), None

    def _stop_action(self, n_slots: int, n_placements: int) -> tuple[int, int]:
        """Return the stop at this size: a slot or placement that is the last in the problem is so at every size."""
        slot, placement = self.problem.noop_action
        if slot == self.problem.sizes.slots - 1:
            slot = n_slots - 1
        if placement == self.problem.sizes.placements - 1:
            placement = n_placements - 1
        return slot, placement

    def _pick(self, logits: FloatArray, deterministic: bool) -> Array:
        noise = 0.0 if deterministic else self.rng.gumbel(size=logits.shape)  # gives a sample of the softmax
        choices: Array = (logits + noise).argmax(axis=1)
        return choices


def placements_of(batch: Batch, slots: IntArray) -> BoolArray:
    """Return the mask [B, L] of placements that an agent may choose for the slots [B].

    These are the legal ones, but the slot of the stop allows only the stop: an agent that takes back what it began is
    where it was, and could repeat that forever.
    """
    mask = batch.placement_mask(slots)
    if batch.problem.has_stop_slot:
        _allow_only_stop(mask, slots, batch.problem.noop_action)
    return mask


def _allow_only_stop(mask: BoolArray, slots: IntArray, stop: tuple[int, int]) -> None:
    """Leave only the stop's placement in the rows of the mask [B, L] whose slot [B] is the stop's."""
    stopping = slots == stop[0]
    mask[stopping] = False
    mask[stopping, stop[1]] = True


def _mask_unlikely_stop(logits: FloatArray, stop_slot: int) -> None:
    """Mask the stop in the rows of the logits [B, S] in which it is not more likely than `MIN_STOP_PROBABILITY`."""
    odds = np.exp(logits - logits.max(1, keepdims=True))
    is_unlikely = odds[:, stop_slot] <= MIN_STOP_PROBABILITY * odds.sum(1)
    logits[is_unlikely, stop_slot] = FORBIDDEN
