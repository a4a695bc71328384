"""Adding up the rows of a rollout log by visit: the group of rollouts that a prompt got in one step.

Axes: R rows, G visits.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.readers.rows import LogRows
from allocenv.utils.files.columns import distinct_rows
from allocenv.utils.files.graders import NO_RESPONSE


class Visits(NamedTuple):
    """G visits, in the order of their first rows. All arrays are [G]."""

    question: LongArray
    step: Array
    n_correct: Array  # from rows that describe a whole group
    n_rollouts: LongArray  # from all rows
    tokens: Array  # NaN if any row has none
    content: NDArray[np.uint64]  # a hash of the rows that does not depend on their order
    n_distinct: LongArray  # the rollouts that can be told apart, by their responses or else by their outcomes

    def select(self, index: BoolArray | LongArray) -> "Visits":
        """Return the visits that a mask or an array of indices selects."""
        return self._make(array[index] for array in self)


def add_up(rows: LogRows, has_steps: bool) -> tuple[Visits, LongArray]:
    """Return the visits of rows that all have an outcome, and the visit of each row, [R]."""
    # Without steps, each row that describes a whole group is a visit of its own.
    serial = np.where(rows.is_group & (not has_steps), np.cumsum(rows.is_group), 0)
    first_rows, visit_of = distinct_rows(rows.question, rows.step, serial)
    n_visits = len(first_rows)

    n_correct = np.bincount(visit_of, np.where(rows.is_group, rows.outcome, 0.0), n_visits)
    n_rollouts = np.bincount(visit_of, rows.rollouts, n_visits).astype(np.int64)
    row_hashes = content_hashes(rows)

    has_response = rows.response != NO_RESPONSE
    n_responses = _count_distinct(rows.response[has_response], visit_of[has_response], n_visits)
    is_mixed = (n_correct > 0) & (n_correct < n_rollouts)  # a single row may describe the whole group
    n_outcomes = np.maximum(_count_distinct(row_hashes, visit_of, n_visits), 1 + is_mixed)

    visits = Visits(
        question=rows.question[first_rows],
        step=rows.step[first_rows],
        n_correct=n_correct,
        n_rollouts=n_rollouts,
        tokens=np.bincount(visit_of, rows.tokens, n_visits),
        content=sum_hashes(row_hashes, visit_of, n_visits),
        n_distinct=np.where(n_responses > 0, n_responses, n_outcomes),
    )
    return visits, visit_of


def content_hashes(rows: LogRows) -> NDArray[np.uint64]:
    """Return a hash of each row's outcome, length and response, [R]."""
    outcome, tokens = np.nan_to_num([rows.outcome, rows.tokens], nan=np.inf)  # NaN has several bit patterns
    return hash_rows(outcome, rows.rollouts, tokens, rows.response)


def hash_rows(*columns: NDArray[np.generic]) -> NDArray[np.uint64]:
    """Return a hash of each row of these columns of 64-bit numbers, by the steps of SplitMix64."""
    hashes = np.zeros(len(columns[0]), np.uint64)
    for column in columns:
        hashes += column.view(np.uint64) + np.uint64(0x9E3779B97F4A7C15)
        for shift, factor in ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB), (31, 1)):
            hashes ^= hashes >> np.uint64(shift)
            hashes *= np.uint64(factor)
    return hashes


def sum_hashes(hashes: NDArray[np.uint64], group_of: LongArray, n_groups: int) -> NDArray[np.uint64]:
    """Return a hash of each group that does not depend on the order of its members, [n_groups]."""
    sums = np.zeros(n_groups, np.uint64)
    np.add.at(sums, group_of, hashes)
    return sums


def _count_distinct(values: NDArray[np.generic], visit_of: LongArray, n_visits: int) -> LongArray:
    first_rows, _ = distinct_rows(hash_rows(visit_of, values))
    return np.bincount(visit_of[first_rows], minlength=n_visits)
