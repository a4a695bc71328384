"""All weights of the agent, and the decision of a round: both stages, and then the choice of the teams that leave.

Shapes: B rounds, M entities, T tasks, P terms of the price.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from allocenv.agents.preassign.actor import PreassignNetwork
from allocenv.agents.preassign.observation import NO_TASK, Dispatches
from allocenv.agents.preassign.reinforce.attention import Attention
from allocenv.agents.preassign.reinforce.choices import GREEDY, ChoiceLog
from allocenv.agents.preassign.reinforce.stages import assign_candidates, select_teams
from allocenv.agents.preassign.reinforce.waiting import N_PRICE_TERMS, price_terms, surplus
from allocenv.core import Array, BoolArray, LongArray

N_STAGES = 2


class Attempt(NamedTuple):
    """One attempt at each of B rounds."""

    assignment: LongArray  # [B, M]  the task of each entity that is sent, or NO_TASK
    surplus: Array  # [B]  net value minus price of the teams that are sent
    price_terms: Array  # [n, P]  of all complete teams, whether they are sent or not


class ReinforceNetwork(PreassignNetwork):
    """An attention for each stage, and the weights of the price of waiting."""

    waits = True
    price: Tensor  # [P]

    def __init__(self, n_features: int, width: int) -> None:
        super().__init__()
        self.assign = Attention(n_features, width)
        self.select = Attention(n_features, width)
        self.register_buffer("price", torch.zeros(N_PRICE_TERMS))

    def standardise(self, rounds: Dispatches) -> None:
        """Measure the raw features of the entities and tasks that take part in these rounds."""
        for stage in (self.assign, self.select):
            stage.key.measure(rounds.entities[rounds.fits.any(axis=2)])
            stage.hidden.measure(rounds.tasks[rounds.fits.any(axis=1)])

    def decide(self, rounds: Dispatches, is_greedy: BoolArray, seeds: Sequence[int]) -> LongArray:
        n_rounds, n_entities, _ = rounds.fits.shape
        n_tries = len(is_greedy)

        # The entities come first, so that padding does not change the numbers of the others.
        uniforms = np.stack([np.random.default_rng(seed).random((n_entities, n_tries, N_STAGES)) for seed in seeds])
        uniforms[:, :, is_greedy] = GREEDY
        uniforms = uniforms.transpose(3, 0, 2, 1).reshape(N_STAGES, n_rounds * n_tries, n_entities)

        attempts = self.attempt(rounds.repeat(n_tries), self.price.numpy(), np.ascontiguousarray(uniforms))
        best_tries = attempts.surplus.reshape(n_rounds, n_tries).argmax(axis=1)
        assignment: LongArray = attempts.assignment[np.arange(n_rounds) * n_tries + best_tries]
        return assignment

    def attempt(self, rounds: Dispatches, price: Array, uniforms: Array) -> Attempt:
        """Form teams once in each round, and send those that are worth more than their price.

        Args:
            rounds: B rounds.
            price: the weights of the price, [P] or [B, P].
            uniforms: the random numbers of both stages, [2, B, M]; see `stages.py`.
        """
        candidate_for, _ = self.assign_candidates(rounds, uniforms[0])
        teams, _ = select_teams(self.select, rounds, candidate_for, uniforms[1])

        terms = price_terms(rounds, teams)
        gains = np.maximum(surplus(teams, terms, price), 0) * teams.is_complete  # [B, T]
        is_sent = np.take_along_axis(gains, teams.task_of, axis=1) > 0
        return Attempt(np.where(is_sent, teams.task_of, NO_TASK), gains.sum(axis=1), terms[teams.is_complete])

    def assign_candidates(
        self, rounds: Dispatches, uniforms: Array, for_learning: bool = False
    ) -> tuple[LongArray, ChoiceLog]:
        """Run stage one; see `stages.py`. The ablations in `benchmarks/learning/preassign.py` replace it."""
        return assign_candidates(self.assign, rounds, uniforms, for_learning)
