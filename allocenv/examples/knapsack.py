"""A knapsack as a batched problem, whose `step` handles all episodes at once in NumPy."""

from collections import namedtuple
from dataclasses import dataclass

import numpy as np

from allocenv import Problem, Sizes

N_ITEMS, CAPACITY = 50, 12.5
State = namedtuple("State", "weights values fits free total steps")


@dataclass(frozen=True)
class Knapsack(Problem):
    """Pack the most valuable items that fit. Each item is a slot, and the knapsack is the only bin."""

    maximises = "value packed"
    fully_observable = True
    sizes = Sizes(slots=N_ITEMS, bins=1, variants=1, slot_features=2, bin_features=1, context=1)
    max_steps = N_ITEMS

    def sample_instance(self, rng):
        return rng.random((2, N_ITEMS))

    def allocate_state(self, n):
        shape = (n, N_ITEMS)
        return State(
            np.zeros(shape), np.zeros(shape), np.zeros(shape, bool), np.zeros(n), np.zeros(n), np.zeros(n, int)
        )

    def reset_row(self, state, row, instance):
        state.weights[row], state.values[row] = instance
        state.fits[row] = True
        state.free[row] = CAPACITY
        state.total[row] = state.steps[row] = 0

    def placement_mask(self, state, slots, out, lo, hi):
        items = slots[lo:hi] % N_ITEMS  # a slot may be out of range
        out[lo:hi, 0] = state.fits[np.arange(lo, hi), items] & (items == slots[lo:hi])

    def step(self, state, actions, out, lo, hi):
        rows, items = np.arange(lo, hi), actions[lo:hi, 0] % N_ITEMS
        is_legal = state.fits[rows, items] & (items == actions[lo:hi, 0]) & (actions[lo:hi, 1] == 0)
        out.rewards[lo:hi] = np.where(is_legal, state.values[rows, items], -1)
        out.illegal[lo:hi] = ~is_legal

        rows, items = rows[is_legal], items[is_legal]
        state.free[rows] -= state.weights[rows, items]
        state.total[rows] += state.values[rows, items]
        state.fits[rows, items] = False
        state.fits[lo:hi] &= state.weights[lo:hi] <= state.free[lo:hi, None]
        state.steps[lo:hi] += 1

        out.terminated[lo:hi] = ~state.fits[lo:hi].any(axis=1)
        out.truncated[lo:hi] = ~out.terminated[lo:hi] & (state.steps[lo:hi] >= N_ITEMS)

    def cost(self, state, row):
        return -float(state.total[row])

    def observe(self, state, out, lo, hi):
        out.slot_mask[lo:hi] = fits = state.fits[lo:hi]
        out.slots[lo:hi, :, 0] = fits * state.weights[lo:hi]
        out.slots[lo:hi, :, 1] = fits * state.values[lo:hi]
        out.bins[lo:hi, 0, 0] = out.context[lo:hi, 0] = state.free[lo:hi] / CAPACITY
