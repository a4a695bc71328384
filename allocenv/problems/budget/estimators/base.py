"""The interface shared by all success-rate estimators."""

from typing import Protocol

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, LongArray, State
from allocenv.core.arrays import copy_arrays, load_arrays
from allocenv.problems.budget.values import Belief


class Estimator(Protocol):
    """Estimates the success rates of P prompts, indexed from 0, from groups of rollouts.

    Attributes:
        n_prompts: the size of the data set. The arrays may have room for more.
        state: the learned state, as a NamedTuple of arrays. Per-prompt arrays must have the prompts on their first
            axis, so that `Allocator` can grow them.
    """

    n_prompts: int
    state: State

    def observe(self, prompts: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike) -> None:
        """Learn from one group for each of M distinct prompts. Groups without rollouts are ignored.

        For graded rewards, `n_correct` is the equivalent number of correct rollouts, which may be fractional.
        """

    def mean(self, prompts: ArrayLike) -> Array:
        """Return the expected success rates, [M]."""

    def posterior(self, prompts: ArrayLike) -> Belief:
        """Return the current belief about the success rates of M prompts."""

    def state_dict(self) -> dict[str, Array]:
        """Return a copy of the state."""
        return copy_arrays(self.state)

    def load_state_dict(self, saved: dict[str, Array]) -> None:
        """Restore a state. Raises ValueError if its fields or shapes do not match."""
        load_arrays(self.state, saved)


def nonempty_groups(
    prompts: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike
) -> tuple[LongArray, Array, LongArray]:
    """Return the arguments of `Estimator.observe` as arrays, without the groups that have no rollouts.

    Nothing is validated here: `Allocator` validates user input.
    """
    prompts = np.asarray(prompts, np.int64)
    n_correct = np.asarray(n_correct, np.float64)
    n_rollouts = np.asarray(n_rollouts, np.int64)

    is_nonempty = n_rollouts > 0
    return prompts[is_nonempty], n_correct[is_nonempty], n_rollouts[is_nonempty]
