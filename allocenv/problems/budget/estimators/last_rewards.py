"""A sliding-window estimate of success rates, as in the Knapsack RL code (liziniu/KnapsackRL)."""

from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.estimators.base import Estimator, nonempty_groups
from allocenv.problems.budget.values import Belief, known_rates

WINDOW = 16  # rewards per estimate, and therefore the maximum number of visits to keep
MIN_REWARDS = 8  # rewards needed for a reliable estimate
UNSEEN_RATE = 0.5


class RecentVisits(NamedTuple):
    """The latest groups of P prompts, newest first."""

    correct: Array  # [P, WINDOW]
    rollouts: LongArray  # [P, WINDOW]


class LastRewards(Estimator):
    """An estimator that treats the mean of the latest 16 rewards as the true success rate.

    If the latest visit alone had more rollouts than that, they all count. The order of rewards within a visit is not
    kept, so an older visit that is only partly inside the window contributes its successes pro rata.
    """

    state: RecentVisits

    def __init__(self, n_prompts: int) -> None:
        self.n_prompts = n_prompts
        shape = (n_prompts, WINDOW)
        self.state = RecentVisits(correct=np.zeros(shape), rollouts=np.zeros(shape, np.int64))

    def observe(self, prompts: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike) -> None:
        prompts, n_correct, n_rollouts = nonempty_groups(prompts, n_correct, n_rollouts)
        _push_front(self.state.correct, prompts, n_correct)
        _push_front(self.state.rollouts, prompts, n_rollouts)

    def mean(self, prompts: ArrayLike) -> Array:
        prompts = np.asarray(prompts)
        correct = self.state.correct[prompts]
        rollouts = self.state.rollouts[prompts]

        newer_rollouts = np.cumsum(rollouts, axis=1) - rollouts
        room_in_window = np.where(newer_rollouts > 0, WINDOW - newer_rollouts, rollouts)
        in_window = np.clip(room_in_window, 0, rollouts)

        n_correct = (correct * in_window / np.maximum(rollouts, 1)).sum(axis=1)
        n_rewards = in_window.sum(axis=1)
        return np.where(n_rewards > 0, n_correct / np.maximum(n_rewards, 1), UNSEEN_RATE)

    def is_reliable(self, prompts: ArrayLike) -> BoolArray:
        """Return whether each prompt has had at least MIN_REWARDS rollouts, [M]."""
        is_reliable: BoolArray = self.state.rollouts[np.asarray(prompts)].sum(axis=1) >= MIN_REWARDS
        return is_reliable

    def posterior(self, prompts: ArrayLike) -> Belief:
        """Return the means as known rates."""
        return known_rates(np.clip(self.mean(prompts), 0.0, 1.0))


def _push_front(history: Array, prompts: LongArray, newest: Array) -> None:
    history[prompts, 1:] = history[prompts, :-1]
    history[prompts, 0] = newest
