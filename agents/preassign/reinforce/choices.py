"""Single choices of either stage, and the log from which their probabilities are recomputed for the gradient.

A choice is made in three steps: `add_query` for each task concerned, `add_option` for each alternative, and `choose`.

Shapes: N options, Q queries, C choices.
"""

from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from allocenv.agents.preassign.observation import Dispatches
from allocenv.agents.preassign.reinforce.attention import Attention, FrozenAttention, score, set_query
from allocenv.agents.preassign.reinforce.inputs import (
    N_PAIR_INPUTS,
    N_TEAM_INPUTS,
    write_key_inputs,
    write_query_inputs,
)
from allocenv.core import FloatArray, LongArray
from allocenv.jit import by_address, kernel

GREEDY = -1.0  # in the place of a uniform random number: take the most likely option
OPTIONS, QUERIES, CHOICES = range(3)  # the entries of `ChoiceLog.counts`


@by_address
class ChoiceLog(NamedTuple):
    """The choices of one stage. The options of a choice are consecutive."""

    query_inputs: FloatArray  # [Q, inputs]
    latest_query: LongArray  # [T]  of each task

    key_inputs: FloatArray  # [N, inputs]
    scores: FloatArray  # [N]
    entity_of: LongArray  # [N]
    task_of: LongArray  # [N]
    query_of: LongArray  # [N]
    choice_of: LongArray  # [N]

    chosen: LongArray  # [C]  the option
    round_of: LongArray  # [C]

    counts: LongArray  # [3]  the entries in use: options, queries and choices

    @staticmethod
    def allocate(rounds: Dispatches, n_options: int, n_rounds: int) -> ChoiceLog:
        """Return an empty log with room for this many options, and for the queries and choices of this many rounds."""
        _, n_entities, n_tasks = rounds.fits.shape
        n_features = rounds.tasks.shape[2]
        n_choices = n_rounds * n_entities
        return ChoiceLog(
            query_inputs=np.empty((n_rounds * max(n_entities, n_tasks), n_features + N_TEAM_INPUTS), np.float32),
            latest_query=np.empty(n_tasks, np.int64),
            key_inputs=np.empty((n_options, n_features + N_PAIR_INPUTS), np.float32),
            scores=np.empty(n_options, np.float32),
            entity_of=np.empty(n_options, np.int64),
            task_of=np.empty(n_options, np.int64),
            query_of=np.empty(n_options, np.int64),
            choice_of=np.empty(n_options, np.int64),
            chosen=np.empty(n_choices, np.int64),
            round_of=np.empty(n_choices, np.int64),
            counts=np.zeros(3, np.int64),
        )

    def subjects(self) -> tuple[LongArray, LongArray]:
        """Return the round and the chosen option's task of each choice, [C] each."""
        n_choices = self.counts[CHOICES]
        return self.round_of[:n_choices], self.task_of[self.chosen[:n_choices]]

    def evaluate(self, attention: Attention) -> tuple[Tensor, Tensor]:
        """Return the log-probability of each choice [C], and the sum of their entropies. Both have gradients."""
        n_options, n_queries, n_choices = self.counts
        chosen = torch.from_numpy(self.chosen[:n_choices])
        choice_of = torch.from_numpy(self.choice_of[:n_options])
        scores = attention(
            torch.from_numpy(self.key_inputs[:n_options]),
            torch.from_numpy(self.query_inputs[:n_queries]),
            torch.from_numpy(self.query_of[:n_options]),
        )

        # A softmax within each choice. A chosen option is never far below the best one, so `exp` cannot overflow.
        scores = scores - scores.detach()[chosen][choice_of]
        normalisers = torch.zeros(n_choices).index_add(0, choice_of, scores.exp())
        log_probs = scores - normalisers.log().index_select(0, choice_of)
        return log_probs[chosen], -(log_probs.exp() * log_probs).sum()


@kernel
def clear(log: ChoiceLog) -> None:
    """Forget all entries."""
    for index in range(len(log.counts)):
        log.counts[index] = 0


@kernel
def add_query(
    log: ChoiceLog,
    attention: FrozenAttention,
    rounds: Dispatches,
    row: int,
    task: int,
    lacking: FloatArray,
    arrival: float,
    supply: float,
) -> None:
    """Describe a task and its team for the options that follow. `inputs.py` explains the arguments."""
    query = log.counts[QUERIES]
    log.counts[QUERIES] += 1
    log.latest_query[task] = query

    write_query_inputs(log.query_inputs[query], rounds, row, task, lacking, arrival, supply)
    set_query(attention, task, log.query_inputs[query])


@kernel
def add_option(
    log: ChoiceLog,
    attention: FrozenAttention,
    rounds: Dispatches,
    row: int,
    entity: int,
    task: int,
    lacking: FloatArray,
    arrival: float,
) -> None:
    """Add an entity for a task to the options of the next choice."""
    option = log.counts[OPTIONS]
    log.counts[OPTIONS] += 1
    log.entity_of[option] = entity
    log.task_of[option] = task
    log.query_of[option] = log.latest_query[task]
    log.choice_of[option] = log.counts[CHOICES]

    write_key_inputs(log.key_inputs[option], rounds, row, entity, task, lacking, arrival)
    log.scores[option] = score(attention, task, log.key_inputs[option])


@kernel
def choose(log: ChoiceLog, row: int, first_option: int, uniform: float) -> int:
    """Return one of the options from `first_option` on. `uniform` is a random number in [0, 1), or GREEDY."""
    option = first_option + _sample(log.scores[first_option : log.counts[OPTIONS]], uniform)

    choice = log.counts[CHOICES]
    log.counts[CHOICES] += 1
    log.chosen[choice] = option
    log.round_of[choice] = row
    return option


@kernel
def _sample(scores: FloatArray, uniform: float) -> int:
    """Return the index at which the cumulative softmax of the scores exceeds `uniform`."""
    best = 0
    for index in range(len(scores)):
        if scores[index] > scores[best]:
            best = index
    if uniform == GREEDY:
        return best

    total = 0.0
    for index in range(len(scores)):
        total += np.exp(scores[index] - scores[best])

    cumulative = 0.0
    for index in range(len(scores)):
        cumulative += np.exp(scores[index] - scores[best])
        if cumulative > uniform * total:
            return index
    return best  # only through rounding
