"""An episode of an `EpisodeProblem`, played on its own state as in a user's loop.

Only a network needs every step in the arrays of a batch. Rules, random play and replays are faster without them.
"""

from typing import Any

import numpy as np

from allocenv.core.problem.base import ILLEGAL_REWARD
from allocenv.core.problem.episode import MAX_ILLEGAL_ACTIONS, EpisodeProblem
from allocenv.core.problem.view import Episodes
from allocenv.core.types import FloatArray, Instance


class PlainEpisode:
    """An episode with the same steps as in a `Batch`, apart from `shape_reward`.

    Attributes:
        shown_state: a copy of the present state, through which nobody can change the episode.
        view: the view of that copy.
        actions: the n actions so far.
        costs: the cost before the first action, and after each, [n + 1].
    """

    def __init__(self, problem: EpisodeProblem, instance: Instance) -> None:
        self.problem = problem
        self.actions: list[tuple[int, int]] = []
        self.costs: list[float] = []
        self._illegal_steps: list[int] = []

        # Storing the first and the last state gives them all the checks of a batch.
        self._stored = problem.allocate_state(1)
        problem.reset_row(self._stored, 0, instance)
        self._state = problem.episode_state(self._stored, 0)
        self._look()

    @property
    def is_running(self) -> bool:
        """Whether the episode has neither ended nor been cut off."""
        is_too_long = len(self.actions) >= self.problem.max_steps or len(self._illegal_steps) >= MAX_ILLEGAL_ACTIONS
        return not (self._is_over or is_too_long)

    @property
    def is_valid(self) -> bool:
        """Whether the episode has reached its end by legal actions, and that is no dead end."""
        return self._is_over and not self.view.missing and not self._illegal_steps

    @property
    def rewards(self) -> FloatArray:
        """The reward of each action, [n]."""
        rewards: FloatArray = np.subtract(self.costs[:-1], self.costs[1:]).astype(np.float32)
        rewards[self._illegal_steps] = ILLEGAL_REWARD
        return rewards

    def step(self, item: int, place: int) -> None:
        """Apply an action. An illegal one has no effect on the state."""
        n_items, n_places = self._legal.shape
        if 0 <= item < n_items and 0 <= place < n_places and self._legal[item, place]:
            self._state = self.problem.next_state(self._state, item, place)
        else:
            self._illegal_steps.append(len(self.actions))

        self.actions.append((item, place))
        self._look()

    def batch_state(self) -> Episodes:
        """Return the present state as a batch of one row has it."""
        self.problem.store_states({0: self._state}, self._stored)
        self._stored.steps[0] = len(self.actions)
        self._stored.n_illegal[0] = len(self._illegal_steps)
        return self._stored

    def _look(self) -> None:
        self.shown_state: Any = self.problem.packer.copy(self._state)
        self.view = self.problem.checked_view(self.shown_state)
        self._legal = self.view.legal.copy()  # the view may hold an array of the shown state
        self._is_over = not np.count_nonzero(self._legal)
        self.costs.append(self.problem.final_cost(self.view) if self._is_over else float(self.view.cost))
