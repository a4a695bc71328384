"""The interface of a method that spends a trainer's rollouts. The simulated trainer and the real one both drive it.

Axes: P prompts, T rollouts.
"""

import reprlib
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, LongArray
from allocenv.problems.budget.reward import MIN_GROUP
from allocenv.utils.errors import UserError


class TrainingRun(NamedTuple):
    """The settings of the run in which a sampler chooses the prompts."""

    sources: LongArray  # [P]  each prompt's source, as a number from 0
    n_updates: int
    n_rollouts: int  # of an update, in both rounds together
    seed: int
    oracle_rates: Callable[[LongArray], Array]  # the true success rates of some prompts now; only for oracles

    @property
    def n_prompts(self) -> int:
        """The size of the pool."""
        return len(self.sources)


class PromptSampler(ABC):
    """A method that decides which prompts get the rollouts of each update. `evaluate` accepts a subclass as an agent.

    Each training run creates a new sampler, and calls `choose`, `retry` and `observe` in every update. Prompts are the
    rows 0, 1, 2, ... of the pool, and a reward is 1 for a right answer and 0 for a wrong one. All rollouts of a prompt
    in one update form a group. A prompt starts with at least two, and an update has at most `self.run.n_rollouts`.
    Draw all random numbers from `self.rng`, which has the run's seed, so that results repeat.

    Args:
        run: the run's `n_prompts`, `n_updates`, `n_rollouts` in each update, and the `sources` of its prompts, [P].
    """

    def __init__(self, run: TrainingRun) -> None:
        self.run = run
        self.rng = np.random.default_rng(run.seed)

    @abstractmethod
    def choose(self) -> ArrayLike:
        """Return the row of each rollout of the update's first round, [T]."""

    def retry(self, rows: LongArray, rewards: Array) -> ArrayLike:
        """Return the row of each rollout of a second round. By default, there is none.

        Args:
            rows: the row of each rollout of the first round, [T].
            rewards: the reward of each of them, [T].
        """
        return []

    def observe(self, rows: LongArray, rewards: Array) -> None:  # noqa: B027
        """Learn from the finished update. By default, nothing is remembered.

        Args:
            rows: the row of each rollout of both rounds, [T].
            rewards: the reward of each of them, [T].
        """


type MakeSampler = Callable[[TrainingRun], PromptSampler]


def sample_update(
    sampler: PromptSampler, run: TrainingRun, generate: Callable[[LongArray], Array]
) -> tuple[LongArray, Array]:
    """Let a sampler spend the rollouts of one update, and return the row and the reward of each, both [T].

    Args:
        sampler: the method.
        run: the run for which it was created.
        generate: generates a rollout for each of the rows of a round, and returns their rewards.

    Raises:
        UserError: the sampler has asked for rollouts that it cannot have.
    """
    name = type(sampler).__name__
    rows = _checked_rows(f"{name}.choose", sampler.choose(), run, earlier_rows=np.zeros(0, np.int64))
    rewards = generate(rows)

    retried_rows = _checked_rows(f"{name}.retry", sampler.retry(rows.copy(), rewards.copy()), run, earlier_rows=rows)
    if len(retried_rows) > 0:
        rows = np.concatenate([rows, retried_rows])
        rewards = np.concatenate([rewards, generate(retried_rows)])

    sampler.observe(rows.copy(), rewards.copy())
    return rows, rewards


def _checked_rows(method: str, values: ArrayLike, run: TrainingRun, earlier_rows: LongArray) -> LongArray:
    """Return the rows of a round as an array, given those of the update's round before it."""
    rows = np.asarray(values)
    is_whole = rows.ndim == 1 and (len(rows) == 0 or rows.dtype.kind in "iu")
    if not is_whole or not ((rows >= 0) & (rows < run.n_prompts)).all():
        found = " ".join(reprlib.repr(values).split())
        raise UserError(f"{method}: expected a list of rows from 0 to {run.n_prompts - 1}, got {found}.")

    rows = rows.astype(np.int64)
    sizes = np.bincount(np.concatenate([earlier_rows, rows]))
    if not MIN_GROUP <= sizes.sum() <= run.n_rollouts:
        raise UserError(f"{method}: expected {MIN_GROUP} to {run.n_rollouts} rollouts in an update, got {sizes.sum()}.")
    if (sizes == 1).any():
        found = f"one for row {np.argmax(sizes == 1)}. Repeat a row for each of its rollouts"
        raise UserError(f"{method}: expected at least {MIN_GROUP} rollouts for each prompt, got {found}.")
    return rows
