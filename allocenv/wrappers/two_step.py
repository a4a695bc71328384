"""TODO."""

from collections.abc import Iterable, Sequence
from typing import Any

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, Instance, IntArray, Outcome, Problem
from allocenv.core.batch import Batch
from allocenv.wrappers.conversion import as_dict
from allocenv.wrappers.spaces import n_choices


def is_two_step(problem: Problem, two_step: bool | None = None) -> bool:
    """Return whether slot and placement are chosen in two steps; by default, where exact masks need that."""
    return problem.sizes.slots > 1 if two_step is None else two_step


NO_CHOICE = -1  # in `chosen`: no slot yet, or one that does not exist
SLOT, PLACEMENT = 0, 1  # stages


class TwoStepBatch:
    """Batch that takes slot and placement in two steps.

    A slot that cannot be chosen is accepted, but then no placement is legal. The penalty comes with the second choice,
    like every reward, so each episode has an even number of choices.
    """

    def __init__(self, batch: Batch) -> None:
        self.batch = batch
        self.stage: IntArray = np.full(batch.n, SLOT, np.int32)  # [B]
        self.chosen: IntArray = np.full(batch.n, NO_CHOICE, np.int32)  # [B]
        self._sizes = batch.problem.sizes

    def reset(self, seed: int | None = None) -> None:
        """Start a new episode in every row."""
        self.batch.reset(seed)
        self.expect_slots(range(self.batch.n))

    def load(self, instances: Sequence[Instance]) -> None:
        """Start an episode on each of the given instances, one per row."""
        self.batch.load(instances)
        self.expect_slots(range(self.batch.n))

    def restart(self, rows: Iterable[int]) -> None:
        """Start a new episode in these rows and discard slots already chosen there."""
        rows = list(rows)
        self.batch.restart(rows)
        self.expect_slots(rows)

    def expect_slots(self, rows: Iterable[int]) -> None:
        """Make the next choice of these rows a slot."""
        rows = list(rows)
        self.stage[rows] = SLOT
        self.chosen[rows] = NO_CHOICE

    def step(self, choices: Any) -> Outcome:
        """Take one choice per row [B]: a slot, or the placement that completes the action.

        The next step reuses the returned arrays.
        """
        choices = np.asarray(choices)
        if choices.shape != (self.batch.n,):
            raise ValueError(f"Expected one choice a row, shape ({self.batch.n},), got {choices.shape}.")
        pairs = np.stack([self.chosen, _existing(choices, self._sizes.placements)], axis=1)
        outcome = self.batch.step_rows(pairs, np.flatnonzero(self.stage == PLACEMENT))
        self.chosen = np.where(self.stage == SLOT, _existing(choices, self._sizes.slots), NO_CHOICE).astype(np.int32)
        self.stage = PLACEMENT - self.stage
        return outcome

    def observe(self) -> dict[str, Array]:
        """Return the observation in fresh arrays, named as in `two_step_space`, each with B rows."""
        observation = self.batch.observe()
        return {
            **as_dict(observation),
            "stage": self.stage[:, None].astype(np.int8),
            "chosen": self.chosen[:, None].copy(),
            "placements": self._placements(),
            "action_mask": self._mask(observation.slot_mask).view(np.int8),
        }

    def action_masks(self) -> BoolArray:
        """Return the mask of legal choices [B, max(S, N * V)], which is the `action_mask` of `observe`."""
        return self._mask(self.batch.observe().slot_mask)

    def state_dict(self) -> dict[str, Any]:
        """Return a copy of everything that determines further steps."""
        return {"batch": self.batch.state_dict(), "stage": self.stage.copy(), "chosen": self.chosen.copy()}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        """Continue exactly where `state_dict` was taken."""
        self.batch.load_state_dict(saved["batch"])
        self.stage[:] = saved["stage"]
        self.chosen[:] = saved["chosen"]

    def _placements(self) -> FloatArray:
        """Return the features of each placement for the chosen slots; zero where no slot is chosen."""
        if (self.chosen == NO_CHOICE).all():
            sizes = self._sizes
            return np.zeros((self.batch.n, sizes.placements, sizes.placement_features), np.float32)
        rows = self.batch.placement_features(np.maximum(self.chosen, 0))
        rows[self.chosen == NO_CHOICE] = 0.0
        return rows

    def _mask(self, slot_mask: BoolArray) -> BoolArray:
        mask = np.zeros((self.batch.n, n_choices(self._sizes)), np.bool_)
        mask[:, : self._sizes.slots] = slot_mask & (self.stage == SLOT)[:, None]
        if not (self.chosen == NO_CHOICE).all():
            legal = self.batch.placement_mask(np.maximum(self.chosen, 0))
            mask[:, : self._sizes.placements] |= legal & (self.chosen != NO_CHOICE)[:, None]
        return mask


def _existing(choices: Array, n: int) -> IntArray:
    """Return the choices, with those outside 0..n-1 replaced by NOTHING."""
    return np.where((choices >= 0) & (choices < n), choices, NO_CHOICE).astype(np.int32)
