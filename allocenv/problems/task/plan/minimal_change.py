"""Finds a schedule that serves as much as possible, with few changes to the teams and starts that were planned.

At first all planned tasks are pinned to their team and start. If tasks are left out then, all may get another team.
Only if that does not serve everything may they get another start, and only then both. After that, as many tasks as
possible are pinned again without a loss, by delta debugging. The others move their start as little as possible.

Source of delta debugging: Zeller and Hildebrandt, IEEE Transactions on Software Engineering, 2002.
"""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.core.clock import perf_counter
from allocenv.problems.task.solvers.routing.model import Routing, Schedule
from allocenv.problems.task.solvers.routing.planner import plan_routing

TOLERANCE = 1e-6  # of times and values
NEGLIGIBLE_SHIFT = 1.0  # a start that moves by no more than this counts as unchanged
PLANNED_VALUE_FACTOR = 1.01  # among tasks of equal value, those that were planned are kept
TIGHTENING_PASSES = 4

# The shares of the time limit for each search.
LOOSENING_SHARE = 0.1
TIGHTENING_SHARE = 0.03


class Commitment(NamedTuple):
    """What was planned for a task."""

    team: list[int]  # empty if a member is no longer there
    start: float

    def is_kept(self, schedule: Schedule, task: int) -> bool:
        same_team = not self.team or np.flatnonzero(schedule.team[task]).tolist() == sorted(self.team)
        return same_team and bool(abs(schedule.start[task] - self.start) <= TOLERANCE)


class Freedom(NamedTuple):
    """How a planned task may change."""

    any_team: bool
    max_shift: float  # of its start


PINNED = Freedom(any_team=False, max_shift=0.0)
ANY_TEAM = Freedom(any_team=True, max_shift=0.0)
ANY_START = Freedom(any_team=False, max_shift=np.inf)
ANY_TEAM_AND_START = Freedom(any_team=True, max_shift=np.inf)


def solve_with_few_changes(
    problem: Routing, commitments: Mapping[int, Commitment], seconds: float, seed: int
) -> Schedule:
    """Return a schedule that keeps as many of the commitments, by task, as it can. It takes about `seconds`."""
    search = _ChangeSearch(problem, commitments, seconds, seed)
    for freedom in (ANY_TEAM, ANY_START, ANY_TEAM_AND_START):
        if search.lost_value > 0:
            search.try_loosening(dict.fromkeys(commitments, freedom))

    # Pin ever smaller groups of the changed tasks again.
    group_size = len(search.changed)
    while group_size > 1 and perf_counter() < search.deadline:
        group_size = math.ceil(group_size / 2)
        tasks = list(search.changed)
        for first in range(0, len(tasks), group_size):
            group = tasks[first : first + group_size]
            search.try_tightening({task: freedom for task, freedom in search.changed.items() if task not in group})

    # Move each remaining start back, or at least half of the way.
    for task in list(search.changed) * TIGHTENING_PASSES:
        shift = abs(float(search.schedule.start[task]) - commitments[task].start)
        if NEGLIGIBLE_SHIFT < shift < np.inf and not search.try_tightening(search.changed | {task: ANY_TEAM}):
            search.try_tightening(search.changed | {task: Freedom(any_team=True, max_shift=shift / 2)})

    return search.schedule


class _ChangeSearch:
    """The best schedule so far. It starts with all planned tasks pinned."""

    def __init__(self, problem: Routing, commitments: Mapping[int, Commitment], seconds: float, seed: int) -> None:
        self.commitments = commitments
        self.seconds = seconds
        self.seed = seed
        self.deadline = perf_counter() + seconds

        is_planned = np.isin(np.arange(problem.n_tasks), list(commitments))
        value = problem.value * np.where(is_planned, PLANNED_VALUE_FACTOR, 1.0) + TOLERANCE  # every task counts
        self.problem = replace(problem, value=value)

        self.schedule = Schedule.empty(problem.n_tasks, problem.n_entities)
        self.lost_value = np.inf
        self.changed: dict[int, Freedom] = {}  # the tasks that differ from their commitment, and their freedom
        self._try({}, LOOSENING_SHARE, loss_to_beat=np.inf)

    def try_loosening(self, freedoms: Mapping[int, Freedom]) -> None:
        """Solve with these freedoms, by task, and keep the schedule if it serves more. This ignores the deadline."""
        self._try(freedoms, LOOSENING_SHARE, loss_to_beat=self.lost_value - TOLERANCE / 2)

    def try_tightening(self, freedoms: Mapping[int, Freedom]) -> bool:
        """Solve with these freedoms if there is time, and keep the schedule if it serves as much. Return if so."""
        if perf_counter() > self.deadline:
            return False
        return self._try(freedoms, TIGHTENING_SHARE, loss_to_beat=self.lost_value + TOLERANCE / 2)

    def _try(self, freedoms: Mapping[int, Freedom], time_share: float, loss_to_beat: float) -> bool:
        schedule = plan_routing(_pin(self.problem, self.commitments, freedoms), time_share * self.seconds, self.seed)
        lost_value = float(self.problem.value[np.isinf(schedule.start)].sum())
        if lost_value >= loss_to_beat:
            return False

        self.schedule = schedule
        self.lost_value = lost_value
        self.changed = {
            task: freedom for task, freedom in freedoms.items() if not self.commitments[task].is_kept(schedule, task)
        }
        return True


def _pin(problem: Routing, commitments: Mapping[int, Commitment], freedoms: Mapping[int, Freedom]) -> Routing:
    """Return the problem in which planned tasks keep their team and start, within their freedom and where possible.

    A team is pinned by giving each entity a skill of its own, which the task then needs instead of its usual ones.
    """
    need = problem.need.copy()
    needed_entities = np.zeros((problem.n_tasks, problem.n_entities), np.int64)
    earliest = problem.earliest.copy()
    latest = problem.latest.copy()

    for task, (team, start) in commitments.items():
        freedom = freedoms.get(task, PINNED)
        team_suffices = (problem.ability[team].sum(axis=0) >= problem.need[task]).all()
        if team_suffices and not freedom.any_team:
            need[task] = 0
            needed_entities[task, team] = 1

        duration = problem.duration[task]
        window_start = max(earliest[task], start - freedom.max_shift)
        window_end = min(latest[task], start + freedom.max_shift + duration + TOLERANCE)
        if window_start + duration <= window_end + TOLERANCE:
            earliest[task] = window_start
            latest[task] = window_end

    return replace(
        problem,
        ability=np.hstack([problem.ability, np.eye(problem.n_entities, dtype=np.int64)]),
        need=np.hstack([need, needed_entities]),
        earliest=earliest,
        latest=latest,
    )
