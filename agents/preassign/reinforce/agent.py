"""The agent `preassign`: the paper's two stages, with three changes of ours.

1. Both stages learn by REINFORCE from groups of attempts at single rounds, instead of soft actor-critic (`learner.py`).
2. Their inputs relate each entity to the team that it would join (`inputs.py`).
3. A profitable team waits unless its net value exceeds a learned price (`waiting.py`).

Two rules, which are ours too and tuned by hand, prepare it for heavier loads than it is trained on: the price fades as
the queue of tasks grows, and training charges for travel time. In addition, the raw inputs are standardised, and a team
drops the members that it can spare.

`network.py` decides a round with the stages of `stages.py`, whose single choices are in `choices.py`.

Shapes: B episodes or rounds, P terms of the price.
"""

from typing import Any

import numpy as np
import torch
from stable_baselines3.common.logger import Logger

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.preassign.base import PreassignAgent
from allocenv.agents.preassign.observation import NO_TASK, Dispatches, RawObservation
from allocenv.agents.preassign.reinforce.choices import GREEDY
from allocenv.agents.preassign.reinforce.learner import Learner
from allocenv.agents.preassign.reinforce.network import N_STAGES, ReinforceNetwork
from allocenv.agents.preassign.reinforce.params import ReinforceSettings
from allocenv.agents.preassign.reinforce.waiting import N_PRICE_TERMS, perturbation_basis, price_step
from allocenv.core import Array, LongArray, Problem
from allocenv.wrappers.conversion import as_dict

FINAL_NOISE_SHARE = 0.2  # of `price_noise`, at the end of a run whose learning rate decays


class ReinforceAgent(ReinforceSettings, PreassignAgent):
    """The pre-assign agent whose price of waiting learns from whole episodes, and its stages from their rounds."""

    network_class = ReinforceNetwork
    network: ReinforceNetwork

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        super().__init__(config, problem, logger)

        params = config.agent_params
        self.network = self.network_class(self.n_features, params.width)
        self.learner = Learner(self.network, params.assignments, params.draws, params.entropy)
        self.perturbation_basis = np.zeros((N_PRICE_TERMS, N_PRICE_TERMS))  # the first episodes measure it

    def validate_settings(self) -> None:
        if self.batch.n % 2:
            expected = "an even number, since preassign plays each instance twice"
            raise ConfigError("config", "train.n_envs", self.batch.n, expected)

    def standardise_features(self) -> None:
        self.batch.reset(self.config.seed)
        rows, rounds = RawObservation(as_dict(self.batch.observe())).pending_rounds(np.arange(self.batch.n))
        if len(rows):
            self.network.standardise(rounds)

    def run_iteration(self) -> None:
        """Play a batch of episodes, from which the price learns. Then train both stages on their rounds."""
        rng = np.random.default_rng(self.iteration_seed)
        n_pairs = self.batch.n // 2
        instances = [self.problem.sample_instance(rng) for _ in range(n_pairs)]
        self.batch.load(instances + instances)

        noise = self.config.agent_params.price_noise * (FINAL_NOISE_SHARE + (1 - FINAL_NOISE_SHARE) * self._decay**2)
        perturbations = noise * rng.standard_normal((n_pairs, N_PRICE_TERMS)) @ self.perturbation_basis
        rounds, terms = self.play(self.network.price.numpy() + np.vstack([perturbations, -perturbations]))

        costs = self.batch.costs()
        self.network.price += torch.from_numpy(price_step(perturbations, gains=costs[n_pairs:] - costs[:n_pairs]))

        losses = []
        if rounds:
            self.perturbation_basis = perturbation_basis(np.concatenate(terms))
            losses = self._train_stages(Dispatches(*map(np.concatenate, zip(*rounds, strict=True))), rng)
        self.finish_iteration(losses)

    @property
    def _decay(self) -> float:
        """The factor of the learning rate, which falls from 1 towards 0."""
        return 1 - self.steps_done / self.total_steps if self.config.train.learning_rate_decay else 1.0

    def play(self, prices: Array) -> tuple[list[Dispatches], list[Array]]:
        """Play the batch to the end with the most likely choices, each episode with its own price weights [B, P].

        Returns:
            For each point in time, the rounds and the price terms of their complete teams.
        """
        batch = self.batch
        wait = np.tile(self.problem.noop_action, (batch.n, 1))
        played_rounds = []
        terms = []

        obs = RawObservation(as_dict(batch.observe()))
        while not obs.over.all():
            rows, rounds = obs.pending_rounds(np.flatnonzero(~obs.over))
            if len(rows):
                attempt = self.network.attempt(
                    rounds, prices[rows], np.full((N_STAGES, *rounds.fits.shape[:2]), GREEDY)
                )
                self._send_teams(rows, attempt.assignment)
                played_rounds.append(rounds)
                terms.append(attempt.price_terms)

            self.n_decisions += int((~obs.over).sum())
            batch.step(wait)
            obs = RawObservation(as_dict(batch.observe()))
        return played_rounds, terms

    def _send_teams(self, rows: LongArray, assignment: LongArray) -> None:
        """Take the actions that `TeamPlans` would, but without an observation for each, which is far faster."""
        indices, entities = np.nonzero(assignment != NO_TASK)
        actions = np.zeros((self.batch.n, 2), np.int32)
        for row, entity, task in np.column_stack([rows[indices], entities, assignment[indices, entities]]).tolist():
            actions[row] = entity, task
            self.problem.step(self.batch.state, actions, self.batch.outcome, row, row + 1)
        self.n_decisions += len(entities)

    def _train_stages(self, rounds: Dispatches, rng: np.random.Generator) -> list[dict[str, float]]:
        """Update both stages on minibatches of the rounds, and return the losses of each update."""
        params = self.config.agent_params
        learning_rate = self.config.train.learning_rate * self._decay
        self.learner.set_learning_rates(params.assign_rate_factor * learning_rate, learning_rate)

        losses = []
        for _ in range(params.updates):
            minibatch = rounds.take(rng.integers(len(rounds.fits), size=params.batch_rounds))
            if update_losses := self.learner.update(minibatch, rng):
                losses.append(update_losses)
        return losses

    def state_dict(self) -> dict[str, Any]:
        return super().state_dict() | {
            "optimizer": self.learner.optimizer.state_dict(),
            "perturbation_basis": torch.from_numpy(self.perturbation_basis),
        }

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        super().load_state_dict(saved)
        self.learner.optimizer.load_state_dict(saved["optimizer"])
        self.perturbation_basis = saved["perturbation_basis"].numpy()
