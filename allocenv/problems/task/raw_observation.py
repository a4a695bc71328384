"""Observation in natural units (`observation="raw"`): costs, abilities, needs and positions, with nothing derived.

Money is in units of the mission's mean task value, abilities in units of its mean need, positions in units of its
largest task coordinate, and times are shares of the horizon. Each of the K abilities has its own columns, so a network
for this observation serves only one K. Placements have the features of `observation.py`.

An entity costs `cost + (its cost per distance + the task's) * Euclidean distance` in a task's team. Rows are zero
except those of open tasks and of available entities: the free ones, and the members of teams that have not left yet
(`slot_bin` names their task).
"""

from collections.abc import Sequence

import numpy as np

from allocenv.core import Array, BoolArray, FeatureNames, Observation
from allocenv.core.resource_state import UNPLACED
from allocenv.problems.task import observation
from allocenv.problems.task.mission import CHEBYSHEV, EUCLID, MANHATTAN, Rules
from allocenv.problems.task.model import OPEN, State

METRICS = (MANHATTAN, CHEBYSHEV, EUCLID)
STEPS_PER_UNIT = 1000
CONTEXT = (
    "travel time per Manhattan distance, or 0 under another metric",
    "travel time per Chebyshev distance, or 0 under another metric",
    "travel time per Euclidean distance, or 0 under another metric",
    f"actions taken / {STEPS_PER_UNIT}",
    "the episode is over",
)


def feature_names(n_abilities: int) -> FeatureNames:
    """Return the names of the columns for missions with this many abilities."""
    abilities = [f"ability {index}" for index in range(n_abilities)]
    needs = [f"need of {ability}" for ability in abilities]
    lacking = [f"{need} that its team still lacks" for need in needs]
    return FeatureNames(
        ("cost", *abilities, "x", "y", "cost per distance", "available"),
        ("value", *needs, "x", "y", "cost per distance", "time left for travel", *lacking),
        CONTEXT,
        observation.PLACEMENT_FEATURES,
    )


def observe(rules: Rules, state: State, step_limit: int, out: Observation, rows: slice) -> None:
    """Write the observations of these rows; the arrays must be zero (slot_bin: -1) before."""
    money = state.scale[rows, None]
    amount = _mean_need(state, rows)[:, None, None]
    length = _largest_coordinate(state, rows)[:, None]

    is_open = state.phase[rows] == OPEN
    need = state.alloc.capacity[rows].transpose(0, 2, 1)  # [B, T, K]
    lacking = np.maximum(need - state.alloc.used[rows].transpose(0, 2, 1), 0)
    work = np.take_along_axis(state.q_work[rows], state.task[rows], axis=1)
    task_columns = [
        state.worth[rows] / money,
        need / amount,
        state.slot_xy[rows] / length[..., None],
        0.5 * state.slot_rate[rows] * length / money,
        (rules.horizon - state.now[rows, None] - work) / rules.horizon,
        lacking / amount,
    ]
    out.bins[rows, :-1] = _table(task_columns, is_open)

    exists = np.arange(state.cost.shape[1]) < state.n_entities[rows, None]
    team = np.where(exists, state.alloc.bin_of[rows], UNPLACED)
    free = exists & (team == UNPLACED) & (state.blocked[rows] == 0)
    available = free | ((team != UNPLACED) & np.take_along_axis(is_open, team, axis=1))
    ability = state.alloc.demand[rows, :, 0]  # [B, M, K]
    entity_columns = [
        state.cost[rows] / money,
        ability / amount,
        state.xy[rows] / length[..., None],
        0.5 * state.rate[rows] * length / money,
        available,
    ]
    out.slots[rows, :-1] = _table(entity_columns, available)
    out.slot_bin[rows, :-1] = team

    wanted = ((lacking > 0) & is_open[..., None]).any(axis=1, keepdims=True)  # [B, 1, K]
    out.slot_mask[rows, :-1] = free & ((ability > 0) & wanted).any(axis=2)
    out.slot_mask[rows, -1] = True

    pace = np.equal(METRICS, rules.metric) * length / (rules.speed * rules.horizon)
    steps = step_limit - state.steps_left[rows]
    out.context[rows] = np.column_stack([pace, steps / STEPS_PER_UNIT, state.over[rows] | (steps >= step_limit)])


def _table(columns: Sequence[Array], shown: BoolArray) -> Array:
    """Join columns [B, N] and groups of columns [B, N, G]; rows that are not `shown` [B, N] are zero."""
    return np.where(shown[..., None], np.dstack(columns), 0.0)


def _mean_need(state: State, rows: slice) -> Array:
    """Return the mean need of a task per ability: [B]."""
    total = state.q_need[rows].sum(axis=(1, 2))  # needs are 0 beyond the row's tasks
    mean: Array = np.maximum(total, 1) / (state.n_tasks[rows] * state.n_abilities[rows])
    return mean


def _largest_coordinate(state: State, rows: slice) -> Array:
    """Return the largest absolute coordinate of a task, or 1 if all are at the origin: [B]."""
    exists = np.arange(state.q_xy.shape[1]) < state.n_tasks[rows, None]
    largest = np.abs(state.q_xy[rows]).max(axis=(1, 2), where=exists[..., None], initial=0.0)
    return np.where(largest > 0, largest, 1.0)
