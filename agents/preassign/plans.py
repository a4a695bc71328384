"""Plans under way: the agent decides a whole round at once, but the environment takes one entity per action.

Teams are formed one after the other, and a round ignores the team that is forming. An agent that has lost its plan
therefore sees the same round until that team has left, and can arrive at the same plan again.

Shapes: B instances, D of them with a decision due, M entities, T task slots, K abilities.
"""

from collections.abc import Callable
from typing import TypeAlias

import numpy as np

from allocenv.agents.preassign.observation import AMOUNTS, NO_TASK, RawObservation, Rounds
from allocenv.core import Array, BoolArray, IntArray, LongArray

Decide: TypeAlias = Callable[[LongArray, Rounds], LongArray]  # rows [D] and their rounds -> task of each entity [D, M]
UNKNOWN = -1


class Plans:
    """Plans of B running episodes, in training and in acting."""

    def __init__(self, obs: RawObservation) -> None:
        self.assignment = np.full(obs.team.shape, NO_TASK)  # [B, M]
        self.step = np.full(len(obs.step), UNKNOWN)  # [B]  of the last observation
        self._under_way = np.zeros(len(obs.step), np.bool_)
        self._situation = np.full_like(_situation(obs), UNKNOWN)  # at the start of the last round

    def forget(self, rows: BoolArray) -> None:
        """Drop all that is known of these rows [B], for a new episode."""
        self.step[rows] = UNKNOWN
        self._under_way[rows] = False
        self._situation[rows] = UNKNOWN

    def actions(self, obs: RawObservation, decide: Decide) -> IntArray:
        """Return the next legal action of each row, [B, 2]; asking again in the same step gives the same one.

        A round ends with waiting. `decide` is called for the next one unless only the values of tasks have changed.
        """
        continues = (obs.step == self.step) | (self._under_way & (obs.step == self.step + 1))
        self._start_rounds(obs, ~continues, decide)

        actions = _next_actions(obs, self.assignment)
        self.step[:] = obs.step
        self._under_way[:] = actions[:, 1] < obs.tasks.shape[1]
        return actions

    def _start_rounds(self, obs: RawObservation, starting: BoolArray, decide: Decide) -> None:
        situation = _situation(obs)
        rows = np.flatnonzero(starting & ~obs.over & (situation != self._situation).any(axis=1))
        self._situation[rows] = situation[rows]
        self.assignment[starting] = NO_TASK
        if not len(rows):
            return

        rounds = obs.rounds(rows)
        due = np.flatnonzero(rounds.fits.numpy().any(axis=(1, 2)))
        if len(due):
            self.assignment[rows[due]] = decide(rows[due], rounds.take(due))


def _situation(obs: RawObservation) -> Array:
    """Return the available entities and the needs of the open tasks: [B, M + T * K]."""
    return np.hstack([obs.available, obs.tasks[..., AMOUNTS].reshape(len(obs.tasks), -1)])


def _next_actions(obs: RawObservation, assignment: LongArray) -> IntArray:
    """Return actions [B, 2]: disband a team with an unplanned member, else add to the first planned team, else wait."""
    no_entity = obs.entities.shape[1]
    wait = obs.tasks.shape[1]

    lacking = np.take_along_axis(obs.lacking, assignment[..., None], axis=1)  # [B, M, K]
    helps = ((obs.entities[..., AMOUNTS] > 0) & (lacking > 0)).any(axis=2)
    joins = helps & (assignment != NO_TASK) & (obs.team == NO_TASK)
    targets = np.where(joins, assignment, wait)

    unplanned = obs.available & (obs.team != NO_TASK) & (obs.team != assignment)
    disbanded = np.where(unplanned, obs.team, wait).min(axis=1)

    adds = joins.any(axis=1) & (disbanded == wait)
    slots = np.where(adds, targets.argmin(axis=1), no_entity)
    placements = np.where(adds, targets.min(axis=1), disbanded)
    return np.stack([slots, placements], axis=1).astype(np.int32)
