"""Conversion of graded rewards to an equivalent number of correct rollouts, as GRPO sees them.

GRPO standardises the rewards within each group, so only their differences matter, and a group of equal rewards gives
no gradient. The conversion follows from this and has nothing to tune:

- Each group is replaced by the unique two-valued distribution with the same mean, variance and skewness. The fraction
  at the upper value counts as correct. Two-valued rewards, such as 0/1, -1/1 or 0.5/1.5, give the exact count.
- A group of equal rewards counts as all wrong or all correct, depending on whether it is nearer the typical lower or
  upper value of the other groups.
- Near the midpoint (a constant credit of 0.5, say), a prompt keeps its previous label, initially "wrong". Switching
  back and forth would make it look like a prompt whose rewards differ.
- A group whose two values are unusually close is treated partly as a group of equal rewards.

G groups are summarised by their "power sums", [4, G]: the count and the sums of reward, reward^2 and reward^3.

Source: derived from GRPO's advantage (arXiv 2402.03300).
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray

N_POWER_SUMS = 4
VARIANCE_TOLERANCE = 1e-12  # a variance below this fraction of the mean square is rounding noise
COUNT_DECIMALS = 6  # counts are rounded, so that two-valued rewards give integers

# The "scale" of a group is the distance between its two values, and their midpoint.
BINARY_SCALE = np.array([1.0, 0.5])  # the scale of 0/1 rewards; assumed until a group has differing rewards
MAX_RECENT_SCALES = 256
OUTLIER_FRACTION = 0.1  # the fraction of recent scales that is clipped at each end

# Thresholds for labelling a group of equal rewards, on a scale from the typical lower value (0) to the upper one (1)
WRONG_THRESHOLD = 0.25
CORRECT_THRESHOLD = 0.75


class Conversion(NamedTuple):
    """The result of `equivalent_correct`, including the updated `recent_scales` and `solved`."""

    n_correct: Array  # [G]
    recent_scales: Array  # [n, 2]
    solved: Array  # [G]


def power_sums_of_rewards(rewards: Array, groups: LongArray, n_groups: int) -> Array:
    """Return the power sums, [4, G], of T rewards, given the group of each, [T]. NaN rewards are ignored."""
    is_scored = ~np.isnan(rewards)
    rewards = rewards[is_scored]
    groups = groups[is_scored]

    sums = [np.bincount(groups, weights=rewards**power, minlength=n_groups) for power in range(N_POWER_SUMS)]
    return np.array(sums, np.float64)


def rewards_differ(power_sums: Array) -> BoolArray:
    """Return whether the rewards within each group differ, [G]."""
    n_rewards, reward_sum, square_sum, _ = power_sums
    has_variance: BoolArray = n_rewards * square_sum - reward_sum**2 > VARIANCE_TOLERANCE * n_rewards * square_sum
    return has_variance


def equivalent_correct(power_sums: Array, recent_scales: Array, solved: Array) -> Conversion:
    """Return the equivalent number of correct rollouts in each group.

    An outlier, such as a reward of 100 among 0 and 1, affects only its own group.

    Args:
        power_sums: the reward power sums, [4, G]. A group without rewards has no correct rollouts.
        recent_scales: the scales of the latest groups with differing rewards, [n, 2].
        solved: each prompt's previous label: 1 if equal rewards count as correct, otherwise 0, [G].
    """
    n_rewards, reward_sum, square_sum, cube_sum = power_sums
    if (recent_scales == BINARY_SCALE).all() and (reward_sum == square_sum).all() and (reward_sum == cube_sum).all():
        return _convert_binary(n_rewards, reward_sum, len(recent_scales), solved)

    mean, mean_square, mean_cube = power_sums[1:] / np.maximum(n_rewards, 1)
    has_variance = rewards_differ(power_sums)

    # The two-valued distribution with the same three moments
    deviation = np.sqrt(np.where(has_variance, mean_square - mean**2, 1.0))
    skewness = np.where(has_variance, mean_cube - 3 * mean * mean_square + 2 * mean**3, 0.0) / deviation**3
    upper_fraction = 0.5 - 0.5 * skewness / np.sqrt(4 + skewness**2)
    distance = deviation / np.sqrt(upper_fraction * (1 - upper_fraction))
    midpoint = mean + (0.5 - upper_fraction) * distance

    scales = np.concatenate([recent_scales, np.column_stack([distance, midpoint])[has_variance]])
    typical_distance, typical_midpoint = _winsorised_mean(scales) if len(scales) else BINARY_SCALE

    position = 0.5 + (mean - typical_midpoint) / typical_distance
    solved = _update_solved(solved, is_correct=position > CORRECT_THRESHOLD, is_wrong=position < WRONG_THRESHOLD)

    # The closer together its two values are, the more a group counts as one of equal rewards.
    contrast = np.where(has_variance, np.minimum(distance / typical_distance, 1.0), 0.0)
    n_correct = n_rewards * (contrast * upper_fraction + (1 - contrast) * solved)
    n_correct = np.clip(np.round(n_correct, COUNT_DECIMALS), 0.0, n_rewards)
    return Conversion(n_correct, scales[-MAX_RECENT_SCALES:], solved)


def _convert_binary(n_rewards: Array, n_correct: Array, n_recent_scales: int, solved: Array) -> Conversion:
    """A ten times faster path for `equivalent_correct`, for when all rewards so far were 0 or 1."""
    n_differing = int(np.count_nonzero((n_correct > 0) & (n_correct < n_rewards)))
    n_scales = min(n_recent_scales + n_differing, MAX_RECENT_SCALES)

    solved = _update_solved(solved, is_correct=n_correct == n_rewards, is_wrong=n_correct == 0)
    return Conversion(n_correct.copy(), np.tile(BINARY_SCALE, (n_scales, 1)), solved)


def _update_solved(solved: Array, is_correct: BoolArray, is_wrong: BoolArray) -> Array:
    solved = np.where(is_wrong, 0.0, solved)
    return np.where(is_correct, 1.0, solved)


def _winsorised_mean(scales: Array) -> Array:
    """Return the mean of each column after clipping outliers to the nearest non-outlier."""
    if len(scales) > 2:  # with only two values, either could be the outlier
        lowest = np.quantile(scales, OUTLIER_FRACTION, axis=0, method="higher")
        highest = np.quantile(scales, 1 - OUTLIER_FRACTION, axis=0, method="lower")
        scales = np.clip(scales, lowest, highest)

    mean: Array = scales.mean(axis=0)
    return mean
