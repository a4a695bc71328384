"""Decoding the logits of a two-stage network into actions.

Shapes: B instances, S slots, L placements, P features of a placement.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol, cast

import numpy as np

from allocenv.agents.acting.agent import Agent, Observations
from allocenv.agents.acting.masks import softmax
from allocenv.agents.acting.shapes import describe_shapes, feature_counts, shape_mismatch
from allocenv.agents.acting.stop_rule import mask_unlikely_stop, stop_action
from allocenv.agents.two_stage.compiled.inference import FrozenNetwork
from allocenv.agents.two_stage.compiled.kernels import FORBIDDEN
from allocenv.core import Array, BoolArray, FloatArray, IntArray, Observation, Problem, Sizes
from allocenv.core.batch import Batch
from allocenv.core.graph.graph import GRAPH, Graph
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.interface import view_number_of
from allocenv.core.solving.compiled import CompilablePolicy, CompiledNetwork
from allocenv.wrappers.conversion import from_dict
from allocenv.wrappers.spaces import PLACEMENT, stop_rule_of, two_step_space
from allocenv.wrappers.two_step import NO_CHOICE

TIE = 1e-4  # on a view, the first of logits this close counts as the highest. So an exported file decides alike.


class LogitScorer(Protocol):
    """Computes the masked logits of both stages for a sequence of observations."""

    @property
    def network(self) -> Decodable: ...

    def fits(self, obs: Observation, /) -> bool:
        """Return whether it can score an observation of this shape."""

    def slot_logits(self, obs: Observation, /) -> FloatArray:
        """Return the stage-one logits [B, S]."""

    def placement_logits(self, chosen: IntArray, features: FloatArray, mask: BoolArray) -> FloatArray:
        """Return the stage-two logits [B, L] for the chosen slots [B], given features [B, L, P] and a mask [B, L]."""

    def values(self) -> FloatArray:
        """Return the predicted returns [B] of the observation that was last passed to `slot_logits`."""


class Decodable(Protocol):
    """A network with fixed weights, either compiled or in torch."""

    def scorer(self, obs: Observation) -> LogitScorer:
        """Return a scorer for observations of this shape."""


class Scores(NamedTuple):
    """What a network of either kind makes of the present states. Illegal actions have the logit FORBIDDEN."""

    slot_logits: FloatArray  # [B, S]
    placement_logits: Callable[[IntArray], FloatArray]  # [B, L], for the chosen slots [B]
    values: Callable[[], FloatArray]  # the predicted returns, [B]
    return_bounds: FloatArray | float = np.inf  # a graph's bounds on the returns, [B]


class GraphDecodable(ABC):
    """A network with fixed weights that reads a problem's graph."""

    @abstractmethod
    def score(self, graph: Graph, n_slots: int, n_placements: int) -> Scores:
        """Score the decisions of a graph. Raises UserError if it has another schema than the network."""


type AnyDecodable = Decodable | GraphDecodable


@dataclass
class TwoStagePolicy:
    """A policy that decodes a two-stage network's logits into actions.

    Sampling implements risk-seeking decoding: as in VMR2L (EuroSys 2025, section 4.4), improbable actions are pruned,
    and because simulation is exact, the caller can keep the best row. All rows keep the rule of `acting/stop_rule.py`.

    Args:
        network: the network that scores the actions.
        rng: the generator for sampling. Row 0 is always greedy; with None, all rows are.
        slot_choices: the number of most likely slots to sample from.
        placement_choices: the number of most likely placements to sample from.
        temperature: the softmax temperature for sampling.
        has_critic: whether the network has learned its values, so that a beam search can rely on them.
        reward_scale: the unit of those values, in that of the problem's rewards.
        is_centred_by_waits: whether those values are of centred rewards, if the problem has a choice to wait.
    """

    network: AnyDecodable
    rng: np.random.Generator | None = None
    slot_choices: int = 12
    placement_choices: int = 8
    temperature: float = 1.0
    has_critic: bool = False
    reward_scale: float = 1.0
    is_centred_by_waits: bool = False
    _scorer: LogitScorer | None = field(default=None, repr=False)

    @property
    def reads_graph(self) -> bool:
        """Whether the network reads the graph, so that `rollout` limits the size of a batch."""
        return isinstance(self.network, GraphDecodable)

    def __call__(self, batch: Batch) -> IntArray:
        scores = self.score(batch)
        mask_unlikely_stop(scores.slot_logits, stop_rule_of(batch.problem))

        slots = self._pick(scores.slot_logits, self.slot_choices, batch.problem)
        placements = self._pick(scores.placement_logits(slots), self.placement_choices, batch.problem)
        return np.stack([slots, placements], axis=1)

    def score(self, batch: Batch) -> Scores:
        """Return the network's outputs for the batch. They are valid until its next step."""
        if isinstance(self.network, GraphDecodable):
            sizes = batch.problem.sizes
            return self.network.score(batch.graph().in_units_of(self.reward_scale), sizes.slots, sizes.placements)

        obs = batch.observe()
        if self._scorer is None or self._scorer.network is not self.network or not self._scorer.fits(obs):
            self._scorer = self.network.scorer(obs)
        scorer = self._scorer

        def placement_logits(slots: IntArray) -> FloatArray:
            return scorer.placement_logits(slots, batch.placement_features(slots), allowed_placements(batch, slots))

        return Scores(scorer.slot_logits(obs), placement_logits, scorer.values)

    def compiled_network(self, sizes: Sizes) -> CompiledNetwork | None:
        """Return the network's compiled form if it has one, and the policy takes its most likely actions."""
        if self.rng is not None:
            return None
        if isinstance(self.network, CompilablePolicy):
            return self.network.compiled_network(sizes)
        return self.network if isinstance(self.network, FrozenNetwork) else None

    def _pick(self, logits: FloatArray, top_k: int, problem: Problem) -> IntArray:
        """Choose one option per row, [B]. With a generator, all rows but the first sample from the `top_k` options."""
        choices: IntArray = _most_likely(logits, problem).astype(np.int32)
        if self.rng is None or len(logits) == 1:
            return choices

        top_options = np.argpartition(-logits[1:], min(top_k, logits.shape[1]) - 1)[:, :top_k]
        top_logits = np.take_along_axis(logits[1:], top_options, 1) / self.temperature
        sampled_ranks = (top_logits + self.rng.gumbel(size=top_logits.shape)).argmax(1)  # Gumbel-max trick
        choices[1:] = np.take_along_axis(top_options, sampled_ranks[:, None], 1)[:, 0]
        return choices


class TwoStageActor(Agent):
    """An agent that makes the same choices as `TwoStagePolicy`, using only observations.

    Args:
        network: the network that scores the actions.
        problem: the problem that defines the stop action. Observations may come from instances of other sizes.
        name: the name shown in tables and messages.
        rng: the generator for non-deterministic actions.
    """

    def __init__(self, network: AnyDecodable, problem: Problem, name: str, rng: np.random.Generator) -> None:
        super().__init__(name)
        self.network = network
        self.graph = isinstance(network, GraphDecodable)
        self.problem = problem
        self.rng = rng
        self._scorer: LogitScorer | None = None
        self._last_scored: tuple[Graph, Scores] | None = None

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_last_scored": None}  # scores hold local functions

    def act(self, obs: Observations, state: Any, episode_start: Array | None, deterministic: bool) -> tuple[Array, Any]:
        slot_logits, placement_logits = self._logits(obs)
        if deterministic:
            mask_unlikely_stop(slot_logits, stop_rule_of(self.problem))

        slots = self._pick(slot_logits, deterministic)
        placements = self._pick(placement_logits, deterministic)
        return np.where(obs["stage"][:, 0] == PLACEMENT, placements, slots), None

    def batch_probabilities(self, obs: Observations) -> Array:
        slot_logits, placement_logits = self._logits(obs)
        n_actions = obs["action_mask"].shape[1]
        is_placing = obs["stage"] == PLACEMENT
        return np.where(is_placing, softmax(placement_logits, n_actions), softmax(slot_logits, n_actions))

    def pair_probabilities(self, batch: Batch) -> Array:
        scores = TwoStagePolicy(self.network).score(batch)  # the network runs once for all slots
        sizes = batch.problem.sizes
        (slot_probabilities,) = softmax(scores.slot_logits, sizes.slots)

        probabilities = np.zeros((sizes.slots, sizes.placements))
        for slot in np.flatnonzero(slot_probabilities).astype(np.int32):
            placement_logits = scores.placement_logits(np.array([slot]))
            probabilities[slot] = slot_probabilities[slot] * softmax(placement_logits, sizes.placements)[0]
        return probabilities

    def view_number_for(self, problem: Problem) -> int | None:
        return view_number_of(self.problem)

    def _logits(self, obs: Observations) -> tuple[FloatArray, FloatArray]:
        """Return the masked logits of the slots [B, S] and the placements [B, L]. A row's stage says which count."""
        slot_logits, score_placements = self._score(obs)

        n_slots = slot_logits.shape[1]
        n_placements = obs["placements"].shape[1]
        is_placing = obs["stage"][:, 0] == PLACEMENT
        chosen_slots = obs["chosen"][:, 0].clip(0, n_slots - 1).astype(np.int32)
        mask = obs["action_mask"][:, :n_placements].astype(bool) & is_placing[:, None]
        slot_logits[obs["action_mask"][:, :n_slots] == 0] = FORBIDDEN

        if self.problem.has_stop_slot:
            stop = stop_action(self.problem, n_slots, n_placements)
            may_stop = mask[:, stop[1]]  # the caller may have forbidden it
            _allow_only_stop(mask, np.where(may_stop, chosen_slots, NO_CHOICE), stop)

        return slot_logits, score_placements(chosen_slots, mask)

    def _score(self, obs: Observations) -> tuple[FloatArray, Callable[[IntArray, BoolArray], FloatArray]]:
        """Return the slots' logits, and a function that gives the placements' for the chosen slots and a mask."""
        if isinstance(self.network, GraphDecodable):
            scores = self._graph_scores(self.network, obs)
            slot_logits = scores.slot_logits.copy()  # the caller masks them
            return slot_logits, lambda slots, mask: np.where(mask, scores.placement_logits(slots), FORBIDDEN)

        # The scorer keeps the observation, so it needs a copy.
        observation = Observation._make(array.copy() for array in from_dict(obs))
        if self._scorer is None or not self._scorer.fits(observation):
            space = two_step_space(self.problem.sizes).spaces
            if feature_counts(obs) != feature_counts(space):
                advice = f"It was trained on {type(self.problem).__name__}; use that problem and its parameters."
                raise shape_mismatch(self.name, describe_shapes(space), describe_shapes(obs, batched=True), advice)
            self._scorer = self.network.scorer(observation)

        scorer = self._scorer
        return scorer.slot_logits(observation), lambda slots, mask: scorer.placement_logits(
            slots, obs["placements"], mask
        )

    def _graph_scores(self, network: GraphDecodable, obs: Observations) -> Scores:
        """Return the scores of the graph. Both steps of a decision share their graph, so the network runs once."""
        graph = cast(Graph, obs[GRAPH])
        if self._last_scored is not None and (obs["stage"] == PLACEMENT).all():
            last_graph, last_scores = self._last_scored
            if graph is last_graph or graph == last_graph:  # vector environments copy it
                return last_scores

        scores = network.score(graph, obs["slots"].shape[1], obs["placements"].shape[1])
        has_second_step = obs["slots"].shape[1] > 1
        self._last_scored = (graph, scores) if has_second_step else None
        return scores

    def _pick(self, logits: FloatArray, deterministic: bool) -> Array:
        if deterministic:
            return _most_likely(logits, self.problem)

        choices: Array = (logits + self.rng.gumbel(size=logits.shape)).argmax(axis=1)  # Gumbel-max trick
        return choices


def _most_likely(logits: FloatArray, problem: Problem) -> Array:
    """Return the best column of each row, [B]."""
    ranking = logits >= logits.max(axis=1, keepdims=True) - TIE if isinstance(problem, EpisodeProblem) else logits
    columns: Array = ranking.argmax(axis=1)
    return columns


def allowed_placements(batch: Batch, slots: IntArray) -> BoolArray:
    """Return the mask [B, L] of placements that an agent may choose for the slots [B].

    These are the legal placements, except that the stop slot allows only the stop action. Otherwise an agent could undo
    what it had started, return to the same state, and loop forever.
    """
    mask = batch.placement_mask(slots)
    if batch.problem.has_stop_slot:
        _allow_only_stop(mask, slots, batch.problem.noop_action)
    return mask


def _allow_only_stop(mask: BoolArray, slots: IntArray, stop: tuple[int, int]) -> None:
    """In rows of `mask` [B, L] that chose the stop slot, mask out every placement except the stop placement."""
    is_stop = slots == stop[0]
    mask[is_stop] = False
    mask[is_stop, stop[1]] = True
