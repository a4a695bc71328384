"""The smallest problem of a user: items of random sizes arrive one at a time, and go into one of three bins."""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv import Problem, Sizes


class State(NamedTuple):
    items: np.ndarray  # [B, I]
    next: np.ndarray  # [B]
    load: np.ndarray  # [B, N]
    steps: np.ndarray  # [B]


@dataclass(frozen=True)
class Packing(Problem):
    """Keep the fullest bin as empty as possible."""

    n_items: int = 4

    minimises = "highest load"
    sizes = Sizes(slots=1, bins=3, variants=1, slot_features=1, bin_features=1, context=1)

    @property
    def max_steps(self):
        return 2 * self.n_items

    def sample_instance(self, rng):
        return rng.uniform(0.1, 0.6, self.n_items)

    def allocate_state(self, n_rows):
        counters = np.zeros((2, n_rows), int)
        return State(np.zeros((n_rows, self.n_items)), counters[0], np.zeros((n_rows, 3)), counters[1])

    def reset_row(self, state, row, instance):
        state.items[row] = instance
        state.next[row] = 0
        state.load[row] = 0.0
        state.steps[row] = 0

    def placement_mask(self, state, slots, out, lo, hi):
        for row in range(lo, hi):
            out[row] = not self.is_over(state, row)

    def act(self, state, row, slot, placement):
        state.load[row, placement] += state.items[row, state.next[row]]
        state.next[row] += 1

    def is_over(self, state, row):
        return state.next[row] == self.n_items

    def cost(self, state, row):
        return float(state.load[row].max() + self.n_items - state.next[row])

    def observe(self, state, out, lo, hi):
        for row in range(lo, hi):
            if not self.is_over(state, row):
                out.slots[row, 0, 0] = state.items[row, state.next[row]]
                out.slot_mask[row, 0] = True
            out.bins[row, :, 0] = state.load[row]
            out.context[row, 0] = state.next[row] / self.n_items
