"""Finding what a log repeats: whole steps, responses and files. Rows are compared by their hashes.

TRL writes its latest generation at every logging step, so with `num_iterations=4` each rollout appears four times.

Source: https://github.com/huggingface/trl/pull/2899
"""

import numpy as np
from numpy.typing import NDArray

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.readers.rows import LogRows
from allocenv.problems.budget.readers.visits import Visits
from allocenv.utils.files.columns import distinct_rows
from allocenv.utils.files.graders import NO_RESPONSE

MIN_DISTINCT_RESPONSES = 5  # fewer, such as the letters of a multiple choice, repeat by chance

# A few prompts can also get the same outcomes twice by chance. But then they get other outcomes at least as often.
MIN_EVIDENCE = 5


def repeated_steps(rows: LogRows, visits: Visits, visit_of: LongArray) -> Array:
    """Return the steps that have the same groups as the step before, unless chance may explain that.

    Args:
        rows: the rows that have an outcome.
        visits: their visits.
        visit_of: the visit of each row.
    """
    steps, step_of = np.unique(visits.step, return_inverse=True)
    has_same_prompts = np.diff(_sum_hashes(_hash_rows(visits.question), step_of)) == 0
    if not has_same_prompts.any():
        return steps[:0]

    row_hashes = _hash_content(rows)
    is_repeat = np.diff(_sum_hashes(row_hashes, step_of[visit_of])) == 0
    n_sampled_anew = np.count_nonzero(has_same_prompts & ~is_repeat)
    if not is_repeat.any():
        return steps[:0]

    # Rollouts are told apart by their responses, or else by their outcomes. A single row may describe a whole group.
    n_responses = _count_distinct(visit_of, rows.response, is_counted=rows.response != NO_RESPONSE)
    is_mixed = (visits.n_correct > 0) & (visits.n_correct < visits.n_rollouts)
    n_outcomes = np.maximum(_count_distinct(visit_of, row_hashes, is_counted=True), 1 + is_mixed)
    n_distinct = np.where(n_responses > 0, n_responses, n_outcomes)

    # A group of equal rollouts proves nothing, since a prompt may always be solved.
    evidence = np.bincount(step_of, n_distinct - 1)[1:][is_repeat].sum()
    repeats: Array = steps[1:][is_repeat & (evidence >= MIN_EVIDENCE * (1 + n_sampled_anew))]
    return repeats


def repeats_every_response(rows: LogRows) -> bool:
    """Return whether each response occurs on several rows of its visit."""
    rows = rows.select(rows.response != NO_RESPONSE)
    _, counts = np.unique(_hash_rows(rows.question, rows.step, rows.response), return_counts=True)
    return bool(len(counts) and counts.min() > 1 and len(np.unique(rows.response)) >= MIN_DISTINCT_RESPONSES)


def content_key(rows: LogRows) -> int:
    """Return a number that is equal for any file with the same rows, in any format and order."""
    return int(_hash_rows(rows.step, _hash_content(rows)).sum())


def _hash_content(rows: LogRows) -> NDArray[np.uint64]:
    outcome, tokens = np.nan_to_num([rows.outcome, rows.tokens], nan=np.inf)  # NaN has several bit patterns
    return _hash_rows(rows.question, outcome, rows.rollouts, tokens, rows.response)


def _hash_rows(*columns: NDArray[np.generic]) -> NDArray[np.uint64]:
    """Return a hash of each row of these columns of 64-bit numbers, by the steps of SplitMix64."""
    hashes = np.zeros(len(columns[0]), np.uint64)
    for column in columns:
        hashes += column.view(np.uint64) + np.uint64(0x9E3779B97F4A7C15)
        for shift, factor in ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB)):
            hashes ^= hashes >> np.uint64(shift)
            hashes *= np.uint64(factor)
        hashes ^= hashes >> np.uint64(31)
    return hashes


def _sum_hashes(hashes: NDArray[np.uint64], group_of: LongArray) -> NDArray[np.uint64]:
    """Return a hash of each group that does not depend on the order of its members."""
    sums = np.zeros(group_of.max() + 1, np.uint64)
    np.add.at(sums, group_of, hashes)
    return sums


def _count_distinct(visit_of: LongArray, values: NDArray[np.generic], is_counted: BoolArray | bool) -> Array:
    first_rows, _ = distinct_rows(visit_of, values)
    return np.bincount(visit_of[first_rows], np.broadcast_to(is_counted, len(values))[first_rows])
