"""Chooses the team for a task that is inserted at a given position of the schedule.

The functions work on the first `n_candidates` of `WorkingSchedule.candidates`, after `insertion.py` has written their
arrival times, start limits and costs. The team is left in `WorkingSchedule.is_member`.
"""

import numpy as np

from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.routing.data import ProblemData
from allocenv.problems.missions.routing.draws import random_index
from allocenv.problems.missions.routing.solution import WorkingSchedule

NO_WAIT_ODDS = 4  # one insertion in this many may not wait


@kernel
def select_team(
    data: ProblemData,
    solution: WorkingSchedule,
    task: int,
    release: float,
    n_candidates: int,
    delay_weight: float,
    cost_to_beat: float,
) -> float:
    """Choose a cheap team for the earliest possible start, not before `release`, and return the cost of the insertion.

    The cost is inf if there is no team, or if its start alone shows that it cannot beat `cost_to_beat`.
    """
    _sort_by_arrival(solution, n_candidates)
    start, start_limit, n_considered = _cover_earliest(data, solution, task, release, n_candidates)
    if start == np.inf or delay_weight * data.urgency[task] * start >= cost_to_beat:
        return np.inf

    # Add more candidates, so that cheaper members can be kept: those who arrive by the start or, to save travel, while
    # the others can still wait. Waiting is only tried some of the time, because it may leave no time for other tasks.
    may_wait = data.minimises_travel and random_index(solution.rng, NO_WAIT_ODDS) != 0
    for i in range(n_considered, n_candidates):
        entity = solution.candidates[i]
        if solution.arrival[entity] > (start_limit if may_wait else start):
            break
        if solution.start_limit[entity] >= max(start, solution.arrival[entity]):
            start_limit = min(start_limit, solution.start_limit[entity])
            _add_member(data, solution, entity)

    _drop_redundant(data, solution, task, n_candidates)
    return _insertion_cost(data, solution, task, release, n_candidates, delay_weight)


@kernel
def _sort_by_arrival(solution: WorkingSchedule, n_candidates: int) -> None:
    for i in range(1, n_candidates):  # insertion sort, since the previous position has left them nearly sorted
        entity = solution.candidates[i]
        j = i
        while j > 0 and solution.arrival[solution.candidates[j - 1]] > solution.arrival[entity]:
            solution.candidates[j] = solution.candidates[j - 1]
            j -= 1
        solution.candidates[j] = entity


@kernel
def _cover_earliest(
    data: ProblemData, solution: WorkingSchedule, task: int, release: float, n_candidates: int
) -> tuple[float, float, int]:
    """Add candidates in the order of their arrival, until those who can wait for the last one cover the need.

    Returns:
        The start, or inf if the need cannot be covered; the latest start of this team; and the number of candidates
        that were considered.
    """
    # Start with an empty team.
    n_lacking = 0
    for k in range(solution.lacking.size):
        solution.lacking[k] = data.need[task, k]
        n_lacking += solution.lacking[k] > 0
    for i in range(n_candidates):
        solution.is_member[solution.candidates[i]] = False

    start = release
    start_limit = np.inf
    n_considered = 0
    while n_lacking > 0:
        if n_considered == n_candidates:
            return np.inf, start_limit, n_considered
        newcomer = solution.candidates[n_considered]
        n_considered += 1
        if max(start, solution.arrival[newcomer]) > solution.start_limit[newcomer]:
            continue

        start = max(start, solution.arrival[newcomer])
        start_limit = min(start_limit, solution.start_limit[newcomer])
        n_lacking -= _add_member(data, solution, newcomer)

        if start > start_limit:  # some members cannot wait that long
            start_limit = np.inf
            for i in range(n_considered):
                entity = solution.candidates[i]
                if solution.is_member[entity] and solution.start_limit[entity] < start:
                    n_lacking += _remove_member(data, solution, entity)
                elif solution.is_member[entity]:
                    start_limit = min(start_limit, solution.start_limit[entity])

    return start, start_limit, n_considered


@kernel
def _drop_redundant(data: ProblemData, solution: WorkingSchedule, task: int, n_candidates: int) -> None:
    """Drop redundant members, most expensive first."""
    while True:
        # Find the most expensive member that the team can do without.
        redundant = as_index(NO_ITEM)
        max_cost = -np.inf
        for i in range(n_candidates):
            entity = solution.candidates[i]
            if not solution.is_member[entity] or solution.detour_cost[entity] <= max_cost:
                continue

            is_needed = False
            for k in range(solution.lacking.size):
                ability = data.ability[entity, k]
                if ability > 0 and solution.lacking[k] + ability > 0 and data.need[task, k] > 0:
                    is_needed = True
            if not is_needed:
                redundant = entity
                max_cost = solution.detour_cost[entity]

        if redundant == NO_ITEM:
            return
        _remove_member(data, solution, redundant)


@kernel
def _insertion_cost(
    data: ProblemData, solution: WorkingSchedule, task: int, release: float, n_candidates: int, delay_weight: float
) -> float:
    """Return the members' detours, plus the weighted start and delays, plus the growth of the makespan."""
    start = release
    for i in range(n_candidates):
        entity = solution.candidates[i]
        if solution.is_member[entity]:
            start = max(start, solution.arrival[entity])

    cost: float = 0.0
    all_done = 0.0
    for i in range(n_candidates):
        entity = solution.candidates[i]
        if solution.is_member[entity]:
            done = start + data.duration[task] + solution.tail_after[entity]
            all_done = max(all_done, done)
            cost += solution.detour_cost[entity]
            cost += delay_weight * max(0.0, done - solution.done_without[entity])

    cost += delay_weight * data.urgency[task] * start
    makespan: float = solution.makespan[0]
    return float(cost + max(0.0, all_done - makespan))


@kernel
def _add_member(data: ProblemData, solution: WorkingSchedule, entity: int) -> int:
    """Add the entity to the team, and return the number of newly covered skills."""
    solution.is_member[entity] = True
    n_covered = 0
    for k in range(solution.lacking.size):
        if 0 < solution.lacking[k] <= data.ability[entity, k]:
            n_covered += 1
        solution.lacking[k] -= data.ability[entity, k]
    return n_covered


@kernel
def _remove_member(data: ProblemData, solution: WorkingSchedule, entity: int) -> int:
    """Remove the entity from the team, and return the number of skills that are no longer covered."""
    solution.is_member[entity] = False
    n_uncovered = 0
    for k in range(solution.lacking.size):
        if solution.lacking[k] <= 0 < solution.lacking[k] + data.ability[entity, k]:
            n_uncovered += 1
        solution.lacking[k] += data.ability[entity, k]
    return n_uncovered
