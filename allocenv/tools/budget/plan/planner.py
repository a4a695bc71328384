"""Divide the next batch among the prompts in a history, as Knapsack RL does."""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.readers.history import RolloutHistory
from allocenv.problems.budget.recent_rewards import no_recent_rewards, remember_groups
from allocenv.problems.budget.reward import MIN_GROUP
from allocenv.problems.budget.solvers.knapsack_rl import MAX_ROLLOUTS, estimate_rates, knapsack_rl
from allocenv.utils.errors import UserError
from allocenv.utils.options import validate_range

SHUFFLE_SEED = 0


@dataclass(frozen=True)
class PlanOptions:
    """The options of `allocenv plan budget` (see its --help). The plan file uses the field names as keys."""

    total: int | None
    group: int  # the mean size

    def __post_init__(self) -> None:
        validate_range("--total", self.total, 1)
        validate_range("--group", self.group, MIN_GROUP, MAX_ROLLOUTS)

    def n_groups(self, n_prompts: int) -> int:
        """Return how many of the prompts get a group. Raises UserError if the total does not suit their number."""
        if self.total is None:
            return n_prompts

        max_total = self.group * n_prompts
        if not self.group <= self.total <= max_total:
            raise UserError(
                f"--total: expected {self.group} to {max_total} rollouts for {n_prompts} prompts in groups of "
                f"{self.group}, got {self.total}. --group sets another size."
            )

        n_groups, n_left = divmod(self.total, self.group)
        if n_left:
            lower, higher = self.total - n_left, self.total - n_left + self.group
            raise UserError(
                f"--total: expected a multiple of {self.group}, the mean size of a group, such as {lower} or {higher}; "
                f"got {self.total}. --group sets another size."
            )
        return n_groups


class Plan(NamedTuple):
    """The next batch among P prompts, with each prompt's history."""

    ids: list[str]  # [P]
    sources: list[str]  # [P]
    rollouts: LongArray  # [P]  0 for a prompt that is left out

    past_visits: LongArray  # [P]
    past_correct: Array  # [P]
    past_rollouts: LongArray  # [P]
    recent_rate: Array  # [P]  the mean of the latest rewards, or NaN if there are too few


def make_plan(history: RolloutHistory, options: PlanOptions) -> Plan:
    """Divide the next batch among the prompts of a history. Raises UserError for a bad total."""
    n_prompts = len(history.ids)
    n_groups = options.n_groups(n_prompts)

    recent_rewards = no_recent_rewards(n_prompts)
    remember_groups(recent_rewards, history.prompt, history.correct, history.rollouts)
    rates, has_estimate = estimate_rates(recent_rewards)

    def sum_by_prompt(amounts: Array) -> Array:
        return np.bincount(history.prompt, weights=amounts, minlength=n_prompts)

    # Knapsack RL takes all prompts in turn, so those with the fewest visits come first.
    past_visits = sum_by_prompt(history.rollouts > 0).astype(np.int64)
    chosen = _least_visited(history.ids, past_visits, n_groups)
    rollouts = np.zeros(n_prompts, np.int64)
    rollouts[chosen] = knapsack_rl(recent_rewards[chosen], options.group)

    return Plan(
        ids=history.ids,
        sources=history.sources,
        rollouts=rollouts,
        past_visits=past_visits,
        past_correct=sum_by_prompt(history.correct),
        past_rollouts=sum_by_prompt(history.rollouts).astype(np.int64),
        recent_rate=np.where(has_estimate, rates, np.nan),
    )


def _least_visited(ids: list[str], n_visits: LongArray, n_prompts: int) -> LongArray:
    """Return the indices of so many prompts, those with the fewest visits first, and otherwise in the file's order.

    A fixed shuffle of the ids decides which of the tied ones are left out, since a table is often sorted by source.
    """
    shuffled = np.random.default_rng(SHUFFLE_SEED).permutation(sorted(range(len(ids)), key=ids.__getitem__))
    chosen: LongArray = np.sort(shuffled[np.argsort(n_visits[shuffled], kind="stable")[:n_prompts]])
    return chosen[np.argsort(n_visits[chosen], kind="stable")]
