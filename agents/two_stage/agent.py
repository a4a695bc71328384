"""Two-stage agent for training: imitation of an expert's plans, then SB3's PPO.

The moves up to the plan's next reward can often be made in any order. Stage one may therefore choose any of their
slots, but none of later moves: it should finish one macro-move before it starts another. A stop keeps its position.
Stage two learns the plan's placement for the next slot.

Episodes are replayed, never stored: the environment is faster than reading them back. Some rows first follow the
network's own choices; the expert then plans from the states that they reach (DAgger: Ross et al., AISTATS 2011). The
network thus also learns to recover from its own mistakes.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import numpy as np
import torch
from stable_baselines3 import PPO
from stable_baselines3.common.logger import Logger
from torch import Tensor
from torch.nn.functional import cross_entropy, mse_loss

from allocenv.agents import Phase
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.sb3 import OnPolicyAgent, PPOParams
from allocenv.agents.two_stage import TwoStagePolicy, placements_of
from allocenv.agents.two_stage.network import (
    StageTwo,
    TwoStageActorCritic,
    TwoStageBuffer,
    TwoStageNetwork,
    Widths,
    real_bins,
)
from allocenv.core import Array, BoolArray, Instance, IntArray, Observation, Problem
from allocenv.core.rollout import Batch, Policy


@dataclass(frozen=True)
class Imitation:
    """Imitation settings."""

    rounds: int = 300  # of episodes, each on fresh instances
    rows: int = 32  # parallel episodes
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


class Imitator:
    """Trainer for imitation rounds. Its generators are seeded `[seed, round]`, so training can resume at any round."""

    def __init__(
        self, network: TwoStageNetwork, problems: Sequence[Problem], settings: Imitation, seed: int = 0
    ) -> None:
        self.network, self.settings, self.seed = network, settings, seed
        self.batches = [Batch(problem, settings.rows) for problem in problems]
        self.optimizer = torch.optim.Adam(network.parameters(), settings.learning_rate, eps=1e-5)
        self.done = 0

    def run_round(self) -> dict[str, float]:
        """Imitate one batch of episodes and return metrics for the log."""
        batch = self.batches[self.done % len(self.batches)]
        rng = np.random.default_rng([self.seed, self.done])
        self._set_learning_rate()
        figures = _Figures()
        episodes = ExpertEpisodes(batch, rng, self.settings.wander)
        own_draws = np.random.default_rng(int(rng.integers(2**31)))
        while not episodes.over:
            seen = batch.observe()
            own = TwoStagePolicy(self.network.for_decoding(), own_draws)(batch) if episodes.wandering.any() else None
            actions, taught = episodes.next_actions(own)
            mask = placements_of(batch, np.ascontiguousarray(actions[:, 0]))
            taught &= mask[np.arange(batch.n), actions[:, 1]]
            if taught.any():
                figures.add(self._learn(batch, seen, actions, mask, episodes.acceptable(), episodes.returns(), taught))
            episodes.step(actions)
        self.done += 1
        return figures.means()

    def _set_learning_rate(self) -> None:
        share = self.done / max(self.settings.rounds, 1)
        for group in self.optimizer.param_groups:
            group["lr"] = self.settings.learning_rate * 0.5 * (1 + np.cos(np.pi * min(share, 1.0)))

    def _learn(
        self,
        batch: Batch,
        seen: Observation,
        actions: IntArray,
        mask: BoolArray,
        acceptable: BoolArray,
        returns: Array,
        taught: BoolArray,
    ) -> dict[str, float]:
        features = batch.placement_features(np.ascontiguousarray(actions[:, 0]))
        real = np.flatnonzero((seen.slot_mask | (seen.slot_bin >= 0)).any(0))  # drop padding to save time
        observation = _of_slots(seen, taught, real)
        slot = torch.from_numpy(np.searchsorted(real, actions[taught, 0]))
        placement = torch.from_numpy(actions[taught, 1].astype(np.int64))
        slot_logits, placement_logits, value = evaluate(
            self.network, observation, slot, torch.from_numpy(features[taught]), torch.from_numpy(mask[taught])
        )
        accepted = torch.from_numpy(acceptable[taught][:, real])
        slot_loss = any_of(slot_logits, accepted).mean()
        placement_loss = cross_entropy(placement_logits, placement)
        value_loss = mse_loss(value, torch.from_numpy(returns[taught].astype(np.float32)))
        loss = slot_loss + placement_loss + self.settings.value_weight * value_loss
        self.optimizer.zero_grad()
        loss.backward()  # type: ignore[no-untyped-call]
        torch.nn.utils.clip_grad_norm_(self.network.parameters(), self.settings.max_grad_norm)
        self.optimizer.step()
        agree = accepted.gather(-1, slot_logits.argmax(-1, keepdim=True)).float().mean()
        return {
            "slot_loss": slot_loss.item(),
            "placement_loss": placement_loss.item(),
            "value_loss": value_loss.item(),
            "slot_agreement": agree.item(),
        }


def evaluate(
    network: TwoStageNetwork, seen: Observation, slots: Tensor, features: Tensor, mask: Tensor
) -> tuple[Tensor, Tensor, Tensor]:
    """Return the logits of both stages, the second for the given slots, and the value."""
    bins = torch.from_numpy(seen.bins)
    trees = network.encode_trees(torch.from_numpy(seen.slots), bins, torch.from_numpy(seen.slot_bin))
    whole = network.encode_whole(trees, real_bins(bins), torch.from_numpy(seen.context))
    slot_logits = network.slot_logits(trees, whole, torch.from_numpy(seen.slot_mask))
    return slot_logits, network.placement_logits(trees, whole, slots, features, mask), network.value(whole)


def any_of(logits: Tensor, acceptable: Tensor) -> Tensor:
    """Return minus the log-probability of choosing any acceptable option: [B], from logits and mask [B, S]."""
    return logits.logsumexp(-1) - logits.masked_fill(~acceptable, -torch.inf).logsumexp(-1)


def _of_slots(seen: Observation, rows: BoolArray, slots: Array) -> Observation:
    """Return an observation restricted to some rows and slots."""
    return Observation(
        slots=seen.slots[rows][:, slots],
        bins=seen.bins[rows],
        context=seen.context[rows],
        slot_mask=seen.slot_mask[rows][:, slots],
        slot_bin=seen.slot_bin[rows][:, slots],
    )


class ExpertEpisodes:
    """Parallel episodes: some rows first follow the network, then every row follows the expert's plan to its end."""

    def __init__(self, batch: Batch, rng: np.random.Generator, wander: float) -> None:
        self.batch, self.rng = batch, rng
        self.instances: list[Instance] = [batch.problem.draw(rng) for _ in range(batch.n)]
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
        it.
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
            slots[b, plan[at:until, 0]] = True
            slots[b, stop] = False
        return slots

    def returns(self) -> Array:
        """Return the remaining reward of the expert's plan in each row: [B]."""
        return np.array([self.rewards[b][self.place[b] :].sum() for b in range(self.batch.n)])

    def step(self, actions: IntArray) -> None:
        """Execute the actions; rows that have ended do not change."""
        wandering = self.wandering
        outcome = self.batch.step(actions)
        self.place += ~wandering
        self.at += 1
        self.ended |= outcome.terminated | outcome.truncated

    def _plan(self, b: int) -> None:
        problem, state = self.batch.problem, self.batch.state
        here = problem.snapshot(self.instances[b], state, b)
        self.plans[b], self.rewards[b] = problem.expert(here, problem.steps_left(state, b), self.rng)


class _Figures:
    """Running means of the metrics of a round's steps."""

    def __init__(self) -> None:
        self.sums: dict[str, float] = {}
        self.n = 0

    def add(self, figures: dict[str, float]) -> None:
        for name, value in figures.items():
            self.sums[name] = self.sums.get(name, 0.0) + value
        self.n += 1

    def means(self) -> dict[str, float]:
        return {name: total / max(self.n, 1) for name, total in self.sums.items()}


@dataclass(frozen=True)
class TwoStageParams(PPOParams):
    """Hyperparameters of the network, of imitation, and of PPO under SB3's names.

    `lessons` are tables of problem parameters that differ from [params]. Each describes a kind of instance to imitate
    on; they take turns, one per round. Without any, imitation uses the problem itself.
    """

    gamma: float = 1.0  # episodes are short and their return is the objective
    clip_range: float = 0.1
    vf_coef: float = 0.02  # values are in units of reward, up to dozens
    target_kl: float | None = 0.02
    n_queries: int = 8
    macro_credit: bool = True
    imitation_rounds: int = 300
    imitation_rows: int = 32
    imitation_wander: float = 0.5
    imitation_learning_rate: float = 1e-3
    imitation_value_weight: float = 0.005
    lessons: tuple[dict[str, Any], ...] = ()

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.n_queries < 1:
            raise ValueError(f"Expected n_queries >= 1, got {self.n_queries}.")
        _ = self.imitation  # validates the imitation settings

    @property
    def imitation(self) -> Imitation:
        return Imitation(
            rounds=self.imitation_rounds,
            rows=self.imitation_rows,
            wander=self.imitation_wander,
            learning_rate=self.imitation_learning_rate,
            value_weight=self.imitation_value_weight,
        )


class TwoStageAgent(OnPolicyAgent):
    """Agent that chooses a slot, then a placement for it; one network serves instances of any size."""

    algorithm = PPO
    Params = TwoStageParams
    policy_class = TwoStageActorCritic

    def __init__(
        self, config: RunConfig, problem: Problem, logger: Logger, network: TwoStageNetwork | None = None
    ) -> None:
        if network is not None:
            self.network = network
        super().__init__(config, problem, logger)

    @cached_property
    def network(self) -> TwoStageNetwork:
        params = self.config.agent_params
        return TwoStageNetwork(Widths.of(self.problem.sizes), params.width, params.n_queries)

    @cached_property
    def stage_two(self) -> StageTwo:
        return StageTwo(self.env.batch)

    @cached_property
    def imitator(self) -> Imitator:
        params = self.config.agent_params
        if params.imitation_rounds and type(self.problem).expert is Problem.expert:
            expected = f"0: {self.config.problem} has no `expert` to imitate"
            raise ConfigError(self.config.name, "agent_params.imitation_rounds", params.imitation_rounds, expected)
        problems = [self._lesson(lesson) for lesson in params.lessons] or [self.problem]
        return Imitator(self.network, problems, params.imitation, self.config.seed)

    def _lesson(self, changes: dict[str, Any]) -> Problem:
        """Return the problem with other parameters. Raises ConfigError."""
        problem: Any = self.problem  # a frozen dataclass, as every problem is
        try:
            changed: Problem = replace(problem, **changes)
        except (TypeError, ValueError) as error:
            expected = f"parameters of {self.config.problem} ({error})"
            raise ConfigError(self.config.name, "agent_params.lessons", changes, expected) from error
        return changed

    def policy_arguments(self) -> dict[str, Any]:
        return {"stage_two": self.stage_two, "network": self.network}

    def arguments(self) -> dict[str, Any]:
        buffer = {"stage_two": self.stage_two, "macro_credit": self.config.agent_params.macro_credit}
        return super().arguments() | {"rollout_buffer_class": TwoStageBuffer, "rollout_buffer_kwargs": buffer}

    @property
    def phases(self) -> tuple[Phase, ...]:
        a_round = self.config.agent_params.imitation_rows * self.imitator.batches[0].problem.max_steps
        total = self.config.agent_params.imitation_rounds * a_round
        imitation = Phase("imitation", self.imitate, lambda: self.imitator.done * a_round, total)
        return ((imitation,) if total else ()) + super().phases

    def imitate(self) -> None:
        """Run one round of imitation and record its curves."""
        for name, value in self.imitator.run_round().items():
            self.model.logger.record(f"loss/imitation_{name}", value)

    def policy(self) -> Policy:
        return TwoStagePolicy(self.network.for_decoding())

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
