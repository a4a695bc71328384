"""Helpers that split an integer number of rollouts among M prompts."""

import numpy as np

from allocenv.core import Array, BoolArray, LongArray


def equal_groups(total: int, n_prompts: int) -> LongArray:
    """Return `total` rollouts spread evenly over all prompts, [M]. The first prompts get the remainder."""
    return spread_evenly(total, np.ones(n_prompts, np.bool_))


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


def deal_chunks(is_eligible: BoolArray, chunk_size: int, n_left: int, rng: np.random.Generator) -> LongArray:
    """Return one chunk of rollouts for each eligible prompt, [M].

    If `n_left` does not cover them all, prompts are served in random order, and the last one gets a partial chunk.
    """
    receivers = np.flatnonzero(is_eligible)
    if chunk_size * len(receivers) > n_left:
        receivers = rng.permutation(receivers)

    n_chunks, remainder = divmod(n_left, chunk_size)
    counts = np.zeros(len(is_eligible), np.int64)
    counts[receivers[:n_chunks]] = chunk_size
    if n_chunks < len(receivers):
        counts[receivers[n_chunks]] = remainder
    return counts
