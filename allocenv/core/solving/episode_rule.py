"""Rules of an `EpisodeProblem`, which are functions of one episode, as policies for a batch."""

from collections.abc import Callable
from typing import Any, NamedTuple, TypeAlias

import numpy as np

from allocenv.core.batch import Batch
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.view import View
from allocenv.core.types import Array, IntArray
from allocenv.utils.errors import UserError

#: Given a state and its view, returns either (item, place), or scores [I, P] of which the highest legal one is taken.
EpisodeRule: TypeAlias = Callable[[Any, View], Array | tuple[int, int]]


class EpisodeRulePolicy(NamedTuple):
    """A policy that asks a rule about each running episode. Ties go to the first item, and then to its first place."""

    rule: EpisodeRule
    name: str

    def __call__(self, batch: Batch[Any]) -> IntArray:
        problem = batch.problem
        if not isinstance(problem, EpisodeProblem):
            found = type(problem).__name__
            raise UserError(f"{self.name}: a rule of `state` and `view` needs an EpisodeProblem, got {found}.")

        actions = np.zeros((batch.n, 2), np.int32)
        for row in np.flatnonzero(~batch.state.is_over).tolist():
            actions[row] = self._choose(problem.episode_state(batch.state, row), problem.episode_view(batch.state, row))
        return actions

    def _choose(self, state: Any, view: View) -> tuple[int, int]:
        items, places = np.nonzero(view.legal)
        result = self.rule(state, view)
        if isinstance(result, tuple) and np.shape(result) == (2,):
            return result

        n_items, n_places = shape = view.legal.shape
        if np.shape(result) not in (shape, (n_items, 1), (1, n_places)):
            expected = f"(item, place), or scores of the shape {shape}, as from `item_scores[:, None]`"
            raise UserError(f"{self.name}: expected it to return {expected}; got the shape {np.shape(result)}.")

        scores = np.broadcast_to(result, shape)[items, places]
        if np.isnan(scores).any():
            raise UserError(f"{self.name}: expected a score for each legal pair, got NaN. Look for 0 / 0 or inf - inf.")

        best = scores.argmax()
        return items[best], places[best]
