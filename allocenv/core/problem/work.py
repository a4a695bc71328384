"""What the decisions do to a view's `missing`, which tells whether a problem has a choice to wait."""

from dataclasses import dataclass
from typing import Any

import numpy as np

from allocenv.core.problem.view import Episodes
from allocenv.core.types import LongArray, State

MAX_ADDED_SHARE = 0.5  # a count that gains more than this share of what it loses is a queue, and not the work left


@dataclass
class WorkTally:
    """The changes of `missing` over many decisions.

    A `missing` of 1 may only mean that a plan is not feasible yet, so it shows neither work nor a wait.

    Attributes:
        done: the sum of its falls.
        added: the sum of its rises.
        n_waits: the number of decisions that have not lowered it.
    """

    done: int = 0
    added: int = 0
    n_waits: int = 0

    def add(self, before: Any, after: Any) -> None:
        """Count some decisions, given `missing` before and after each as two sequences of one length."""
        changes = np.subtract(after, before)
        is_count = np.greater(before, 1)

        self.done -= int(changes[is_count & (changes < 0)].sum())
        self.added += int(changes[changes > 0].sum())
        self.n_waits += int(np.count_nonzero(is_count & (changes >= 0)))

    @property
    def counts_down(self) -> bool:
        """Whether `missing` stands for the work that is left."""
        return self.added < MAX_ADDED_SHARE * self.done

    @property
    def shows_waits(self) -> bool:
        """Whether some decision has put that work off."""
        return self.counts_down and self.n_waits > 0


def missing_of(state: State, n_rows: int) -> LongArray:
    """Return a copy of each row's `missing`, [B]; zeros for a problem that has no views."""
    return state.missing.copy() if isinstance(state, Episodes) else np.zeros(n_rows, np.int64)
