"""Two-stage agent for training: imitation of an expert's plans, then SB3's PPO.

The moves up to the plan's next reward can often be made in any order. Stage one may therefore choose any of their
slots, but none of later moves: it should finish one macro-move before it starts another. A stop keeps its position.
Stage two learns the plan's placement for the next slot.

Slots that look the same count as one. They would otherwise share their probability, and greedy decoding would prefer a
worse slot of which there is only one.

A round plays fresh episodes, then learns from their steps in random order. Some episodes first follow the network's own
choices; the expert then plans from the states that they reach (DAgger: Ross et al., AISTATS 2011). The network thus
also learns to recover from its own mistakes.
"""

import inspect
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
import torch
from stable_baselines3 import PPO
from stable_baselines3.common.logger import Logger
from torch import Tensor
from torch.nn.functional import cross_entropy, mse_loss

from allocenv.agents.acting import Agent
from allocenv.agents.base import Phase
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.config.bounds import Coefficient, Size, Threshold, UnitInterval
from allocenv.agents.sb3.on_policy import OnPolicyAgent
from allocenv.agents.sb3.params import PPOParams
from allocenv.agents.two_stage.base_network import BaseTwoStageNetwork, ForwardPass, Widths
from allocenv.agents.two_stage.decoding import TwoStageActor, TwoStagePolicy, placements_of
from allocenv.agents.two_stage.network import TwoStageNetwork
from allocenv.agents.two_stage.ppo import StageTwo, TwoStageActorCritic, TwoStageBuffer
from allocenv.core import Array, BoolArray, FloatArray, Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.replay import replay
from allocenv.core.rollout import Policy
from allocenv.problems.registry import spec_of
from allocenv.utils.imports import import_subclass


@dataclass(frozen=True)
class Imitation:
    """Imitation settings."""

    rounds: int = 300  # of episodes, each on fresh instances
    rows: int = 32  # episodes per round
    epochs: int = 1  # passes over the steps of a round
    batch_size: int = 32  # steps per update
    wander: float = 0.5  # probability that an episode starts with the network's own choices
    learning_rate: float = 1e-3  # decays to zero along a half cosine
    value_weight: float = 0.005
    max_grad_norm: float = 1.0

    def __post_init__(self) -> None:
        if self.rounds < 0 or self.rows < 1 or not 0 <= self.wander <= 1:
            raise ValueError(
                f"Expected rounds >= 0, rows >= 1 and wander in [0, 1], "
                f"got {self.rounds}, {self.rows} and {self.wander}."
            )
        if self.epochs < 1 or self.batch_size < 1:
            raise ValueError(f"Expected epochs >= 1 and batch_size >= 1, got {self.epochs} and {self.batch_size}.")


class Examples(NamedTuple):
    """Steps of an expert: the fields of an `Observation`, then what is to be learned from them."""

    slots: FloatArray  # [n, S, F]
    bins: FloatArray  # [n, N, G]
    context: FloatArray  # [n, C]
    slot_mask: BoolArray  # [n, S]
    slot_bin: IntArray  # [n, S]
    acceptable: BoolArray  # [n, S]
    actions: IntArray  # [n, 2]
    placement_features: FloatArray  # [n, L, P]
    placement_mask: BoolArray  # [n, L]
    returns: FloatArray  # [n]

    def only(self, rows: Array) -> "Examples":
        return Examples._make(field[rows] for field in self)


class Imitator:
    """Trainer for imitation rounds. Its generators are seeded `[seed, round]`, so training can resume at any round."""

    def __init__(
        self, network: BaseTwoStageNetwork, problems: Sequence[Problem], settings: Imitation, seed: int = 0
    ) -> None:
        self.network, self.problems, self.settings, self.seed = network, problems, settings, seed
        self.optimizer = torch.optim.Adam(network.parameters(), settings.learning_rate, eps=1e-5, foreach=True)
        self.done = 0

    def run_round(self) -> dict[str, float]:
        """Play the episodes of one round, with the problems taking turns, and learn; return metrics for the log."""
        settings, rng = self.settings, np.random.default_rng([self.seed, self.done])
        turns = np.bincount((self.done * settings.rows + np.arange(settings.rows)) % len(self.problems))
        lessons = [self._play(self.problems[i], rows, rng) for i, rows in enumerate(turns.tolist()) if rows]
        figures, size = [], settings.batch_size
        for epoch in range(settings.epochs):
            batches = [(lesson, rows) for lesson in lessons for rows in _shuffled(len(lesson.actions), size, rng)]
            for i, at in enumerate(rng.permutation(len(batches))):
                lesson, rows = batches[at]
                self._set_learning_rate(self.done + (epoch + i / len(batches)) / settings.epochs)
                figures.append(self._learn(lesson.only(rows)))
        self.done += 1
        return {name: float(np.mean([each[name] for each in figures])) for name in figures[0]} if figures else {}

    def _set_learning_rate(self, rounds: float) -> None:
        share = min(rounds / max(self.settings.rounds, 1), 1.0)
        for group in self.optimizer.param_groups:
            group["lr"] = self.settings.learning_rate * 0.5 * (1 + np.cos(np.pi * share))

    def _play(self, problem: Problem, rows: int, rng: np.random.Generator) -> Examples:
        """Return the expert's steps in so many episodes."""
        batch, policy = Batch(problem, rows), TwoStagePolicy(self.network.for_decoding(), rng)
        episodes, steps = ExpertEpisodes(batch, rng, self.settings.wander), []
        while not episodes.over:
            seen = batch.observe()
            actions, taught = episodes.next_actions(policy(batch) if episodes.wandering.any() else None)
            slots = np.ascontiguousarray(actions[:, 0])
            features, mask = batch.placement_features(slots), placements_of(batch, slots)
            step = Examples(*seen, episodes.acceptable(), actions, features, mask, episodes.returns())
            steps.append(without_duplicates(step.only(taught & mask[np.arange(rows), actions[:, 1]])))
            episodes.step(actions)
        return Examples(*map(np.concatenate, zip(*steps, strict=True)))

    def _learn(self, examples: Examples) -> dict[str, float]:
        """Make one update."""
        network = self.network
        device = next(network.parameters()).device
        arrays = _without_padding(examples)._asdict()
        tensors = {name: torch.as_tensor(array, device=device) for name, array in arrays.items()}
        slot, placement = tensors["actions"].long().unbind(1)
        acceptable = tensors["acceptable"]

        outputs = ForwardPass(network, tensors)
        slot_logits = outputs.slot_logits()
        slot_loss = any_of(slot_logits, acceptable).mean()
        placement_logits = outputs.placement_logits(slot, tensors["placement_features"], tensors["placement_mask"])
        placement_loss = cross_entropy(placement_logits, placement)
        value_loss = mse_loss(outputs.value(), tensors["returns"])

        loss = slot_loss + placement_loss + self.settings.value_weight * value_loss
        self.optimizer.zero_grad()
        loss.backward()  # type: ignore[no-untyped-call]
        torch.nn.utils.clip_grad_norm_(network.parameters(), self.settings.max_grad_norm)
        self.optimizer.step()
        return {
            "slot_loss": slot_loss.item(),
            "placement_loss": placement_loss.item(),
            "value_loss": value_loss.item(),
            "slot_agreement": acceptable.gather(-1, slot_logits.argmax(-1, keepdim=True)).float().mean().item(),
        }


def _shuffled(n: int, size: int, rng: np.random.Generator) -> list[Array]:
    """Return the numbers below n in random order, in even parts of at most `size`."""
    return np.array_split(rng.permutation(n), -(-n // size)) if n else []


def without_duplicates(examples: Examples) -> Examples:
    """Return the examples with only the first of the legal slots that have the same features and bin left legal.

    It is acceptable if any of them was.
    """
    rows, slots = np.nonzero(examples.slot_mask)
    looks = np.column_stack([rows, examples.slot_bin[rows, slots], examples.slots[rows, slots]])
    as_bytes = np.ascontiguousarray(looks).view(f"V{looks.itemsize * looks.shape[1]}")[:, 0]  # faster than `axis=0`
    _, first, kind = np.unique(as_bytes, return_index=True, return_inverse=True)
    good = first[kind[examples.acceptable[rows, slots]]]
    mask, acceptable = np.zeros_like(examples.slot_mask), examples.acceptable & ~examples.slot_mask
    mask[rows[first], slots[first]] = acceptable[rows[good], slots[good]] = True
    return examples._replace(slot_mask=mask, acceptable=acceptable)


def _without_padding(examples: Examples) -> Examples:
    """Return the examples without the slots that matter in none of them, to save time."""
    kept: Array = np.logical_or.reduce(examples.slot_mask | examples.acceptable | (examples.slot_bin >= 0))
    slot, placement = examples.actions.T
    kept[slot] = True
    narrow = {name: getattr(examples, name)[:, kept] for name in ("slots", "slot_mask", "slot_bin", "acceptable")}
    return examples._replace(actions=np.column_stack([kept.cumsum()[slot] - 1, placement]), **narrow)


def any_of(logits: Tensor, acceptable: Tensor) -> Tensor:
    """Return minus the log-probability of choosing any acceptable option: [B], from logits and mask [B, S]."""
    return logits.logsumexp(-1) - logits.masked_fill(~acceptable, -torch.inf).logsumexp(-1)


class ExpertEpisodes:
    """Parallel episodes: some rows first follow the network, then every row follows the expert's plan to its end."""

    def __init__(self, batch: Batch, rng: np.random.Generator, wander: float) -> None:
        self.batch, self.rng = batch, rng
        self.instances: list[Instance] = [batch.problem.sample_instance(rng) for _ in range(batch.n)]
        batch.load(self.instances)
        self.at = 0
        horizon = batch.problem.max_steps
        wanders = rng.random(batch.n) < wander
        self.wander_until = np.where(wanders, rng.integers(0, horizon, batch.n), 0)
        self.plans: list[IntArray | None] = [None] * batch.n
        self.rewards: list[Array] = [np.zeros(0)] * batch.n
        self.place = np.zeros(batch.n, np.int64)  # position in the plan
        self.ended = np.zeros(batch.n, np.bool_)

    @property
    def wandering(self) -> BoolArray:
        return (self.at < self.wander_until) & ~self.ended

    @property
    def over(self) -> bool:
        return bool(self.ended.all())

    def next_actions(self, own: IntArray | None) -> tuple[IntArray, BoolArray]:
        """Return the action of each row [B, 2], and whether it is an expert's action to learn from [B]."""
        wandering = self.wandering
        actions = np.tile(np.array(self.batch.problem.noop_action, np.int32), (self.batch.n, 1))
        for b in np.flatnonzero(~self.ended).tolist():
            if wandering[b]:
                assert own is not None
                actions[b] = own[b]
                continue
            if self.plans[b] is None:
                self._plan(b)
            plan = self.plans[b]
            assert plan is not None
            if self.place[b] < len(plan):
                actions[b] = plan[self.place[b]]
        return actions, ~wandering & ~self.ended

    def acceptable(self) -> BoolArray:
        """Return the mask [B, S] of slots that the plan acts on until its next reward or stop.

        If the stop is next, only its slot is set. Moves before a stop may change places, but none of them may follow
        it. In a problem without a stop, the order is what there is to learn: only the next slot is set.
        """
        slots = np.zeros((self.batch.n, self.batch.problem.sizes.slots), np.bool_)
        stop = self.batch.problem.noop_action[0]
        for b, plan in enumerate(self.plans):
            at = self.place[b]
            if plan is None or at >= len(plan) or plan[at, 0] == stop:
                slots[b, stop] = True
                continue
            ends = np.flatnonzero((self.rewards[b][at:] > 0) | (plan[at:, 0] == stop))
            until = at + ends[0] + 1 if len(ends) else len(plan)
            slots[b, plan[at : until if self.batch.problem.may_stop else at + 1, 0]] = True
            slots[b, stop] = False
        return slots

    def returns(self) -> FloatArray:
        """Return the remaining reward of the expert's plan in each row: [B]."""
        return np.array([self.rewards[b][self.place[b] :].sum() for b in range(self.batch.n)], np.float32)

    def step(self, actions: IntArray) -> None:
        """Execute the actions; rows that have ended do not change."""
        wandering = self.wandering
        outcome = self.batch.step(actions)
        self.place += ~wandering
        self.at += 1
        self.ended |= outcome.terminated | outcome.truncated

    def _plan(self, b: int) -> None:
        problem, state = self.batch.problem, self.batch.state
        here = problem.snapshot(self.instances[b], state, b) if problem.has_snapshot else self.instances[b]
        expert = spec_of(problem).expert
        assert expert is not None
        plan, rewards = map(np.asarray, expert(problem, here, problem.steps_left(state, b), self.rng))
        name = f"{type(problem).__name__}.expert"
        if plan.size and (plan.shape, rewards.shape) != ((len(plan), 2), (len(plan),)):
            raise ValueError(f"{name}: expected actions [n, 2] and rewards [n], got {plan.shape} and {rewards.shape}.")
        plan = plan.astype(np.int32).reshape(-1, 2)
        if self.at == 0 and (refused := replay(problem, self.instances[b], plan).refused):
            raise ValueError(f"{name}: expected a legal plan, but {refused}.")
        self.plans[b], self.rewards[b] = plan, rewards


@dataclass(frozen=True)
class TwoStageParams(PPOParams):
    """Hyperparameters of the network, of imitation, and of PPO under SB3's names.

    `imitation_variants` are tables of problem parameters that differ from [params]. Each describes a kind of instance to imitate
    on; they take turns, one per episode. Without any, imitation uses the problem itself.

    `network` is a subclass of `allocenv.BaseTwoStageNetwork` as `module:Class`, in place of the built-in one. It is
    built with `network_kwargs`, and with `width` and `n_queries` if it has such arguments.
    """

    gamma: UnitInterval = 1.0  # episodes are short and their return is the objective
    clip_range: Threshold = 0.1
    vf_coef: Coefficient = 0.02  # values are in units of reward, up to dozens
    target_kl: Threshold | None = 0.02
    n_queries: Size = 8
    network: str | None = None
    network_kwargs: dict[str, Any] = field(default_factory=dict)
    macro_credit: bool = True
    imitation_rounds: int = 300
    imitation_rows: int = 32
    imitation_epochs: int = 1
    imitation_batch_size: int = 32
    imitation_rollin_prob: UnitInterval = 0.5
    imitation_learning_rate: float = 1e-3
    imitation_value_weight: float = 0.005
    imitation_variants: tuple[dict[str, Any], ...] = ()

    def __post_init__(self) -> None:
        _ = self.imitation  # validates the imitation settings

    @property
    def imitation(self) -> Imitation:
        return Imitation(
            rounds=self.imitation_rounds,
            rows=self.imitation_rows,
            epochs=self.imitation_epochs,
            batch_size=self.imitation_batch_size,
            wander=self.imitation_rollin_prob,
            learning_rate=self.imitation_learning_rate,
            value_weight=self.imitation_value_weight,
        )


class TwoStageAgent(OnPolicyAgent):
    """Agent that chooses a slot, then a placement for it; one network serves instances of any size."""

    algorithm = PPO
    Params = TwoStageParams
    two_step = False  # its policy makes both choices in one step

    def __init__(
        self, config: RunConfig, problem: Problem, logger: Logger, network: BaseTwoStageNetwork | None = None
    ) -> None:
        if network is not None:
            self.network = network
        super().__init__(config, problem, logger)

    @cached_property
    def network(self) -> BaseTwoStageNetwork:
        params = self.config.agent_params
        network_class: Any = TwoStageNetwork
        if params.network is not None:
            network_class = import_subclass(params.network, BaseTwoStageNetwork)

        arguments = {}
        for name in ("width", "n_queries"):
            value = getattr(params, name)
            if name in inspect.signature(network_class).parameters:
                arguments[name] = value
            elif value != getattr(TwoStageParams, name):
                expected = f"none: {network_class.__name__} has no such argument; use agent_params.network_kwargs"
                raise ConfigError(self.config.name, f"agent_params.{name}", value, expected)

        try:
            return network_class(Widths.of(self.problem.sizes), **(arguments | params.network_kwargs))  # type: ignore[no-any-return]
        except TypeError as error:
            expected = f"a network that can be built from `widths` and agent_params.network_kwargs ({error})"
            raise ConfigError(self.config.name, "agent_params.network", network_class.__name__, expected) from error

    @cached_property
    def stage_two(self) -> StageTwo:
        return StageTwo(self.env.batch)

    @cached_property
    def imitator(self) -> Imitator:
        params = self.config.agent_params
        if params.imitation_rounds and spec_of(self.problem).expert is None:
            expected = f"0: {self.config.problem} has no `expert` to imitate"
            raise ConfigError(self.config.name, "agent_params.imitation_rounds", params.imitation_rounds, expected)
        if params.imitation_rounds and params.imitation_rollin_prob and not self.problem.has_snapshot:
            expected = f"0: {self.config.problem} has no `snapshot` from which its expert could go on"
            raise ConfigError(
                self.config.name, "agent_params.imitation_rollin_prob", params.imitation_rollin_prob, expected
            )
        problems = [self._lesson(lesson) for lesson in params.imitation_variants] or [self.problem]
        return Imitator(self.network, problems, params.imitation, self.config.seed)

    def _lesson(self, changes: dict[str, Any]) -> Problem:
        """Return the problem with other parameters. Raises ConfigError."""
        problem: Any = self.problem  # a frozen dataclass, as every problem is
        try:
            changed: Problem = replace(problem, **changes)
        except (TypeError, ValueError) as error:
            expected = f"parameters of {self.config.problem} ({error})"
            raise ConfigError(self.config.name, "agent_params.imitation_variants", changes, expected) from error
        if Widths.of(changed.sizes) != self.network.widths:
            raise ConfigError(
                self.config.name, "agent_params.imitation_variants", changes, "as many features as with [params]"
            )
        return changed

    def choose_policy(self) -> tuple[Any, dict[str, Any]]:
        return TwoStageActorCritic, {"stage_two": self.stage_two, "network": self.network}

    def algorithm_kwargs(self) -> dict[str, Any]:
        buffer = {"stage_two": self.stage_two, "macro_credit": self.config.agent_params.macro_credit}
        return super().algorithm_kwargs() | {"rollout_buffer_class": TwoStageBuffer, "rollout_buffer_kwargs": buffer}

    @property
    def phases(self) -> tuple[Phase, ...]:
        a_round = self.config.agent_params.imitation_rows * self.imitator.problems[0].max_steps
        total = self.config.agent_params.imitation_rounds * a_round
        imitation = Phase("imitation", self.imitate, lambda: self.imitator.done * a_round, total)
        return ((imitation,) if total else ()) + super().phases

    def imitate(self) -> None:
        """Run one round of imitation and record its curves."""
        for name, value in self.imitator.run_round().items():
            self.model.logger.record(f"loss/imitation_{name}", value)

    def policy(self) -> Policy:
        return TwoStagePolicy(self.network.for_decoding())

    def actor(self) -> Agent:
        rng = np.random.default_rng(self.config.seed)
        return TwoStageActor(self.network.for_decoding(), self.problem, self.config.name, rng)

    def weights(self) -> Mapping[str, Any]:
        return self.network.state_dict()

    def load_weights(self, weights: Mapping[str, Any]) -> None:
        self.network.load_state_dict(weights)

    def state_dict(self) -> dict[str, Any]:
        imitation = {"optimizer": self.imitator.optimizer.state_dict(), "done": self.imitator.done}
        return super().state_dict() | {"imitation": imitation}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        super().load_state_dict(saved)
        self.imitator.optimizer.load_state_dict(saved["imitation"]["optimizer"])
        self.imitator.done = saved["imitation"]["done"]
