"""An estimate of the share of mixed groups that plain shuffling would find, from a run that does not shuffle.

The candidates of a batch are a fair sample of the data set, and the posterior gives each a chance of a mixed group.
Those chances go stale as the model learns: on a pretrained model, they were up to three times too high. So they are
scaled by how recent groups did against theirs. That is done separately for each *history* of a prompt, since those that
have shown both outcomes are the ones that the allocator prefers and that the model then settles. Prompts that are
never tried again keep the chance that the posterior gives them, so the estimate tends to understate a large gain.
"""

from dataclasses import dataclass, field

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.tools.budget.allocator.diagnosis import OutcomeCounts

N_HISTORIES = 4  # untried, only right, only wrong, both
DISCOUNT = 0.995  # at each group
POSTERIOR_WEIGHT = 1.0  # how many mixed groups it takes to outweigh the posterior

# The rows of `ShufflingEstimate.sums`
OFFERED = 0  # the chances of the last candidates, divided by their number
EXPECTED = 1  # the chances of recent groups
FOUND = 2  # the mixed ones among those groups
N_SUMS = 3


@dataclass
class ShufflingEstimate:
    """The sums behind the estimate, [N_SUMS, N_HISTORIES]. They play no part in the choice of prompts."""

    sums: Array = field(default_factory=lambda: np.zeros((N_SUMS, N_HISTORIES)))

    def add_candidates(self, earlier: OutcomeCounts, chances: Array) -> None:
        """Note the M candidates of a batch: their earlier rollouts, and their chances of a mixed group, [M]."""
        self.sums[OFFERED] = _sum_by_history(earlier, chances) / len(chances)

    def add_groups(self, earlier: OutcomeCounts, chances: Array, is_mixed: BoolArray) -> None:
        """Compare G groups with the chances that they had, given the earlier rollouts of their prompts."""
        self.sums[[EXPECTED, FOUND]] *= DISCOUNT ** len(chances)
        self.sums[EXPECTED] += _sum_by_history(earlier, chances)
        self.sums[FOUND] += _sum_by_history(earlier, is_mixed)

    @property
    def has_candidates(self) -> bool:
        """Whether any have been noted."""
        return bool(self.sums[OFFERED].any())

    def mixed_share(self) -> float:
        """Return the share of mixed groups to expect if all candidates got a group."""
        corrections = (self.sums[FOUND] + POSTERIOR_WEIGHT) / (self.sums[EXPECTED] + POSTERIOR_WEIGHT)
        return min(float(self.sums[OFFERED] @ corrections), 1.0)


def mixed_chances(alpha: Array, beta: Array, n_rollouts: LongArray | int) -> Array:
    """Return the chance of both outcomes in groups of these sizes, whose success rates are Beta(alpha, beta), [G]."""
    uniform_chances = np.ones((2, len(alpha)))  # that all rollouts so far are right, and that all are wrong
    for n_earlier in range(np.max(n_rollouts)):
        next_chances = (np.array([alpha, beta]) + n_earlier) / (alpha + beta + n_earlier)
        uniform_chances *= np.where(n_earlier < n_rollouts, next_chances, 1.0)

    chances: Array = 1.0 - uniform_chances.sum(axis=0)
    return chances


def _sum_by_history(earlier: OutcomeCounts, values: Array) -> Array:
    histories = (earlier.correct > 0) + 2 * (earlier.wrong > 0)
    return np.bincount(histories, weights=values, minlength=N_HISTORIES)
