"""Adding up the rows of a rollout log by visit: the group of rollouts that a prompt got in one step.

Axes: R rows, G visits.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.readers.rows import LogRows
from allocenv.utils.files.columns import distinct_rows


class Visits(NamedTuple):
    """G visits, in the order of their first rows. All arrays are [G]."""

    question: LongArray
    step: Array
    n_correct: Array  # from rows that describe a whole group
    n_rollouts: LongArray  # from all rows
    tokens: Array  # NaN if any row has none

    def select(self, index: BoolArray | LongArray) -> Visits:
        """Return the visits that a mask or an array of indices selects."""
        return Visits._make(array[index] for array in self)


def add_up(rows: LogRows, has_steps: bool) -> tuple[Visits, LongArray]:
    """Return the visits of rows that all have an outcome, and the visit of each row, [R]."""
    # Without steps, each row that describes a whole group is a visit of its own.
    serial = np.where(rows.is_group & (not has_steps), np.arange(len(rows.step)), -1)
    first_rows, visit_of = distinct_rows(rows.question, rows.step, serial)
    n_visits = len(first_rows)

    visits = Visits(
        question=rows.question[first_rows],
        step=rows.step[first_rows],
        n_correct=np.bincount(visit_of, np.where(rows.is_group, rows.outcome, 0.0), n_visits),
        n_rollouts=np.bincount(visit_of, rows.rollouts, n_visits).astype(np.int64),
        tokens=np.bincount(visit_of, rows.tokens, n_visits),
    )
    return visits, visit_of
