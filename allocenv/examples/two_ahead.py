"""A knapsack whose view is computed by one function under Numba.

For each item, the view shows the most value that one further item could add, which takes a double loop.
"""

from dataclasses import dataclass

import numba
import numpy as np

from allocenv import EpisodeProblem, View


@dataclass
class State:
    weights: np.ndarray
    values: np.ndarray
    waits: np.ndarray
    free: float = 12.5
    total: float = 0.0


@numba.njit(cache=True)
def describe(weights, values, waits, free):
    fits = waits & (weights <= free)
    next_value = np.zeros(len(weights))
    for item in np.flatnonzero(fits):
        for other in range(len(weights)):
            if other != item and waits[other] and weights[item] + weights[other] <= free:
                next_value[item] = max(next_value[item], values[other])
    return fits, values / weights, next_value


class Knapsack(EpisodeProblem):
    """Pack the most valuable items that fit."""

    maximises = "value packed"
    fully_observable = True

    def sample_instance(self, rng):
        return rng.uniform(0.01, 1, (2, 50))

    def start(self, instance):
        weights, values = instance
        return State(weights, values, waits=np.ones(len(weights), bool))

    def decide(self, state, item, place):
        state.waits[item] = False
        state.free -= state.weights[item]
        state.total += state.values[item]

    def view(self, state):
        fits, density, next_value = describe(state.weights, state.values, state.waits, state.free)
        return View(legal=fits[:, None], cost=-state.total, items={"density": density, "next value": next_value})
