"""An estimate of how many tokens one rollout of each prompt takes."""

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.utils.errors import UserError

# The weight of the global mean length, in rollouts. It is small because lengths vary more across prompts than within
# one prompt.
PRIOR_WEIGHT = 1.0


class TokenCosts:
    """The mean length of each prompt's recent rollouts, shrunk towards the mean of all prompts.

    Args:
        sums: each prompt's discounted rollout count and token count, [2, P].
    """

    def __init__(self, sums: Array) -> None:
        self.sums = sums

    def grow(self, n_prompts: int) -> None:
        """Enlarge the sums to `n_prompts` prompts."""
        n_new = n_prompts - self.sums.shape[1]
        self.sums = np.hstack([self.sums, np.zeros((2, n_new))])

    def observe(self, prompts: LongArray, n_rollouts: LongArray, tokens: Array, forget: float) -> None:
        """Add one group for each of M prompts, after multiplying their earlier sums by `forget`."""
        is_nonempty = n_rollouts > 0
        visited_prompts = prompts[is_nonempty]
        new_sums = np.stack([n_rollouts[is_nonempty], tokens[is_nonempty]])
        self.sums[:, visited_prompts] = forget * self.sums[:, visited_prompts] + new_sums

    def estimate(self, prompts: LongArray) -> Array:
        """Return the expected tokens per rollout, [M]. Prompts beyond the first P get the mean of all prompts.

        Raises:
            ValueError: no tokens have been observed.
        """
        total_rollouts, total_tokens = self.sums.sum(axis=1)
        if total_rollouts == 0 or total_tokens == 0:
            raise UserError("Expected tokens to be passed to observe() before using costs='observed'.")

        is_stored = prompts < self.sums.shape[1]
        sums = np.zeros((2, len(prompts)))
        sums[:, is_stored] = self.sums[:, prompts[is_stored]]

        n_rollouts, tokens = sums
        costs: Array = (tokens + PRIOR_WEIGHT * total_tokens / total_rollouts) / (n_rollouts + PRIOR_WEIGHT)
        return costs
