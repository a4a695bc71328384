"""Priority rules: the task with the lowest score is served next, by its default team.

A task's score is the start time of its earliest team, in the observation's unit of time, less its bonuses. The
rules consider every ready task, also those that agents are not offered.

Axes: B rows.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import IntArray
from allocenv.core.batch import Batch
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.model import DEFAULT_TEAM, clear_schedule, serve
from allocenv.problems.missions.observation.scales import MIN_TEAM_TIME
from allocenv.problems.missions.offers.default_team import default_team, fleet_of, layout_of
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.reward.objective import objective
from allocenv.problems.missions.routing.dispatch import earliest_team
from allocenv.problems.missions.routing.model import NO_TASK
from allocenv.problems.missions.state import State, is_served

TYPICAL_TEAM = 3.0
LONG_SLACK = 4.0  # in units of time; it halves a task's risk


class PriorityRule(NamedTuple):
    """The bonuses by which a task jumps the queue. Without any, the task that can start first is served.

    Args:
        size_bonus: for each three members of its team.
        distance_bonus: for the longest journey home of a member.
        risk_bonus: for its value per time that it takes the team, times the tightness of its deadline.
        tail_bonus: for the longest chain of work that begins with it, or that a near deadline stands for.
    """

    size_bonus: float = 0.0
    distance_bonus: float = 0.0
    risk_bonus: float = 0.0
    tail_bonus: float = 0.0

    def __call__(self, batch: Batch[Missions]) -> IntArray:
        """Return one action per row, [B, 2]."""
        actions = np.zeros((batch.n, 2), np.int32)
        _choose_actions(batch.state, self, actions)
        return actions


EARLIEST_START = PriorityRule()
#: From `python -m benchmarks.tuning.hardest_first`.
HARDEST_FIRST = PriorityRule(size_bonus=0.3, distance_bonus=1.0, risk_bonus=3.0)
#: Of the tasks that can start first, the one with the longest tail. It is the parallel scheme with the rule LST in
#: Kolisch, "Serial and parallel resource-constrained project scheduling methods revisited", EJOR 1996.
CRITICAL_PATH = PriorityRule(tail_bonus=1e-6)


@kernel
def _choose_actions(state: State, rule: PriorityRule, actions: IntArray) -> None:
    for row in range(len(actions)):
        task = _best_task(state, row, rule)
        actions[row, 0] = 0 if task == NO_TASK else task
        actions[row, 1] = DEFAULT_TEAM


@kernel
def play_episode(state: State, row: int, rule: PriorityRule) -> float:
    """Schedule the row's mission anew, and return the objective.

    This makes no offers, so the row must be restarted before it is observed or stepped.
    """
    clear_schedule(state, row)
    while True:
        task = _best_task(state, row, rule)
        if task == NO_TASK:
            return objective(state, row)
        serve(state, row, task, as_index(DEFAULT_TEAM), default_team(state, row, task))


@kernel
def _best_task(state: State, row: int, rule: PriorityRule) -> int:
    """Return the task with the lowest score; NO_TASK if none is ready."""
    layout = layout_of(state, row)
    fleet = fleet_of(state, row)
    best_task = as_index(NO_TASK)
    best_score = np.inf

    for task in range(state.mission.n_tasks[row]):
        start = np.inf if is_served(state, row, task) else earliest_team(layout, fleet, task)
        if start == np.inf:
            continue

        score = _score(state, row, task, start, rule)
        if score < best_score:
            best_task = task
            best_score = score
    return best_task


@kernel
def _score(state: State, row: int, task: int, start: float, rule: PriorityRule) -> float:
    """Return the score of a task whose earliest team is in `scratch.is_member`."""
    mission = state.mission
    size = 0
    travel = 0.0
    way_home = 0.0
    slack = np.inf
    for entity in range(mission.n_entities[row]):
        if state.scratch.is_member[row, entity]:
            size += 1
            travel += mission.travel[row, state.alloc.bin_of[row, entity], task]
            way_home = max(way_home, mission.return_time[row, entity, task])
            slack = min(slack, mission.latest_start[row, entity, task] - start)

    unit = mission.time_unit[row]
    team_time = MIN_TEAM_TIME + (size * mission.duration[row, task] + travel) / unit
    tightness = 1.0 / (1.0 + slack / unit / LONG_SLACK)
    risk: float = mission.unserved_penalty[row, task] / team_time * tightness

    score: float = start / unit
    score -= rule.size_bonus * (size / TYPICAL_TEAM)
    score -= rule.distance_bonus * (way_home / unit)
    score -= rule.tail_bonus * (mission.tail_with_deadlines[row, task] / unit)
    return float(score - rule.risk_bonus * risk)
