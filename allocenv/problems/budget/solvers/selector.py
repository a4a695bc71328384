"""The interface of published methods that select prompts for equal groups, and how they play the environment."""

from collections.abc import Callable
from typing import Protocol

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.model import State
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.solvers.planned import Groups


class Selector(Protocol):
    """Selects the prompts of one training run, by the outcomes of their earlier groups."""

    group_size: int

    def rank(self, candidates: LongArray) -> LongArray:
        """Return the indices of M distinct prompts, [M], in the order in which they should get a group."""

    def observe(self, prompts: LongArray, rates: Array) -> None:
        """Learn from an update: its G distinct prompts, and the share of correct rollouts of each, both [G]."""


#: (the number of prompts, a generator) -> a selector that has seen nothing yet
type MakeSelector = Callable[[int, np.random.Generator], Selector]


class SelectedGroups:
    """A `PlanUpdate` in which each episode has a selector, whose candidates are the offered prompts."""

    def __init__(self, make_selector: MakeSelector, rng: np.random.Generator) -> None:
        self.make_selector = make_selector
        self.rng = rng
        self._selectors: dict[int, Selector] = {}  # by row
        self._reported_visits: dict[int, Array] = {}

    def __call__(self, problem: Budget, state: State, row: int) -> Groups:
        n_visits = state.beliefs.n_visits[row]
        if state.update[row] == 0 or row not in self._selectors:
            self._selectors[row] = self.make_selector(int(state.n_prompts[row]), self.rng)
            self._reported_visits[row] = np.zeros_like(n_visits)
        selector = self._selectors[row]

        # A prompt's newest remembered reward is the mean of its last group.
        (visited,) = (n_visits > self._reported_visits[row]).nonzero()
        selector.observe(visited, state.beliefs.recent_rewards[row, visited, 0])
        self._reported_visits[row] = n_visits.copy()

        slots = selector.rank(state.offered[row, : state.alloc.n_items[row]])
        return [(slot, selector.group_size) for slot in slots.tolist()]
