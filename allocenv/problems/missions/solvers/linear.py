"""Priority rules: the task with the lowest score is served next, by the proposed team with the lowest cost.

A task's score is its start time plus a weighted sum of six terms. Each term has two weights: a constant one, and one
that is multiplied by the fraction of tasks served so far. The terms describe its earliest team, in the
observation's unit of time. The choice of the team has no weights; see `model.team_cost`.

Axes: B rows.
"""

import numpy as np

from allocenv.core import Array, IntArray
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

# The columns of a weight table
WASTE = 0  # the team's total waiting and travel time
MEAN_TRAVEL = 1  # of the team's members
TEAM_SIZE = 2
WORK = 3
WAY_HOME = 4  # the longest journey home of a member
AT_RISK = 5  # the task's value per time that it takes the team, times the tightness of its deadline; 0 without one
N_TERMS = 6

# The rows of a weight table
CONSTANT = 0
PER_PROGRESS = 1
WEIGHTS_SHAPE = (2, N_TERMS)


class LinearPolicy:
    """The policy with a table of weights, [2, N_TERMS]."""

    def __init__(self, weights: Array) -> None:
        self.weights = np.array(weights, np.float64)
        self._rng = make_rng(0)  # unused, since there is no noise

    def __call__(self, batch: Batch[Missions]) -> IntArray:
        """Return one action per row, [B, 2]."""
        actions = np.zeros((batch.n, 2), np.int32)
        _choose_actions(batch.state, self.weights, self._rng, actions)
        return actions


@kernel
def _choose_actions(state: State, weights: Array, rng: KernelRng, actions: IntArray) -> None:
    for row in range(len(actions)):
        task = _best_task(state, row, weights, 0.0, rng)
        actions[row, 0] = task
        actions[row, 1] = _best_team(state, row, task)


@kernel
def play_episode(state: State, row: int, weights: Array, noise: float, rng: KernelRng) -> float:
    """Restart the row's mission, play it to the end and return its objective. `noise` perturbs the scores."""
    scratch = state.scratch
    restart(state, row)

    while state.proposals.n_ready[row] > 0:
        task = _best_task(state, row, weights, noise, rng)
        team = _best_team(state, row, task)
        serve(state, row, task, team, scratch.team_members[row, team], scratch.team_start[row, team])

    update_objective(state, row)
    objective: float = state.schedule.objective[row]
    return objective


@kernel
def _best_task(state: State, row: int, weights: Array, noise: float, rng: KernelRng) -> int:
    """Return the task with the lowest score, plus normal noise with this deviation; 0 if no task is ready."""
    best_task = as_index(0)
    best_score = np.inf

    for task in range(state.mission.n_tasks[row]):
        if not is_ready(state, row, task):
            continue
        score = _score(state, row, task, weights)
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
def _score(state: State, row: int, task: int, weights: Array) -> float:
    mission = state.mission
    proposals = state.proposals
    unit = time_unit(state, row)
    progress = state.schedule.n_served[row] / mission.n_tasks[row]

    size = proposals.size[row, task]
    travel = proposals.travel[row, task]
    terms = (  # in the order of the columns
        (proposals.waiting[row, task] + travel) / (TYPICAL_TEAM * unit),
        travel / (size * unit),
        size / TYPICAL_TEAM,
        mission.duration[row, task] / unit,
        proposals.way_home[row, task] / unit,
        value_at_risk(state, row, task, size, travel, proposals.slack[row, task]),
    )

    score: float = proposals.start[row, task] / unit
    for term in range(N_TERMS):
        score += (weights[CONSTANT, term] + progress * weights[PER_PROGRESS, term]) * terms[term]
    return score
