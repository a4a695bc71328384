"""Model Predictive Prompt Selection, MoPPS (arXiv 2507.04632).

Each prompt's success rate has a Beta posterior. For each update, MoPPS draws a rate from the posterior of every
candidate (Thompson sampling), and takes the prompts whose draws are nearest to a target.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.reward import GRPO_GROUP


class MoppsParams(NamedTuple):
    """The constants of MoPPS. The defaults are its authors'."""

    group_size: int = GRPO_GROUP
    prior_correct: float = 1.0
    prior_wrong: float = 1.0
    discount: float = 0.5  # of a prompt's earlier outcomes, at each visit
    target_rate: float = 0.5


class Mopps:
    """MoPPS as a `Selector`."""

    def __init__(self, params: MoppsParams, n_prompts: int, rng: np.random.Generator) -> None:
        self.params = params
        self.group_size = params.group_size
        self._rng = rng
        self._correct = np.zeros(n_prompts)
        self._wrong = np.zeros(n_prompts)

    def rank(self, candidates: LongArray) -> LongArray:
        """Return the indices of the candidates, [M], by the distance of a sampled success rate from the target."""
        alpha = self.params.prior_correct + self._correct[candidates]
        beta = self.params.prior_wrong + self._wrong[candidates]
        distances = np.abs(self._rng.beta(alpha, beta) - self.params.target_rate)
        return distances.argsort(kind="stable")

    def observe(self, prompts: LongArray, rates: Array) -> None:
        """Update the posteriors of G prompts, given the share of correct rollouts of each, [G]."""
        self._correct[prompts] = self.params.discount * self._correct[prompts] + self.group_size * rates
        self._wrong[prompts] = self.params.discount * self._wrong[prompts] + self.group_size * (1.0 - rates)


#: From `python -m benchmarks.tuning.budget_rule mopps`, on synthetic pools.
TUNED_MOPPS = MoppsParams(group_size=3, prior_correct=0.27, prior_wrong=0.28, discount=0.91, target_rate=0.54)
