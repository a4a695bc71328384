"""Finds a schedule that serves as much value as possible, with few changes to the planned teams and start times.

1. Pin every planned task to its team and start time.
2. While tasks remain unserved, unpin the teams, then the start times instead, and finally both.
3. Re-pin as many tasks as possible without losing value, by delta debugging.
4. Move the remaining start times back as close to the plan as possible.
5. Give the tasks that change anyway to other teams, if they then start much closer to the plan.

Delta debugging: Zeller and Hildebrandt, IEEE Transactions on Software Engineering, 2002.
"""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.core.solving import clock
from allocenv.problems.missions.routing.model import Routing, Schedule
from allocenv.problems.missions.routing.planner import plan_routing

TOLERANCE = 1e-6  # for comparing times and values
NEGLIGIBLE_SHIFT = 1.0  # a start that moves by no more than this counts as unchanged
PLANNED_VALUE_FACTOR = 1.01  # among tasks of equal value, prefer those already planned
TIGHTENING_PASSES = 4
NOTABLE_GAIN = 0.1  # a smaller relative gain is not worth further changes

# The fraction of the time limit that each search gets.
LOOSENING_FRACTION = 0.1
TIGHTENING_FRACTION = 0.03


class Commitment(NamedTuple):
    """What was planned for a task."""

    team: list[int]  # empty if a member is no longer available
    start: float

    def is_kept(self, schedule: Schedule, task: int) -> bool:
        same_team = not self.team or np.flatnonzero(schedule.team[task]).tolist() == sorted(self.team)
        return same_team and bool(abs(schedule.start[task] - self.start) <= TOLERANCE)

    def shift(self, schedule: Schedule, task: int) -> float:
        """Return how far the task's start has moved; inf if it is left out."""
        return abs(float(schedule.start[task]) - self.start)


class Freedom(NamedTuple):
    """How a planned task may change."""

    any_team: bool
    max_shift: float  # how far the start time may move


PINNED = Freedom(any_team=False, max_shift=0.0)
ANY_TEAM = Freedom(any_team=True, max_shift=0.0)
ANY_START = Freedom(any_team=False, max_shift=np.inf)
ANY_TEAM_AND_START = Freedom(any_team=True, max_shift=np.inf)


def solve_with_few_changes(
    problem: Routing, commitments: Mapping[int, Commitment], seconds: float, seed: int
) -> Schedule:
    """Return a schedule that keeps as many commitments (task -> commitment) as possible, within about `seconds`."""
    search = _ChangeSearch(problem, commitments, seconds, seed)
    for freedom in (ANY_TEAM, ANY_START, ANY_TEAM_AND_START):
        if search.lost_value > 0:
            search.try_loosening(dict.fromkeys(commitments, freedom))

    _repin_changed_tasks(search)
    _reduce_shifts(search)
    return _with_substitutes(search)


def _repin_changed_tasks(search: _ChangeSearch) -> None:
    """Try to pin the changed tasks again, in groups of decreasing size."""
    group_size = len(search.changed_tasks)
    while group_size > 1 and clock.tick() < search.deadline:
        group_size = math.ceil(group_size / 2)
        tasks = list(search.changed_tasks)
        for first in range(0, len(tasks), group_size):
            group = tasks[first : first + group_size]
            search.try_tightening(
                {task: freedom for task, freedom in search.changed_tasks.items() if task not in group}
            )


def _reduce_shifts(search: _ChangeSearch) -> None:
    """Try to move each shifted start time back to the plan, or at least halfway there."""
    for task in list(search.changed_tasks) * TIGHTENING_PASSES:
        shift = search.commitments[task].shift(search.schedule, task)
        if NEGLIGIBLE_SHIFT < shift < np.inf and not search.try_tightening(search.changed_tasks | {task: ANY_TEAM}):
            search.try_tightening(search.changed_tasks | {task: Freedom(any_team=True, max_shift=shift / 2)})


def _with_substitutes(search: _ChangeSearch) -> Schedule:
    """Return the schedule in which the changed tasks may have any team, or the current one if that gains little.

    A task whose planned start has passed loses no value by waiting for its team, so no earlier step has freed it.
    """
    schedule = search.schedule
    changed = {task: planned for task, planned in search.commitments.items() if not planned.is_kept(schedule, task)}
    shifts = {task: planned.shift(schedule, task) for task, planned in changed.items()}
    shifts = {task: shift for task, shift in shifts.items() if shift < np.inf}
    if sum(shifts.values()) <= NEGLIGIBLE_SHIFT:
        return schedule

    freedoms = {task: Freedom(any_team=True, max_shift=shift) for task, shift in shifts.items()}
    candidate, lost_value = search.solve(freedoms, LOOSENING_FRACTION)

    total_shift = sum(changed[task].shift(candidate, task) for task in shifts)
    is_closer = total_shift < (1 - NOTABLE_GAIN) * sum(shifts.values())
    return candidate if is_closer and lost_value < search.lost_value + TOLERANCE / 2 else schedule


class _ChangeSearch:
    """Tracks the best schedule so far, starting with all planned tasks pinned."""

    def __init__(self, problem: Routing, commitments: Mapping[int, Commitment], seconds: float, seed: int) -> None:
        self.commitments = commitments
        self.seconds = seconds
        self.seed = seed
        self.deadline = clock.now() + (1 - LOOSENING_FRACTION) * seconds  # the rest is for the substitutes

        is_planned = np.isin(np.arange(problem.n_tasks), list(commitments))
        value = problem.value * np.where(is_planned, PLANNED_VALUE_FACTOR, 1.0) + TOLERANCE  # every task counts
        self.problem = replace(problem, value=value)

        self.schedule = Schedule.empty(problem.n_tasks, problem.n_entities)
        self.lost_value = np.inf
        self.changed_tasks: dict[int, Freedom] = {}  # only for the tasks that differ from their commitment
        self._try({}, LOOSENING_FRACTION, loss_to_beat=np.inf)

    def try_loosening(self, freedoms: Mapping[int, Freedom]) -> None:
        """Solve with these per-task freedoms, and keep the schedule if it serves more. Ignores the deadline."""
        self._try(freedoms, LOOSENING_FRACTION, loss_to_beat=self.lost_value - TOLERANCE / 2)

    def try_tightening(self, freedoms: Mapping[int, Freedom]) -> bool:
        """Solve with these freedoms if time remains. Keep the schedule and return True if no value is lost."""
        if clock.tick() > self.deadline:
            return False
        return self._try(freedoms, TIGHTENING_FRACTION, loss_to_beat=self.lost_value + TOLERANCE / 2)

    def solve(self, freedoms: Mapping[int, Freedom], time_fraction: float) -> tuple[Schedule, float]:
        """Return a schedule with these freedoms, and the value of the tasks that it leaves out."""
        schedule = plan_routing(_pin(self.problem, self.commitments, freedoms), time_fraction * self.seconds, self.seed)
        return schedule, float(self.problem.value[np.isinf(schedule.start)].sum())

    def _try(self, freedoms: Mapping[int, Freedom], time_fraction: float, loss_to_beat: float) -> bool:
        schedule, lost_value = self.solve(freedoms, time_fraction)
        if lost_value >= loss_to_beat:
            return False

        self.schedule = schedule
        self.lost_value = lost_value
        self.changed_tasks = {
            task: freedom for task, freedom in freedoms.items() if not self.commitments[task].is_kept(schedule, task)
        }
        return True


def _pin(problem: Routing, commitments: Mapping[int, Commitment], freedoms: Mapping[int, Freedom]) -> Routing:
    """Return the problem with each planned task pinned to its team and start time, as far as its freedom requires.

    A team is pinned by giving each entity a unique skill, which the task then needs instead of its usual skills. Pins
    that are no longer feasible are skipped.
    """
    need = problem.need.copy()
    needed_entities = np.zeros((problem.n_tasks, problem.n_entities), np.int64)
    earliest_start = problem.earliest_start.copy()
    latest_end = problem.latest_end.copy()

    for task, (team, start) in commitments.items():
        freedom = freedoms.get(task, PINNED)
        team_suffices = (problem.ability[team].sum(axis=0) >= problem.need[task]).all()
        if team_suffices and not freedom.any_team:
            need[task] = 0
            needed_entities[task, team] = 1

        duration = problem.duration[task]
        window_start = max(earliest_start[task], start - freedom.max_shift)
        window_end = min(latest_end[task], start + freedom.max_shift + duration + TOLERANCE)
        if window_start + duration <= window_end + TOLERANCE:
            earliest_start[task] = window_start
            latest_end[task] = window_end

    return replace(
        problem,
        ability=np.hstack([problem.ability, np.eye(problem.n_entities, dtype=np.int64)]),
        need=np.hstack([need, needed_entities]),
        earliest_start=earliest_start,
        latest_end=latest_end,
    )
