"""Recognising a log from which a trainer has dropped the groups that were wholly right or wrong.

Such a log holds mostly prompts of medium difficulty, on which the methods rank otherwise than on the whole data set.

Source: Yu et al., "DAPO", arXiv 2503.14476.
"""

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.utils.notes import Note, Weight

MIN_GROUPS = 50
MIN_EXPECTED_UNIFORM_GROUPS = 5
MAX_UNIFORM_SHARE = 0.01

FILTERED_LOG = Note(
    "the log seems to be filtered, since hardly any group is wholly right or wrong. The results may then not hold for "
    "your whole data set. Log the groups before a filter such as DAPO's drops any.",
    Weight.OBJECTION,
)


def seems_filtered(n_correct: Array, n_rollouts: LongArray) -> bool:
    """Return whether groups without both outcomes are missing, given the counts of all visits, [G]."""
    n_correct, n_rollouts = n_correct[n_rollouts > 1], n_rollouts[n_rollouts > 1]
    has_partial_credit = (n_correct % 1).any()

    # Large groups are seldom uniform anyway. This many would be if all success rates were equally likely.
    n_expected = np.sum(2 / (n_rollouts + 1))
    if has_partial_credit or len(n_rollouts) < MIN_GROUPS or n_expected < MIN_EXPECTED_UNIFORM_GROUPS:
        return False
    return bool(np.mean((n_correct == 0) | (n_correct == n_rollouts)) < MAX_UNIFORM_SHARE)
