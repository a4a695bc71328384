"""GRPO with Efficient Selective Rollout, GRESO (arXiv 2506.02177).

GRESO goes through the prompts in epochs. If a prompt's last z groups were all correct (it is easy) or all wrong (it is
hard), it is skipped with the probability 1 - p^z. Easy and hard prompts each have their own exploration probability p.
After an update, p falls a little if too many of the groups were of its kind, and rises otherwise.

The published method also samples on until an update has a fixed number of groups with a gradient. That is left out,
because all methods have the same budget for an update here.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.reward import GRPO_GROUP

# The authors' limits
MIN_EXPLORATION = 0.05
MAX_EXPLORATION = 0.95
MIN_KEEP_PROBABILITY = 0.01

EASY_AND_HARD_RATES = np.array([[1.0], [0.0]])


class GresoParams(NamedTuple):
    """The constants of GRESO. The defaults are its authors'."""

    group_size: int = GRPO_GROUP
    easy_exploration: float = 0.5  # p at the start
    hard_exploration: float = 0.5
    easy_share: float = 1 / 12  # the intended share of an update's groups
    hard_share: float = 1 / 6
    exploration_step: float = 0.01


class Greso:
    """GRESO as a `Selector`.

    A selector ranks prompts, without knowing how many of them will get a group. So instead of tossing a coin in each
    epoch, this one draws the number of skipped epochs, which is geometric, and ranks prompts by when they return.

    Attributes:
        exploration: the current p of easy and of hard prompts, [2].
    """

    def __init__(self, params: GresoParams, n_prompts: int, rng: np.random.Generator) -> None:
        self.params = params
        self.group_size = params.group_size
        self.exploration: Array = np.array([params.easy_exploration, params.hard_exploration])
        self._rng = rng
        self._streaks = np.zeros((2, n_prompts))  # z, as an easy and as a hard prompt
        self._last_epochs = np.zeros(n_prompts)  # counted from 1
        self._draws = np.zeros(n_prompts)  # exponential; with the current p, they give the skipped epochs

    def rank(self, candidates: LongArray) -> LongArray:
        """Return the indices of the candidates, [M], by the next epoch in which they are not skipped."""
        return self._next_epochs(candidates).argsort(kind="stable")

    def observe(self, prompts: LongArray, rates: Array) -> None:
        """Update the streaks of G prompts and the exploration, given the share of correct rollouts of each, [G]."""
        is_past_first_epoch = self._last_epochs[prompts].any()
        self._last_epochs[prompts] = self._next_epochs(prompts)
        self._draws[prompts] = self._rng.standard_exponential(len(prompts))

        is_of_kind = rates == EASY_AND_HARD_RATES
        self._streaks[:, prompts] = (self._streaks[:, prompts] + 1) * is_of_kind

        # Nothing is skipped in the first epoch, so its shares say nothing about p.
        if is_past_first_epoch:
            is_too_frequent = is_of_kind.mean(axis=1) >= (self.params.easy_share, self.params.hard_share)
            steps = np.where(is_too_frequent, -self.params.exploration_step, self.params.exploration_step)
            self.exploration = (self.exploration + steps).clip(MIN_EXPLORATION, MAX_EXPLORATION)

    def _next_epochs(self, prompts: LongArray) -> Array:
        as_easy, as_hard = self.exploration[:, None] ** self._streaks[:, prompts]
        keep_probabilities = np.maximum(as_easy * as_hard, MIN_KEEP_PROBABILITY)
        with np.errstate(divide="ignore"):  # a probability of 1 rightly gives no skipped epoch
            n_skipped = np.floor(self._draws[prompts] / -np.log1p(-keep_probabilities))

        next_epochs: Array = self._last_epochs[prompts] + 1 + n_skipped
        return next_epochs


#: From `python -m benchmarks.tuning.budget_rule greso`, on synthetic pools.
TUNED_GRESO = GresoParams(
    group_size=3,
    easy_exploration=0.36,
    hard_exploration=0.0038,
    easy_share=0.0036,
    hard_share=0.48,
    exploration_step=0.0017,
)
