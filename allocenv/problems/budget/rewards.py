"""Conversion of graded rewards to an equivalent number of correct rollouts, as GRPO sees them.

GRPO subtracts the mean of a group and divides by its standard deviation. What counts is how the rollouts of one
prompt differ, not how large their rewards are; a group of equal rewards gives no gradient. A group is therefore
treated as the two-valued one of the same mean, deviation and skewness: a share of its rollouts at an upper value,
the others at a lower one. Rewards of two values, such as 0 and 1, -1 and 1, or 0.5 and 1.5 where a format
reward is added to correctness, give exactly the number of correct rollouts. There is no threshold to set.

If the two values are closer together than usual, the group counts in part as one of equal rewards.
A group of equal rewards counts as all wrong or all correct, whichever of the other groups' two values is nearer.
Halfway between (credit of 0.5 each time) a prompt stays on its previous side, at first the wrong one: a prompt that
changed sides would look like one whose rewards differ.

Source: derived from GRPO's advantage (2402.03300); the two-valued distribution of three given moments is unique.
"""

from collections.abc import Sequence
from math import ceil
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.inputs import grouped

SUMS = 4  # per group: the number of rewards, and the sums of their first three powers
EQUAL = 1e-12  # a variance below this share of the mean square is rounding
DIGITS = 6  # of a number of correct rollouts, rounded so that two values give whole numbers
USUAL = np.array([1.0, 0.5])  # distance and midpoint of rewards 0 and 1, until a group has different rewards
RECENT = 256  # groups with different rewards that tell the scale
ODD = 0.1  # share of these groups, at either end, whose values may be outliers
HALFWAY = 0.25, 0.75  # between the lower and the upper value


def sums_of_rewards(rewards: Array, group: Array, groups: int) -> Array:
    """Return the sums [4, G] of rewards [T] by their group [T]; NaN is ignored."""
    there = ~np.isnan(rewards)
    given, of = rewards[there], group[there]
    return np.array([np.bincount(of, given**power, groups) for power in range(SUMS)], np.float64)


def sums_of_counts(n_correct: Array, n_rollouts: Array) -> Array:
    """Return the sums [4, G] of groups whose rollouts are correct (1) or wrong (0)."""
    return np.array([n_rollouts, n_correct, n_correct, n_correct], np.float64)


def differ(n: Array, total: Array, squares: Array) -> BoolArray:
    """Return the mask of groups [G] with different rewards, from their number n, sum and sum of squares."""
    apart: BoolArray = n * squares - total**2 > EQUAL * n * squares
    return apart


def correct_rollouts(sums: Array, scale: Array, solved: Array) -> tuple[Array, Array, Array]:
    """Return the equivalent number of correct rollouts [G], the new scale and the new `solved`.

    One odd reward, such as 100 among 0 and 1, changes its own group only.

    Args:
        sums: of each group [4, G]; a group without rewards has 0 correct ones.
        scale: of recent groups with different rewards [n, 2]: distance and midpoint of their two values.
        solved: 1 where a group of equal rewards was all correct when last seen, else 0, [G].
    """
    if (scale == USUAL).all() and (sums[1] == sums[2]).all() and (sums[1] == sums[3]).all():
        # Rewards were always 0 or 1: the same result as below in a tenth of the time.
        both = int(np.count_nonzero((sums[1] > 0) & (sums[1] < sums[0])))
        solved = np.where(sums[1] == sums[0], 1.0, np.where(sums[1] == 0, 0.0, solved))
        return sums[1].copy(), np.tile(USUAL, (min(len(scale) + int(both), RECENT), 1)), solved
    n = np.maximum(sums[0], 1)
    mean, square, cube = sums[1:] / n
    mixed = differ(*sums[:3])
    deviation = np.sqrt(np.where(mixed, square - mean**2, 1.0))
    skewness = np.where(mixed, cube - 3 * mean * square + 2 * mean**3, 0.0) / deviation**3
    share = 0.5 - 0.5 * skewness / np.sqrt(4 + skewness**2)
    apart = deviation / np.sqrt(share * (1 - share))
    middle = mean + (0.5 - share) * apart
    scale = np.concatenate([scale, np.column_stack([apart, middle])[mixed]])
    distance, midpoint = _typical(scale) if len(scale) else USUAL
    place = 0.5 + (mean - midpoint) / distance
    solved = np.where(place > HALFWAY[1], 1.0, np.where(place < HALFWAY[0], 0.0, solved))
    distinct = np.where(mixed, np.minimum(apart / distance, 1.0), 0.0)
    correct = sums[0] * (distinct * share + (1 - distinct) * solved)
    return np.clip(np.round(correct, DIGITS), 0.0, sums[0]), scale[-RECENT:], solved


def _typical(values: Array) -> Array:
    """Return the winsorised mean of each column [n, 2]: outliers count as the nearest value that is none."""
    if len(values) > 2:  # of two, nobody knows which is the odd one
        low = np.quantile(values, ODD, axis=0, method="higher")
        values = np.clip(values, low, np.quantile(values, 1 - ODD, axis=0, method="lower"))
    typical: Array = values.mean(axis=0)
    return typical


class OpenGroups:
    """Groups with outstanding outcomes, so that rollouts reported one by one count as one group.

    There is at most one group for each of P prompts: its allocated rollouts, and the outcomes reported so far.

    Args:
        n_prompts: P.
    """

    def __init__(self, n_prompts: int) -> None:
        self.due = np.zeros(n_prompts, np.int64)  # allocated and not reported yet
        self.sums = np.zeros((SUMS, n_prompts))  # of the rewards reported
        self.solved = np.zeros(n_prompts)  # whether the last group of equal rewards was all correct
        self.scale = np.zeros((0, 2))  # of the last groups with different rewards

    def grow(self, n_prompts: int) -> None:
        """Make room for more prompts."""
        more = n_prompts - len(self.due)
        self.due = np.concatenate([self.due, np.zeros(more, np.int64)])
        self.sums = np.hstack([self.sums, np.zeros((SUMS, more))])
        self.solved = np.concatenate([self.solved, np.zeros(more)])

    def report(self, prompts: LongArray, sums: Array, rollouts: LongArray) -> BoolArray:
        """Add the outcomes [4, M] of `rollouts` [M]. Return the mask of groups [M] that are now complete."""
        self.sums[:, prompts] += sums
        self.due[prompts] = np.maximum(self.due[prompts] - rollouts, 0)
        complete: BoolArray = self.due[prompts] == 0
        return complete

    def close(self, prompts: LongArray) -> tuple[Array, LongArray]:
        """Return the numbers of correct and of all rollouts [M] of these groups, and clear the groups."""
        sums = self.sums[:, prompts]
        correct, self.scale, self.solved[prompts] = correct_rollouts(sums, self.scale, self.solved[prompts])
        self.sums[:, prompts] = 0.0
        self.due[prompts] = 0
        return correct, sums[0].astype(np.int64)

    def state_dict(self) -> dict[str, Array]:
        """Return a copy of the state."""
        return {
            "due": self.due.copy(),
            "sums": self.sums.copy(),
            "solved": self.solved.copy(),
            "scale": self.scale.copy(),
        }

    def load_state_dict(self, state: dict[str, Array]) -> None:
        """Restore a copy. Raises ValueError if it has another size."""
        if np.shape(state["scale"]) == (3,):  # of version 0.2: the number of groups, and sums over them
            groups, *sums = state["scale"].tolist()
            state = {**state, "scale": np.tile(np.array(sums) / max(groups, 1), (min(ceil(groups), RECENT), 1))}
        for name, mine in self.state_dict().items():
            if np.shape(state[name])[name == "scale" :] != mine.shape[name == "scale" :]:  # a scale of any length
                raise ValueError(f"Expected open groups of {len(self.due)} prompts, got shape {np.shape(state[name])}.")
            setattr(self, name, np.array(state[name], mine.dtype))


SCALES = ("group", "batch", "none")
SMALL = 1e-8  # a deviation up to this counts as zero, as in torch.isclose


class GroupedRewards(NamedTuple):
    """Advantage and group statistics of each rollout [T]; replace `rewards.view(-1, num_generations)` in trainers."""

    advantages: Array  # [T]  0 if the reward is NaN or the only one of its group
    mean: Array  # [T]  of its group
    std: Array  # [T]  of its group, divided by n - 1; or of the batch
    is_std_zero: BoolArray  # [T]


def grouped_rewards(rewards: Array, ids: Sequence[Any], scale: str = "group", epsilon: float = 1e-4) -> GroupedRewards:
    """Return the advantages for unequal groups, as TRL computes them for equal ones.

    Args:
        rewards: of each rollout [T]; NaN: not scored, excluded from its group's mean.
        ids: the prompt of each rollout [T].
        scale: divide by the deviation of the `group`, of the `batch`, or by `none` (Dr. GRPO, 2503.20783).
        epsilon: added to the deviation.

    Raises:
        ValueError: the scale is unknown.
    """
    if scale not in SCALES:
        raise ValueError(f"Expected scale_rewards among {', '.join(SCALES)}, got {scale!r}.")
    names, of = grouped(ids)
    there = ~np.isnan(rewards)
    n = np.bincount(of[there], minlength=len(names))
    with np.errstate(invalid="ignore", divide="ignore"):
        mean = (np.bincount(of[there], rewards[there], len(names)) / n)[of]
        squares = np.bincount(of[there], (rewards - mean)[there] ** 2, len(names))
        std = np.sqrt(squares / np.where(n > 1, n - 1, np.nan))[of]
    if scale == "batch":
        std = np.full(len(rewards), rewards[there].std(ddof=1) if there.sum() > 1 else 0.0)
    off = rewards - mean
    advantages = off if scale == "none" else off / (std + epsilon)
    return GroupedRewards(np.nan_to_num(advantages, nan=0.0), mean, std, np.nan_to_num(std, nan=0.0) <= SMALL)
