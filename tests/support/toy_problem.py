"""A tiny problem in plain Python, for tests of the code that works on any problem.

Three items are placed into two bins, each with room for one or two. A placement earns its item's index plus one. An
episode ends when no item can be placed, or after `steps`. With `single`, the items take turns in the only slot.
"""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.core import Problem, Sizes

ITEMS = 3
BINS = 2
ROOM = 2  # the largest capacity of a bin


class State(NamedTuple):
    bin_of: np.ndarray  # [B, M]  or -1
    room: np.ndarray  # [B, N]
    steps_left: np.ndarray  # [B]


@dataclass(frozen=True)
class Toy(Problem):
    steps: int = 6
    single: bool = False
    slots_persist: bool = True
    may_stop: bool = True

    has_stop_slot = False

    @property
    def sizes(self):
        return Sizes(
            slots=1 if self.single else ITEMS, bins=BINS, variants=1, slot_features=1, bin_features=1, context=1
        )

    @property
    def max_steps(self):
        return self.steps

    def allocate_state(self, n_rows):
        return State(
            np.full((n_rows, ITEMS), -1, np.int32), np.zeros((n_rows, BINS), np.int32), np.zeros(n_rows, np.int32)
        )

    def sample_instance(self, rng):
        """Return the room of the two bins."""
        return rng.integers(1, ROOM + 1, BINS)

    def reset_row(self, state, row, instance):
        state.bin_of[row] = -1
        state.room[row] = instance
        state.steps_left[row] = self.steps

    def item(self, state, row, slot):
        """Return the item in the slot, or -1."""
        if not self.single:
            return slot if 0 <= slot < ITEMS else -1

        waiting = np.flatnonzero(state.bin_of[row] < 0)
        return int(waiting[0]) if slot == 0 and len(waiting) else -1

    def legal(self, state, row, slot, placement):
        item = self.item(state, row, slot)
        return bool(
            item >= 0 and 0 <= placement < BINS and state.bin_of[row, item] < 0 and state.room[row, placement] > 0
        )

    def step(self, state, actions, out, lo, hi):
        for row in range(lo, hi):
            slot, placement = actions[row].tolist()
            state.steps_left[row] -= 1

            out.illegal[row] = not self.legal(state, row, slot, placement)
            out.rewards[row] = -1
            if not out.illegal[row]:
                item = self.item(state, row, slot)
                state.bin_of[row, item] = placement
                state.room[row, placement] -= 1
                out.rewards[row] = item + 1

            out.terminated[row] = (state.bin_of[row] >= 0).all() or state.room[row].sum() == 0
            out.truncated[row] = state.steps_left[row] <= 0 and not out.terminated[row]

    def observe(self, state, out, lo, hi):
        for row in range(lo, hi):
            out.bins[row, :, 0] = state.room[row] / ROOM
            out.context[row, 0] = state.steps_left[row] / self.steps

            for slot in range(self.sizes.slots):
                item = self.item(state, row, slot)
                out.slots[row, slot, 0] = (item + 1) / ITEMS
                out.slot_bin[row, slot] = state.bin_of[row, item] if item >= 0 else -1
                out.slot_mask[row, slot] = any(self.legal(state, row, slot, placement) for placement in range(BINS))

    def placement_mask(self, state, slots, out, lo, hi):
        for row in range(lo, hi):
            out[row] = [self.legal(state, row, int(slots[row]), placement) for placement in range(BINS)]

    def placement_features(self, state, slots, out, lo, hi):
        out[lo:hi, :, 0] = state.room[lo:hi] / ROOM

    def cost(self, state, row):
        return -float((state.bin_of[row] >= 0).sum())

    def sort_key(self, costs, rewards):
        return (float(costs[-1]),)

    def metrics(self, state, row):
        return {"placed": float((state.bin_of[row] >= 0).sum()), "illegal": 0.0}

    def render_text(self, state, row):
        return str(state.bin_of[row].tolist())

    def render_figure(self, state, row):
        from matplotlib.figure import Figure

        figure = Figure(figsize=(1, 1), dpi=20)
        figure.subplots().bar(range(BINS), state.room[row])
        return figure
