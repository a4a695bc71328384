"""The invariants of a state, which tests check after every step."""

import numpy as np

from allocenv.core.resource_state import check_links
from allocenv.problems.task.model import service_cost
from allocenv.problems.task.state import CLOSED, EMPTY, OPEN, STALE, State
from allocenv.problems.task.teams.cover import bin_cover_cost
from allocenv.problems.task.teams.simplex import Workspace

COST_TOLERANCE = 1e-6


def check(state: State, workspace: Workspace, row: int) -> None:
    """Raise ValueError if the row breaks an invariant."""
    alloc = state.alloc
    check_links(alloc, row)

    for task_bin in range(int(alloc.n_bins[row])):
        phase = state.phase[row, task_bin]
        covered = bool((alloc.used[row, :, task_bin] >= alloc.capacity[row, :, task_bin]).all())

        if phase == EMPTY:
            _require(alloc.n_held[row, task_bin] == 0, row, f"the empty bin {task_bin} has no team")
        elif phase == OPEN:
            _require(not covered, row, f"the team of the open bin {task_bin} is incomplete")
            _check_team_cost(state, row, task_bin)
            _check_cached_cover(state, workspace, row, task_bin)
        elif phase == CLOSED:
            _require(covered, row, f"the team of the closed bin {task_bin} covers its task")

    n_done = np.isfinite(state.done_at[row, : state.n_tasks[row]]).sum()
    _require(n_done == state.n_done[row], row, "`n_done` counts the tasks done")


def _check_team_cost(state: State, row: int, task_bin: int) -> None:
    members = np.flatnonzero(state.alloc.bin_of[row, : state.n_entities[row]] == task_bin)
    cost = sum(service_cost(state, row, member, task_bin) for member in members.tolist())

    is_equal = abs(cost - state.team_cost[row, task_bin]) < COST_TOLERANCE
    _require(is_equal, row, f"`team_cost` of bin {task_bin} is the sum of its members' costs")


def _check_cached_cover(state: State, workspace: Workspace, row: int, task_bin: int) -> None:
    cached_cost = state.fleet_cover[row, task_bin]
    if cached_cost == STALE:
        return

    uncached = state._replace(fleet_cover=np.full_like(state.fleet_cover, STALE))
    is_equal = np.isclose(cached_cost, bin_cover_cost(uncached, workspace, row, task_bin))
    _require(bool(is_equal), row, f"the cached cover cost of bin {task_bin} is up to date")


def _require(condition: bool, row: int, invariant: str) -> None:
    if not condition:
        raise ValueError(f"Row {row} is inconsistent: expected that {invariant}.")
