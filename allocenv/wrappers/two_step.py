"""The two-step form of a batch: an agent chooses a slot, and then its placement.

Which placements are legal depends on the slot. Two Discrete steps can therefore be masked exactly; a pair cannot.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, FloatArray, Instance, IntArray, Outcome, Problem
from allocenv.core.arrays import as_indices
from allocenv.core.batch import Batch
from allocenv.wrappers.conversion import ObsDict, as_dict
from allocenv.wrappers.spaces import PLACEMENT, SLOT, n_choices

NO_CHOICE = -1  # nothing has been chosen yet, or the choice was refused


def is_two_step(problem: Problem, two_step: bool | None = None) -> bool:
    """Return whether slot and placement are chosen in two steps: by default, and if there is a slot to choose."""
    return problem.sizes.slots > 1 and two_step is not False


class TwoStepBatch:
    """A batch that takes the slot and the placement of an action in two steps.

    An illegal slot is accepted, but then no placement is legal. The penalty comes with the second step, like every
    reward, so each episode has an even number of steps. A slot off the problem's shortlist is illegal too.

    Attributes:
        stage: SLOT or PLACEMENT for each row, [B].
        chosen: each row's chosen slot while in PLACEMENT, otherwise NO_CHOICE, [B].
    """

    def __init__(self, batch: Batch) -> None:
        self.batch = batch
        self.stage: IntArray = np.full(batch.n, SLOT, np.int32)
        self.chosen: IntArray = np.full(batch.n, NO_CHOICE, np.int32)
        self._sizes = batch.problem.sizes
        self._observed_slot_mask: BoolArray | None = None  # of the present state, if it has been observed

    @property
    def is_between_decisions(self) -> BoolArray:
        """Whether each row's next choice is a slot, [B]."""
        return np.asarray(self.stage == SLOT)

    def reset(self, seed: int | None = None) -> None:
        """Start a new episode in every row."""
        self.batch.reset(seed)
        self.clear_choices(range(self.batch.n))

    def load(self, instances: Sequence[Instance]) -> None:
        """Start an episode on each of the given instances, one per row."""
        self.batch.load(instances)
        self.clear_choices(range(self.batch.n))

    def restart(self, rows: Iterable[int]) -> None:
        """Start a new episode in these rows."""
        rows = list(rows)
        self.batch.restart(rows)
        self.clear_choices(rows)

    def clear_choices(self, rows: Iterable[int]) -> None:
        """Discard the slots chosen in these rows, so that their next choice is a slot."""
        rows = list(rows)
        self.stage[rows] = SLOT
        self.chosen[rows] = NO_CHOICE
        self._observed_slot_mask = None

    def step(self, choices: ArrayLike) -> Outcome:
        """Take one choice per row, [B]: a slot, or the placement that completes the action.

        The next step overwrites the returned arrays.
        """
        choices = as_indices(choices)
        if choices.shape != (self.batch.n,):
            raise ValueError(f"Expected one choice per row, shape ({self.batch.n},), got {choices.shape}.")

        # In a small batch, each call of NumPy takes as long as the kernel. So a stage that no row is in is skipped.
        is_placing = self.stage == PLACEMENT
        (placing_rows,) = is_placing.nonzero()
        actions = np.zeros((self.batch.n, 2), np.int32)
        if len(placing_rows) > 0:
            actions[:, 0] = self.chosen
            actions[:, 1] = _within_range(choices, self._sizes.placements)

        if len(placing_rows) < self.batch.n:
            self.chosen = self.accepted_slots(choices)
        self.chosen[placing_rows] = NO_CHOICE
        self.stage = SLOT + PLACEMENT - self.stage

        self._observed_slot_mask = None
        return self.batch.step_rows(actions, placing_rows)

    def accepted_slots(self, choices: Array) -> IntArray:
        """Return the choices [B] as slots, with NO_CHOICE for those that are out of range or off the shortlist."""
        slots = _within_range(choices, self._sizes.slots)
        if not self.batch.problem.shortlists_slots:
            return slots

        slot_mask = self.batch.observe().slot_mask if self._observed_slot_mask is None else self._observed_slot_mask
        slots[~slot_mask[np.arange(self.batch.n), slots]] = NO_CHOICE
        return slots

    def observe(self) -> ObsDict:
        """Return the observation in new arrays with B rows, under the keys of `spaces.two_step_space`."""
        observation = self.batch.observe()
        self._observed_slot_mask = observation.slot_mask.copy()  # the caller may change its own
        return {
            **as_dict(observation),
            "stage": self.stage[:, None].astype(np.int8),
            "chosen": self.chosen[:, None].copy(),
            "placements": self._placement_features(),
            "action_mask": self._action_mask(observation.slot_mask).view(np.int8),
        }

    def action_masks(self) -> BoolArray:
        """Return the legal choices, [B, max(S, N * V)]. They equal the observation's `action_mask`."""
        return self._action_mask(self.batch.observe().slot_mask)

    def state_dict(self) -> dict[str, Any]:
        """Return a copy of the full state, for resuming later."""
        return {"batch": self.batch.state_dict(), "stage": self.stage.copy(), "chosen": self.chosen.copy()}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        """Resume exactly where `state_dict` was taken."""
        self.batch.load_state_dict(saved["batch"])
        self.stage[:] = saved["stage"]
        self.chosen[:] = saved["chosen"]
        self._observed_slot_mask = None

    def _action_mask(self, slot_mask: BoolArray) -> BoolArray:
        mask = np.zeros((self.batch.n, n_choices(self._sizes)), np.bool_)
        if (placement_mask := self._of_chosen(self.batch.placement_mask)) is not None:
            mask[:, : self._sizes.placements] = placement_mask

        n_choosing = self.stage.tolist().count(SLOT)
        if n_choosing == self.batch.n:
            mask[:, : self._sizes.slots] = slot_mask
        elif n_choosing > 0:
            mask[:, : self._sizes.slots] |= slot_mask & (self.stage == SLOT)[:, None]
        return mask

    def _placement_features(self) -> FloatArray:
        """Return the features of each placement of the chosen slots, [B, N * V, P]; zeros in rows without a slot."""
        features = self._of_chosen(self.batch.placement_features)
        if features is None:
            return np.zeros((self.batch.n, self._sizes.placements, self._sizes.placement_features), np.float32)
        return features

    def _of_chosen(self, describe: Callable[[IntArray], Array]) -> Array | None:
        """Return `describe(slots)` for the chosen slots, with zeros in the rows without one; None if no row has one."""
        n_lacking = self.chosen.tolist().count(NO_CHOICE)  # on a few rows, ten times as fast as NumPy
        if n_lacking == self.batch.n:
            return None
        if n_lacking == 0:
            return describe(self.chosen)

        values = describe(np.maximum(self.chosen, 0))
        values[self.chosen == NO_CHOICE] = 0
        return values


def _within_range(choices: Array, n_options: int) -> IntArray:
    """Return the choices, with NO_CHOICE in place of those outside `range(n_options)`."""
    # For up to a few dozen rows, this is faster than four calls of NumPy.
    return np.array([choice if 0 <= choice < n_options else NO_CHOICE for choice in choices.tolist()], np.int32)
