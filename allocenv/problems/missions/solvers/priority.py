"""Priority rules: the task with the lowest score is served next, by the proposed team with the lowest cost.

A task's score is the start time of its earliest team, in the observation's unit of time, less three bonuses. The
choice of the team has no weights; see `model.team_cost`.

Axes: B rows.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import IntArray
from allocenv.core.batch import Batch
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.jit.random import KernelRng, make_rng, standard_normal
from allocenv.problems.missions.model import (
    EARLIEST,
    N_TEAMS,
    is_ready,
    propose_teams,
    restart,
    serve,
    team_cost,
    update_objective,
)
from allocenv.problems.missions.observation import TYPICAL_TEAM, time_unit, value_at_risk
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.state import State

_UNUSED_RNG = make_rng(0)  # for episodes without noise


class PriorityRule(NamedTuple):
    """The bonuses by which a task jumps the queue. Without any, the task that can start first is served.

    Args:
        size_bonus: for each three members of its team.
        distance_bonus: for the longest journey home of a member.
        risk_bonus: for its value per time that it takes the team, times the tightness of its deadline.
    """

    size_bonus: float = 0.0
    distance_bonus: float = 0.0
    risk_bonus: float = 0.0

    def __call__(self, batch: Batch[Missions]) -> IntArray:
        """Return one action per row, [B, 2]."""
        actions = np.zeros((batch.n, 2), np.int32)
        _choose_actions(batch.state, self, _UNUSED_RNG, actions)
        return actions


EARLIEST_START = PriorityRule()
#: From `python -m benchmarks.tune_hardest_first`.
HARDEST_FIRST = PriorityRule(size_bonus=0.3, distance_bonus=1.0, risk_bonus=3.0)


@kernel
def _choose_actions(state: State, rule: PriorityRule, rng: KernelRng, actions: IntArray) -> None:
    for row in range(len(actions)):
        task = _best_task(state, row, rule, 0.0, rng)
        actions[row, 0] = task
        actions[row, 1] = _best_team(state, row, task)


@kernel
def play_episode(state: State, row: int, rule: PriorityRule, noise: float, rng: KernelRng) -> float:
    """Restart the row's mission, play it to the end and return its objective. `noise` perturbs the scores."""
    scratch = state.scratch
    restart(state, row)

    while state.proposals.n_ready[row] > 0:
        task = _best_task(state, row, rule, noise, rng)
        team = _best_team(state, row, task)
        serve(state, row, task, team, scratch.team_members[row, team], scratch.team_start[row, team])

    update_objective(state, row)
    objective: float = state.schedule.objective[row]
    return objective


@kernel
def _best_task(state: State, row: int, rule: PriorityRule, noise: float, rng: KernelRng) -> int:
    """Return the task with the lowest score, plus normal noise with this deviation; 0 if no task is ready."""
    best_task = as_index(0)
    best_score = np.inf

    for task in range(state.mission.n_tasks[row]):
        if not is_ready(state, row, task):
            continue
        score = _score(state, row, task, rule)
        if noise > 0.0:
            score += noise * standard_normal(rng)
        if score < best_score:
            best_task = task
            best_score = score
    return best_task


@kernel
def _best_team(state: State, row: int, task: int) -> int:
    """Propose the teams for a task, and return the one with the lowest cost.

    With deadlines, a team that starts later than necessary is never chosen: the delay tends to cost other tasks.
    """
    propose_teams(state, row, task)
    starts = state.scratch.team_start[row]

    best_team = as_index(EARLIEST)
    for team in range(N_TEAMS):
        if state.mission.has_deadlines[row] and starts[team] > starts[EARLIEST]:
            continue
        if team_cost(state, row, task, team) < team_cost(state, row, task, best_team):
            best_team = team
    return best_team


@kernel
def _score(state: State, row: int, task: int, rule: PriorityRule) -> float:
    proposals = state.proposals
    unit = time_unit(state, row)
    size = proposals.size[row, task]
    risk = value_at_risk(state, row, task, size, proposals.travel[row, task], proposals.slack[row, task])

    score: float = proposals.start[row, task] / unit
    score -= rule.size_bonus * (size / TYPICAL_TEAM)
    score -= rule.distance_bonus * (proposals.way_home[row, task] / unit)
    return score - rule.risk_bonus * risk
