"""Helpers that split an integer number of rollouts among M prompts."""

import numpy as np

from allocenv.core import Array, BoolArray, LongArray


def spread_evenly(total: int, is_eligible: BoolArray) -> LongArray:
    """Return `total` rollouts spread evenly over the eligible prompts, [M]. The first of them get the remainder."""
    counts = np.zeros(len(is_eligible), np.int64)
    receivers = np.flatnonzero(is_eligible)

    if len(receivers) > 0 and total > 0:
        group_size, remainder = divmod(total, len(receivers))
        counts[receivers] = group_size
        counts[receivers[:remainder]] += 1
    return counts


def largest_remainder(weights: Array, total: int) -> LongArray:
    """Return `total` rollouts divided in proportion to `weights`, [M], by largest remainder. Ties go to the first."""
    quotas = weights / weights.sum() * total
    counts: LongArray = np.floor(quotas).astype(np.int64)

    n_missing = total - int(counts.sum())
    by_remainder = np.argsort(counts - quotas, kind="stable")
    counts[by_remainder[:n_missing]] += 1
    return counts
