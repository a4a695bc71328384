"""A Beta distribution for each prompt's success rate, with older rollouts discounted.

A prompt's counts are multiplied by `forget` at each visit, because the model changes during training. The prior is
fitted by empirical Bayes: it matches the first two moments of the "pool", the recent groups of all prompts. With k
correct rollouts out of n, k/n and k(k-1)/(n(n-1)) are unbiased estimates of E[p] and E[p^2] for any group size n.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array
from allocenv.jit import inlined, interpreted
from allocenv.problems.budget.estimators.base import Estimator, nonempty_groups
from allocenv.problems.budget.values import Belief, beta_belief
from allocenv.utils.errors import UserError

POOL_MEMORY_PASSES = 4  # the pool's moments average over about this many visits of every prompt
JEFFREYS_PRIOR = (0.5, 0.5)
MIN_GROUPS_FOR_PRIOR = 8  # until the pool has this many groups, the prior is Jeffreys'
MIN_PRIOR_PARAMETER = 0.02
MAX_PRIOR_PARAMETER = 20.0
MIN_VARIANCE = 1e-3  # lower bound on the variance of the pool's success rates


@inlined
def fit_beta(mean: float, mean_square: float) -> tuple[float, float]:
    """Return the parameters of the Beta distribution with this E[p] and E[p^2], clipped to a sensible range."""
    # Beta(m s, (1-m) s) has mean m and variance v if s = m (1-m) / v - 1.
    variance = max(mean_square - mean * mean, MIN_VARIANCE)
    strength = mean * (1 - mean) / variance - 1

    alpha = min(max(mean * strength, MIN_PRIOR_PARAMETER), MAX_PRIOR_PARAMETER)
    beta = min(max((1 - mean) * strength, MIN_PRIOR_PARAMETER), MAX_PRIOR_PARAMETER)
    return alpha, beta


_fit_beta_in_python = interpreted(fit_beta)  # saves compiling it for one call per batch


class Counts(NamedTuple):
    """The state of `DiscountedBeta`. Saved allocators use the field names as keys."""

    correct: Array  # [P]  discounted count of correct rollouts
    wrong: Array  # [P]  discounted count of wrong rollouts
    pool: Array  # [3]  discounted sums over all groups of 1, k/n and k(k-1)/(n(n-1))


class DiscountedBeta(Estimator):
    """An estimator with a Beta distribution for each prompt.

    Args:
        n_prompts: the number of prompts, P.
        forget: the discount factor applied to a prompt's counts at each visit, in (0, 1].
    """

    state: Counts

    def __init__(self, n_prompts: int, forget: float = 0.9) -> None:
        if not 0 < forget <= 1:
            raise UserError(f"Expected 0 < forget <= 1, got {forget}.")

        self.n_prompts = n_prompts
        self.forget = forget
        self.state = Counts(correct=np.zeros(n_prompts), wrong=np.zeros(n_prompts), pool=np.zeros(3))

    def observe(self, prompts: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike) -> None:
        prompts, n_correct, n_rollouts = nonempty_groups(prompts, n_correct, n_rollouts)
        counts = self.state

        counts.correct[prompts] = self.forget * counts.correct[prompts] + n_correct
        counts.wrong[prompts] = self.forget * counts.wrong[prompts] + (n_rollouts - n_correct)

        # The second moment needs two rollouts.
        has_two = n_rollouts >= 2
        k = n_correct[has_two]
        n = n_rollouts[has_two]
        n_groups = len(k)

        batch_sums = np.array([n_groups, (k / n).sum(), (k * (k - 1) / (n * (n - 1))).sum()])
        decay = np.exp(-n_groups / (POOL_MEMORY_PASSES * self.n_prompts))
        counts.pool[:] = counts.pool * decay + batch_sums

    def prior(self) -> tuple[float, float]:
        """Return the parameters of the pool's Beta distribution."""
        n_groups, rate_sum, square_sum = self.state.pool.tolist()
        if n_groups < MIN_GROUPS_FOR_PRIOR:
            return JEFFREYS_PRIOR
        return _fit_beta_in_python(rate_sum / n_groups, square_sum / n_groups)

    def mean(self, prompts: ArrayLike) -> Array:
        alpha, beta = self._posterior_parameters(prompts)
        rates: Array = alpha / (alpha + beta)
        return rates

    def posterior(self, prompts: ArrayLike) -> Belief:
        """Return one Beta distribution for each prompt."""
        return beta_belief(*self._posterior_parameters(prompts))

    def _posterior_parameters(self, prompts: ArrayLike) -> tuple[Array, Array]:
        prompts = np.asarray(prompts, np.int64)
        prior_alpha, prior_beta = self.prior()
        return prior_alpha + self.state.correct[prompts], prior_beta + self.state.wrong[prompts]
