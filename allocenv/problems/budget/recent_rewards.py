"""The latest rewards of each prompt, from which Knapsack RL and GVM estimate its success rate.

Axes: P prompts, G groups, W remembered rewards. The newest reward is first, and NaN marks those still to come.
"""

import numpy as np

from allocenv.core import Array, FloatArray, LongArray
from allocenv.jit import kernel

N_RECENT_REWARDS = 16  # as many as Knapsack RL remembers


def no_recent_rewards(n_prompts: int) -> FloatArray:
    """Return the recent rewards of prompts that have had no rollouts yet, [P, W]."""
    return np.full((n_prompts, N_RECENT_REWARDS), np.nan, np.float32)


@kernel
def remember_group(rewards: FloatArray, n_correct: float, n_rollouts: int) -> None:
    """Add a group to one prompt's rewards, [W]. Its rollouts have no order, so each counts with the group's mean."""
    for age in range(len(rewards) - 1, -1, -1):
        rewards[age] = rewards[age - n_rollouts] if age >= n_rollouts else n_correct / n_rollouts


@kernel
def remember_groups(recent_rewards: FloatArray, prompts: LongArray, n_correct: Array, n_rollouts: LongArray) -> None:
    """Add G groups, in chronological order, to the rewards of their prompts, [P, W]. Empty groups change nothing."""
    for group, prompt in enumerate(prompts):
        remember_group(recent_rewards[prompt], n_correct[group], n_rollouts[group])
