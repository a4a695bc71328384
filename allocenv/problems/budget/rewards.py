"""Conversion of graded rewards to an equivalent number of correct rollouts, as GRPO sees them.

GRPO subtracts the mean of a group and divides by its standard deviation. So what counts is how the rollouts of one
prompt differ, not how large their rewards are, and a group of equal rewards gives no gradient. Each group is therefore
replaced by the two-valued distribution with the same mean, deviation and skewness, which is unique. Its share at the
upper value counts as correct. Rewards with only two values give exactly the number of correct rollouts, be they 0 and
1, -1 and 1, or 0.5 and 1.5 where a format reward is added to correctness. There is no threshold to set.

A group of equal rewards counts as all wrong or all correct, whichever of the other groups' two values is nearer.
Halfway between them, such as with a credit of 0.5 every time, a prompt stays on its previous side, initially the wrong
one. If it changed sides, it would look like a prompt whose rewards differ. A group whose two values are closer together
than usual counts in part as one of equal rewards.

Source: derived from GRPO's advantage (arXiv 2402.03300).

G groups are described by their "power sums", [4, G]: the sums of reward^0 (their number), reward, reward^2, reward^3.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray

N_POWER_SUMS = 4
VARIANCE_TOLERANCE = 1e-12  # a variance below this share of the mean square is rounding noise
COUNT_DECIMALS = 6  # counts are rounded, so that two-valued rewards give integers

# The "scale" of a group is the distance between its two values, and their midpoint.
BINARY_SCALE = np.array([1.0, 0.5])  # of the rewards 0 and 1; assumed until some group has differing rewards
MAX_RECENT_SCALES = 256
OUTLIER_SHARE = 0.1  # of the recent scales, at either end

# Between the lower value (0) and the upper one (1), equal rewards count as wrong below and correct above these.
WRONG_BELOW = 0.25
CORRECT_ABOVE = 0.75


class Conversion(NamedTuple):
    """The result of `equivalent_correct`, with the new values of its last two arguments."""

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


def power_sums_of_counts(n_correct: Array, n_rollouts: LongArray) -> Array:
    """Return the power sums, [4, G], of groups whose rewards are 1 for correct rollouts and 0 for wrong ones."""
    return np.array([n_rollouts, n_correct, n_correct, n_correct], np.float64)


def rewards_differ(power_sums: Array) -> BoolArray:
    """Return whether the rewards within each group differ, [G]."""
    n_rewards, reward_sum, square_sum, _ = power_sums
    differ: BoolArray = n_rewards * square_sum - reward_sum**2 > VARIANCE_TOLERANCE * n_rewards * square_sum
    return differ


def equivalent_correct(power_sums: Array, recent_scales: Array, solved: Array) -> Conversion:
    """Return the equivalent number of correct rollouts in each group.

    An outlier, such as a reward of 100 among 0 and 1, affects only its own group.

    Args:
        power_sums: [4, G]. A group without rewards has no correct rollouts.
        recent_scales: those of the latest groups whose rewards differed, [n, 2].
        solved: 1 where the prompt's equal rewards last counted as correct, otherwise 0, [G].
    """
    n_rewards, reward_sum, square_sum, cube_sum = power_sums
    if (recent_scales == BINARY_SCALE).all() and (reward_sum == square_sum).all() and (reward_sum == cube_sum).all():
        return _convert_binary(n_rewards, reward_sum, len(recent_scales), solved)

    mean, mean_square, mean_cube = power_sums[1:] / np.maximum(n_rewards, 1)
    differ = rewards_differ(power_sums)

    # The two-valued distribution with the same three moments
    deviation = np.sqrt(np.where(differ, mean_square - mean**2, 1.0))
    skewness = np.where(differ, mean_cube - 3 * mean * mean_square + 2 * mean**3, 0.0) / deviation**3
    upper_share = 0.5 - 0.5 * skewness / np.sqrt(4 + skewness**2)
    distance = deviation / np.sqrt(upper_share * (1 - upper_share))
    midpoint = mean + (0.5 - upper_share) * distance

    scales = np.concatenate([recent_scales, np.column_stack([distance, midpoint])[differ]])
    typical_distance, typical_midpoint = _winsorised_mean(scales) if len(scales) else BINARY_SCALE

    position = 0.5 + (mean - typical_midpoint) / typical_distance
    solved = _update_solved(solved, is_correct=position > CORRECT_ABOVE, is_wrong=position < WRONG_BELOW)

    # The closer together its two values are, the more a group counts as one of equal rewards.
    contrast = np.where(differ, np.minimum(distance / typical_distance, 1.0), 0.0)
    n_correct = n_rewards * (contrast * upper_share + (1 - contrast) * solved)
    n_correct = np.clip(np.round(n_correct, COUNT_DECIMALS), 0.0, n_rewards)
    return Conversion(n_correct, scales[-MAX_RECENT_SCALES:], solved)


def _convert_binary(n_rewards: Array, n_correct: Array, n_recent_scales: int, solved: Array) -> Conversion:
    """Return the same as `equivalent_correct`, ten times faster, if all rewards so far were 0 or 1."""
    n_differing = int(np.count_nonzero((n_correct > 0) & (n_correct < n_rewards)))
    n_scales = min(n_recent_scales + n_differing, MAX_RECENT_SCALES)

    solved = _update_solved(solved, is_correct=n_correct == n_rewards, is_wrong=n_correct == 0)
    return Conversion(n_correct.copy(), np.tile(BINARY_SCALE, (n_scales, 1)), solved)


def _update_solved(solved: Array, is_correct: BoolArray, is_wrong: BoolArray) -> Array:
    solved = np.where(is_wrong, 0.0, solved)
    return np.where(is_correct, 1.0, solved)


def _winsorised_mean(scales: Array) -> Array:
    """Return the mean of each column, in which an outlier counts as the nearest value that is not one."""
    if len(scales) > 2:  # of two values, either could be the outlier
        lowest = np.quantile(scales, OUTLIER_SHARE, axis=0, method="higher")
        highest = np.quantile(scales, 1 - OUTLIER_SHARE, axis=0, method="lower")
        scales = np.clip(scales, lowest, highest)

    mean: Array = scales.mean(axis=0)
    return mean
