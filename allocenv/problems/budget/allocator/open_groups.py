"""Buffers for partly reported groups, so that rollouts reported one at a time still count as one group."""

from collections.abc import Mapping

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.allocator.rewards import N_POWER_SUMS, equivalent_correct
from allocenv.utils.errors import UserError


class OpenGroups:
    """At most one open group for each of P prompts: its outstanding rollouts and the rewards reported so far.

    Attributes:
        outstanding: the rollouts that were allocated but not yet reported, [P].
        power_sums: the power sums of the rewards reported so far, [4, P]; see `rewards.py`.
        solved: 1 if a group of equal rewards currently counts as correct for the prompt, otherwise 0, [P].
        recent_scales: the reward scales of the latest groups with differing rewards, [n, 2]; see `rewards.py`.
    """

    def __init__(self, n_prompts: int) -> None:
        self.outstanding = np.zeros(n_prompts, np.int64)
        self.power_sums = np.zeros((N_POWER_SUMS, n_prompts))
        self.solved = np.zeros(n_prompts)
        self.recent_scales: Array = np.zeros((0, 2))

    def grow(self, n_prompts: int) -> None:
        """Enlarge the arrays to `n_prompts` prompts."""
        n_new = n_prompts - len(self.outstanding)
        self.outstanding = np.concatenate([self.outstanding, np.zeros(n_new, np.int64)])
        self.power_sums = np.hstack([self.power_sums, np.zeros((N_POWER_SUMS, n_new))])
        self.solved = np.concatenate([self.solved, np.zeros(n_new)])

    def report(self, prompts: LongArray, power_sums: Array, n_rollouts: LongArray) -> BoolArray:
        """Add rewards, [4, M], to the groups of M prompts. Return which of these groups are now complete, [M].

        `n_rollouts`, [M], also counts the rollouts that got no reward.
        """
        self.power_sums[:, prompts] += power_sums
        self.outstanding[prompts] = np.maximum(self.outstanding[prompts] - n_rollouts, 0)

        is_complete: BoolArray = self.outstanding[prompts] == 0
        return is_complete

    def has_rewards(self, prompts: LongArray) -> BoolArray:
        """Return whether each prompt's open group holds any reward, [M]."""
        has_rewards: BoolArray = self.power_sums[0, prompts] > 0
        return has_rewards

    def close(self, prompts: LongArray) -> tuple[Array, LongArray]:
        """Clear the groups of M prompts. Return their correct and total rollout counts, both [M]."""
        power_sums = self.power_sums[:, prompts]
        conversion = equivalent_correct(power_sums, self.recent_scales, self.solved[prompts])

        self.recent_scales = conversion.recent_scales
        self.solved[prompts] = conversion.solved
        self.power_sums[:, prompts] = 0.0
        self.outstanding[prompts] = 0
        return conversion.n_correct, power_sums[0].astype(np.int64)

    def state_dict(self) -> dict[str, Array]:
        """Return a copy of the state."""
        return {
            "due": self.outstanding.copy(),
            "sums": self.power_sums.copy(),
            "solved": self.solved.copy(),
            "scale": self.recent_scales.copy(),
        }

    def load_state_dict(self, state: Mapping[str, Array]) -> None:
        """Restore a state. Raises ValueError if it is for a different number of prompts."""
        scales = state["scale"]
        self.outstanding = self._copy_as(state["due"], self.outstanding)
        self.power_sums = self._copy_as(state["sums"], self.power_sums)
        self.solved = self._copy_as(state["solved"], self.solved)
        self.recent_scales = self._copy_as(scales, np.zeros((len(scales), 2)))

    def _copy_as(self, saved: Array, template: Array) -> Array:
        """Return a copy of a saved array with the template's dtype. The shapes must match."""
        if saved.shape != template.shape:
            raise UserError(f"Expected open groups of {len(self.outstanding)} prompts, got shape {saved.shape}.")
        return np.array(saved, template.dtype)
