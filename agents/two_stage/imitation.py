"""Imitation of an expert by a two-stage network.

A round plays new episodes, then learns from their steps in random order. Stage one learns to choose any slot that is
acceptable (see `ExpertEpisodes.acceptable`), stage two the expert's placement, and the value head the plan's return.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import cross_entropy, mse_loss

from allocenv.agents.two_stage.base_network import BaseTwoStageNetwork, ForwardPass
from allocenv.agents.two_stage.decoding import TwoStagePolicy, allowed_placements
from allocenv.agents.two_stage.examples import Examples, concatenate, without_duplicates
from allocenv.agents.two_stage.expert_episodes import ExpertEpisodes
from allocenv.core import Array, Problem
from allocenv.core.batch import Batch
from allocenv.utils.errors import UserError


@dataclass(frozen=True)
class Imitation:
    """The imitation hyperparameters."""

    rounds: int = 300
    rows: int = 32  # episodes per round
    epochs: int = 1  # passes over the steps of a round
    batch_size: int = 32  # steps per update
    rollin_prob: float = 0.5  # the probability that an episode starts with the network's own choices
    learning_rate: float = 1e-3  # decays to zero along a half cosine
    value_weight: float = 0.005
    max_grad_norm: float = 1.0

    def __post_init__(self) -> None:
        if self.rounds < 0 or self.rows < 1 or not 0 <= self.rollin_prob <= 1:
            raise UserError(
                f"Expected rounds >= 0, rows >= 1 and rollin_prob in [0, 1], "
                f"got {self.rounds}, {self.rows} and {self.rollin_prob}."
            )
        if self.epochs < 1 or self.batch_size < 1:
            raise UserError(f"Expected epochs >= 1 and batch_size >= 1, got {self.epochs} and {self.batch_size}.")


class Imitator:
    """Trains a network round by round. Each round is seeded with `[seed, round]`, so training can resume at any round.

    Args:
        network: the network to train in place.
        problems: variants of one problem, used in rotation from episode to episode.
        settings: the hyperparameters.
        seed: the random seed for the instances, the roll-ins and the example order.
    """

    def __init__(
        self, network: BaseTwoStageNetwork, problems: Sequence[Problem], settings: Imitation, seed: int = 0
    ) -> None:
        self.network = network
        self.problems = problems
        self.settings = settings
        self.seed = seed
        self.optimizer = torch.optim.Adam(network.parameters(), settings.learning_rate, eps=1e-5, foreach=True)
        self.rounds_done = 0

    def run_round(self) -> dict[str, float]:
        """Play the episodes of one round and learn from them. Return the mean losses, for the log."""
        settings = self.settings
        rng = np.random.default_rng([self.seed, self.rounds_done])
        datasets = self._collect(rng)

        update_metrics = []
        for epoch in range(settings.epochs):
            # Variants may differ in size, so a minibatch comes from one of them.
            minibatches = [
                (examples, indices)
                for examples in datasets
                for indices in _shuffled_indices(len(examples.actions), settings.batch_size, rng)
            ]
            for position, index in enumerate(rng.permutation(len(minibatches))):
                self._set_learning_rate(self.rounds_done + (epoch + position / len(minibatches)) / settings.epochs)
                examples, indices = minibatches[index]
                update_metrics.append(self._learn(examples.take(indices)))

        self.rounds_done += 1
        if not update_metrics:
            return {}
        return {name: float(np.mean([metrics[name] for metrics in update_metrics])) for name in update_metrics[0]}

    def _collect(self, rng: np.random.Generator) -> list[Examples]:
        """Collect this round's examples, with one dataset per problem variant that is played."""
        episode_numbers = self.rounds_done * self.settings.rows + np.arange(self.settings.rows)
        episodes_per_problem = np.bincount(episode_numbers % len(self.problems), minlength=len(self.problems))
        return [
            self._play(problem, n_episodes, rng)
            for problem, n_episodes in zip(self.problems, episodes_per_problem.tolist(), strict=True)
            if n_episodes
        ]

    def _play(self, problem: Problem, n_episodes: int, rng: np.random.Generator) -> Examples:
        """Return the expert's steps in new episodes."""
        batch = Batch(problem, n_episodes)
        policy = TwoStagePolicy(self.network.for_decoding(), rng)
        episodes = ExpertEpisodes(batch, rng, self.settings.rollin_prob)

        steps = []
        while not episodes.all_ended:
            obs = batch.observe()
            network_actions = policy(batch) if episodes.rolling_in.any() else None
            actions, from_expert = episodes.next_actions(network_actions)

            slots = np.ascontiguousarray(actions[:, 0])
            features = batch.placement_features(slots)
            mask = allowed_placements(batch, slots)
            step = Examples(*obs, episodes.acceptable(), actions, features, mask, episodes.returns())

            is_allowed = mask[np.arange(n_episodes), actions[:, 1]]
            steps.append(without_duplicates(step.take(from_expert & is_allowed)))
            episodes.step(actions)
        return concatenate(steps)

    def _set_learning_rate(self, fractional_round: float) -> None:
        progress = min(fractional_round / max(self.settings.rounds, 1), 1.0)
        for group in self.optimizer.param_groups:
            group["lr"] = self.settings.learning_rate * 0.5 * (1 + np.cos(np.pi * progress))

    def _learn(self, examples: Examples) -> dict[str, float]:
        """Take one gradient step on a minibatch, and return its losses."""
        device = next(self.network.parameters()).device
        tensors = {name: torch.as_tensor(array, device=device) for name, array in examples._asdict().items()}
        slot, placement = tensors["actions"].long().unbind(1)
        acceptable = tensors["acceptable"]

        outputs = ForwardPass(self.network, tensors)
        slot_logits = outputs.slot_logits()
        slot_loss = any_of_loss(slot_logits, acceptable).mean()
        placement_logits = outputs.placement_logits(slot, tensors["placement_features"], tensors["placement_mask"])
        placement_loss = cross_entropy(placement_logits, placement)
        value_loss = mse_loss(outputs.value(), tensors["returns"])

        loss = slot_loss + placement_loss + self.settings.value_weight * value_loss
        self.optimizer.zero_grad()
        loss.backward()  # type: ignore[no-untyped-call]
        torch.nn.utils.clip_grad_norm_(self.network.parameters(), self.settings.max_grad_norm)
        self.optimizer.step()

        is_acceptable = acceptable.gather(-1, slot_logits.argmax(-1, keepdim=True))
        return {
            "slot_loss": slot_loss.item(),
            "placement_loss": placement_loss.item(),
            "value_loss": value_loss.item(),
            "slot_agreement": is_acceptable.float().mean().item(),
        }


def any_of_loss(logits: Tensor, acceptable: Tensor) -> Tensor:
    """Return the negative log-probability [B] of choosing any acceptable option, from logits and a mask [B, S]."""
    return logits.logsumexp(-1) - logits.masked_fill(~acceptable, -torch.inf).logsumexp(-1)


def _shuffled_indices(n: int, batch_size: int, rng: np.random.Generator) -> list[Array]:
    """Return the indices below `n` in random order, in even parts of at most `batch_size`."""
    if n == 0:
        return []
    return np.array_split(rng.permutation(n), math.ceil(n / batch_size))
