"""Reading right and wrong answers from rewards of any scale, which may include penalties and format rewards.

GRPO (arXiv 2402.03300) compares the rollouts of a group, so only the differences within a group matter. We take a
reward to be a large step between wrong and right, plus smaller terms. Neither size is known in advance:

- A group's **gap** is the widest one between its sorted rewards. Its **rest** is what remains of their range.
- The **step** is the typical one among the wide gaps of recent groups.
- A group is **mixed** if its range is not much smaller than the step. The rollouts above the gap count as correct.
  Smaller terms show in the rests of such groups. A range well above those rests is mixed too, because it must come from
  a task that pays less.
- Any other group is all correct or all wrong, if its level is that of the best or of the worst rollouts of mixed
  groups. In between, a prompt keeps its previous label: switching would make it look like one with both outcomes.

Rewards of two values, such as 0/1 or -1/1, thus give the exact counts. The rewards are **noisy**, and the counts mean
nothing, if nearly all groups have gaps that do not fall into small and large ones, or if many have steps at all levels.

Axes: T rollouts, G groups.
"""

import math
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray

ROUNDING_TOLERANCE = 1e-12  # a gap below this fraction of the rewards is none
BINARY_MIDPOINT = 0.5  # rewards are taken to be 0 or 1 until a group is mixed
N_RECENT_GROUPS = 1024
GAP_WEIGHT_POWER = 4  # so that a gap of half a step may be far more frequent than the step
OUTLIER_FRACTION = 0.02  # wider gaps than the step may occur in this fraction of the groups

# The range from which a group is mixed
MIXED_RANGE = 0.6  # in steps; DAPO's penalty for overlong answers reaches half a step
MIN_MIXED_RANGE = 1e-4  # in steps; above the rounding errors of 32-bit rewards
REST_MARGIN = 4.0  # in rests
MIN_RESTS = 16  # fewer groups may hide a smaller term by chance

LABEL_MAJORITY = 3.0  # how many times as many mixed groups must speak for a label as against it

# Continuous noise has no valley between small and large gaps. The bands are in steps.
UNCLEAR_GAPS = (0.45, 0.7)
CLEAR_GAPS = (0.75, 1.25)
MIN_CLEAR_RATIO = 2.0
CLEAR_MARGIN = 4  # groups; the first few of a run may reach the ratio by chance
MAX_EQUAL_FRACTION = 0.3  # of new prompts; if more have equal rewards, they can be told from the others

# Noise in whole numbers looks like a step, but is frequent, and has no level that divides wrong from right.
MIN_WIDE_FRACTION = 0.35  # of all groups
MAX_DIVIDED_FRACTION = 0.7  # of the groups with wide gaps


class Groups(NamedTuple):
    """The rewards of G groups, in summary. All arrays are [G], and 0 for a group without rewards."""

    size: Array  # the rollouts that have a reward
    lowest: Array
    highest: Array
    gap: Array
    n_above_gap: Array

    @property
    def range(self) -> Array:
        """The distance between each group's lowest and highest reward."""
        return self.highest - self.lowest

    @property
    def rest(self) -> Array:
        """The range of each group's rewards, less its gap."""
        return self.range - self.gap


def summarise_groups(rewards: Array, group_of: LongArray, n_groups: int) -> Groups:
    """Summarise T rewards, given the group of each, [T]. NaN rewards are ignored."""
    # Complex numbers are sorted by their real parts first. That is several times faster than `lexsort`.
    pairs = np.sort(_as_complex(group_of, rewards)[~np.isnan(rewards)], kind="stable")
    rewards = pairs.imag.astype(rewards.dtype)
    group_of = pairs.real.astype(np.int64)

    first = np.flatnonzero(np.diff(group_of, prepend=-1))
    present = group_of[first]
    sizes = np.diff(first, append=len(group_of))
    last = first + sizes - 1

    gap_below = np.diff(rewards, prepend=0.0)
    gap_below[first] = 0.0
    gap_below[gap_below <= ROUNDING_TOLERANCE * np.abs(rewards)] = 0.0
    is_widest = gap_below == np.repeat(np.maximum.reduceat(gap_below, first), sizes)
    above_widest = np.maximum.reduceat(np.where(is_widest, np.arange(len(rewards)), 0), first)

    columns = np.zeros((len(Groups._fields), n_groups))
    columns[:, present] = sizes, rewards[first], rewards[last], gap_below[above_widest], last + 1 - above_widest
    return Groups(*columns)


def _as_complex(real: LongArray, imaginary: Array) -> Array:
    return np.column_stack([real, imaginary]).astype(np.float64, copy=False).view(np.complex128)[:, 0]


@dataclass
class RewardScale:
    """What earlier groups have shown about a run's rewards.

    Attributes:
        recent: the latest groups with at least two rewards, as the rows of `Groups`, [5, n].
        n_new: the groups that were the first of their prompt. Only they are a fair sample of the data set.
        n_new_equal: those of them whose rewards were all equal.
    """

    recent: Array = field(default_factory=lambda: np.zeros((len(Groups._fields), 0)))
    n_new: int = 0
    n_new_equal: int = 0

    def add(self, groups: Groups, is_new: BoolArray) -> None:
        """Learn from G groups, given whether each is the first of its prompt, [G]."""
        is_counted = is_new & (groups.size > 2)  # two rewards are often equal by chance
        self.n_new += int(np.count_nonzero(is_counted))
        self.n_new_equal += int(np.count_nonzero(is_counted & (groups.gap == 0)))

        n_kept = max(N_RECENT_GROUPS, len(is_new))
        self.recent = np.hstack([self.recent, np.array(groups)[:, groups.size > 1]])[:, -n_kept:]

    def count_correct(self, groups: Groups, solved: Array) -> tuple[Array, Array]:
        """Return the correct rollouts of G groups that have been added, and their prompts' new labels, both [G].

        Args:
            groups: the groups.
            solved: each prompt's previous label: 1 if a group that is not mixed counts as correct, otherwise 0, [G].
        """
        recent = Groups(*self.recent)
        mixed_range = _mixed_range(recent)
        is_mixed = groups.range >= mixed_range

        is_correct, is_wrong = _compare_levels((groups.lowest + groups.highest) / 2, recent, mixed_range)
        has_level = ~is_mixed & (groups.size > 0)
        solved = np.where(has_level & (is_correct | is_wrong), is_correct, solved)
        return np.where(is_mixed, groups.n_above_gap, solved * groups.size), solved

    def is_noisy(self) -> bool:
        """Return whether groups with both outcomes cannot be told from the others."""
        recent = Groups(*self.recent)
        if not recent.gap.any():
            return False

        gaps = recent.gap / _step(recent)
        has_equal_groups = self.n_new_equal > MAX_EQUAL_FRACTION * self.n_new
        return _has_steps_at_all_levels(recent, gaps) or not (has_equal_groups or _has_valley(recent, gaps))


def _has_valley(recent: Groups, gaps: Array) -> bool:
    """Return whether few groups lie between the mixed ones and the others, given their gaps in steps."""
    has_two_levels = recent.rest < recent.gap
    is_unclear = (gaps >= UNCLEAR_GAPS[0]) & ((gaps < UNCLEAR_GAPS[1]) | ~has_two_levels)
    is_clear = (gaps >= CLEAR_GAPS[0]) & (gaps < CLEAR_GAPS[1]) & has_two_levels
    return bool(not is_unclear.any() or is_clear.sum() >= MIN_CLEAR_RATIO * is_unclear.sum() + CLEAR_MARGIN)


def _has_steps_at_all_levels(recent: Groups, gaps: Array) -> bool:
    """Return whether many groups have wide gaps, in steps, and no one level divides the rewards of most of them."""
    is_wide = gaps >= MIXED_RANGE
    lowest = recent.lowest[is_wide]
    highest = recent.highest[is_wide]

    level = np.quantile((lowest + highest) / 2, 0.5, method="lower")
    is_divided = (lowest < level) & (level < highest)
    return bool(is_wide.mean() > MIN_WIDE_FRACTION and is_divided.mean() < MAX_DIVIDED_FRACTION)


def _step(recent: Groups) -> float:
    """Return the median of the gaps, weighted so that many small gaps count for little."""
    gaps = np.sort(recent.gap[recent.gap > 0])
    n_outliers = min(math.ceil(OUTLIER_FRACTION * len(recent.gap)), (len(gaps) - 1) // 2)
    gaps = gaps[: len(gaps) - n_outliers]

    cumulative_weights = np.cumsum((gaps / gaps[-1]) ** GAP_WEIGHT_POWER)
    return float(gaps[np.searchsorted(cumulative_weights, cumulative_weights[-1] / 2)])


def _mixed_range(recent: Groups) -> float:
    """Return the range from which a group is mixed. It is infinite if no group has a gap."""
    if not recent.gap.any():
        return math.inf

    step = _step(recent)
    rests = recent.rest[(recent.gap >= MIXED_RANGE * step) & (recent.size > 2)]
    if len(rests) < MIN_RESTS:
        return MIXED_RANGE * step
    return float(np.clip(REST_MARGIN * rests.max(), MIN_MIXED_RANGE * step, MIXED_RANGE * step))


def _compare_levels(levels: Array, recent: Groups, mixed_range: float) -> tuple[BoolArray, BoolArray]:
    """Return whether each of G rewards is that of a correct rollout, and whether it is that of a wrong one."""
    is_mixed = recent.range >= mixed_range
    if not is_mixed.any():
        return levels > BINARY_MIDPOINT, levels < BINARY_MIDPOINT

    highest = np.sort(recent.highest[is_mixed])
    lowest = np.sort(recent.lowest[is_mixed])
    n_for_correct = np.searchsorted(highest, levels + mixed_range / 2)
    n_for_wrong = len(lowest) - np.searchsorted(lowest, levels - mixed_range / 2)
    return n_for_correct > LABEL_MAJORITY * n_for_wrong, n_for_wrong > LABEL_MAJORITY * n_for_correct
