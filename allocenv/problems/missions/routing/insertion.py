"""The "recreate" step: inserts tasks into the schedule, each where it costs least."""

from typing import NamedTuple

import numpy as np

from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.routing.data import ProblemData
from allocenv.problems.missions.routing.draws import uniform
from allocenv.problems.missions.routing.model import NO_TASK
from allocenv.problems.missions.routing.solution import LEFT_OUT, WorkingSchedule, latest_last_start, update_times
from allocenv.problems.missions.routing.team_selection import select_team

# The entities that can arrive first are not always the best team, so candidates are skipped at this multiple of the
# blink rate, except under the makespan objective.
CANDIDATE_BLINK_FACTOR = 15.0


class InsertionParams(NamedTuple):
    """How the cost of an insertion is measured. The search varies this from one iteration to the next."""

    travel_weight: float
    delay_weight: float  # the weight of the task's start time, and of the delay to later tasks
    blink_rate: float  # the probability of skipping a position


@kernel
def insert_pool(data: ProblemData, solution: WorkingSchedule, pool_size: int, params: InsertionParams) -> None:
    """Try to insert the tasks of the pool in their order. A task waits until its predecessors are served."""
    has_precedences = data.successors.shape[1] > 1
    while True:
        any_inserted = False
        for i in range(pool_size):
            task = solution.pool[i]
            if task != NO_TASK and not lacks_predecessor(data, solution, task):
                solution.pool[i] = NO_TASK
                any_inserted |= _insert(data, solution, task, params)

        if not (any_inserted and has_precedences):
            return


@kernel
def lacks_predecessor(data: ProblemData, solution: WorkingSchedule, task: int) -> bool:
    """Return whether a task that has to end before this one is left out."""
    for i in range(data.predecessors.shape[1]):
        predecessor = data.predecessors[task, i]
        if predecessor != NO_TASK and solution.position[predecessor] == LEFT_OUT:
            return True
    return False


@kernel
def _insert(data: ProblemData, solution: WorkingSchedule, task: int, params: InsertionParams) -> bool:
    """Insert the task at its cheapest position, and return whether it fits. Its predecessors must be served."""
    release = data.earliest_start[task]
    first_position = 0
    for i in range(data.predecessors.shape[1]):
        predecessor = data.predecessors[task, i]
        if predecessor == NO_TASK:
            break
        release = max(release, solution.start[predecessor] + data.duration[predecessor])
        first_position = max(first_position, solution.position[predecessor] + 1)
    if release > data.latest_start[task]:
        return False

    if data.needs_no_team[task]:
        position = _best_for_one_entity(data, solution, task, release, first_position, params)
    else:
        position = _best_for_team(data, solution, task, release, first_position, params)
    if position == LEFT_OUT:
        return False

    for i in range(solution.n_served[0], position, -1):
        solution.order[i] = solution.order[i - 1]
    solution.order[position] = task
    solution.n_served[0] += 1
    update_times(data, solution)
    return True


@kernel
def _best_for_one_entity(
    data: ProblemData,
    solution: WorkingSchedule,
    task: int,
    release: float,
    first_position: int,
    params: InsertionParams,
) -> int:
    """Try every index of every candidate's route. Write the best team, and return its position or LEFT_OUT."""
    best_cost = np.inf
    best_start = 0.0
    # The positions in `order` that lie between the task's neighbours in the best route.
    position = LEFT_OUT
    last_position = solution.n_served[0]

    for entity in range(solution.free_at.size):
        if not data.is_candidate[task, entity]:
            continue
        route_length = solution.route_length[entity]
        solution.effort[0] += route_length + 1

        for index in range(route_length + 1):
            next_position = solution.n_served[0]
            if index < route_length:
                next_task = solution.route[entity, index]
                next_position = solution.position[next_task]
                if solution.latest_start[next_task] < release or next_position < first_position:
                    continue

            _evaluate_visit(data, solution, task, entity, index, params.travel_weight)
            start = max(release, solution.arrival[entity])
            if start > solution.start_limit[entity]:
                continue

            done = start + data.duration[task] + solution.tail_after[entity]
            delay = max(0.0, done - solution.done_without[entity])
            cost = solution.detour_cost[entity] + params.delay_weight * (data.urgency[task] * start + delay)
            cost += max(0.0, done - solution.makespan[0])
            if cost < best_cost and uniform(solution.rng) >= params.blink_rate:
                best_cost = cost
                best_start = start
                after_previous = solution.position[solution.route[entity, index - 1]] + 1 if index > 0 else 0
                position = max(first_position, after_previous)
                last_position = next_position
                solution.team[task, 0] = entity
                solution.team_size[task] = 1

    total_need = 0
    for k in range(data.need.shape[1]):
        total_need += data.need[task, k]
    if total_need == 0:  # the task needs no entity
        best_start = release
        position = first_position
        solution.team_size[task] = 0

    # Within that range, keep the order sorted by start.
    while position != LEFT_OUT and position < last_position and solution.start[solution.order[position]] < best_start:
        position += 1
    return position


@kernel
def _best_for_team(
    data: ProblemData,
    solution: WorkingSchedule,
    task: int,
    release: float,
    first_position: int,
    params: InsertionParams,
) -> int:
    """Select a team at every position of the order. Write the best team, and return its position or LEFT_OUT."""
    n_candidates = _sample_candidates(data, solution, task, params.blink_rate)
    best_cost = np.inf
    best_position = LEFT_OUT

    for position in range(solution.n_served[0] + 1):
        # From one position to the next, only the members of the task in between change location.
        has_new_option = position == first_position
        if position > 0:
            passed_task = solution.order[position - 1]
            for j in range(solution.team_size[passed_task]):
                entity = solution.team[passed_task, j]
                solution.insert_at[entity] += 1
                if position > first_position and data.is_candidate[task, entity]:
                    _evaluate_visit(data, solution, task, entity, solution.insert_at[entity], params.travel_weight)
                    has_new_option |= max(release, solution.arrival[entity]) <= solution.start_limit[entity]
        if not has_new_option:
            continue

        # At the first allowed position, evaluate every candidate.
        if position == first_position:
            for i in range(n_candidates):
                entity = solution.candidates[i]
                _evaluate_visit(data, solution, task, entity, solution.insert_at[entity], params.travel_weight)

        # Keep the cheapest team, except that a position is occasionally skipped at random.
        cost = select_team(data, solution, task, release, n_candidates, params.delay_weight, best_cost)
        if cost < best_cost and uniform(solution.rng) >= params.blink_rate:
            best_cost = cost
            best_position = position
            _write_team(solution, task, n_candidates)
        solution.effort[0] += n_candidates * (data.need.shape[1] + 1) // 2  # more skills take longer to cover

    solution.effort[0] += solution.n_served[0]
    return best_position


@kernel
def _sample_candidates(data: ProblemData, solution: WorkingSchedule, task: int, blink_rate: float) -> int:
    """Write the task's candidates, a few of them skipped at random, and return their number. Reset `insert_at`."""
    skip_rate = 0.0 if data.travel_weight == 0.0 else CANDIDATE_BLINK_FACTOR * blink_rate
    n_candidates = as_index(0)
    for entity in range(solution.free_at.size):
        solution.insert_at[entity] = 0
        if data.is_candidate[task, entity] and uniform(solution.rng) >= skip_rate:
            solution.candidates[n_candidates] = entity
            n_candidates += 1
    return n_candidates


@kernel
def _write_team(solution: WorkingSchedule, task: int, n_candidates: int) -> None:
    """Make the members that `select_team` has chosen the task's team."""
    team_size = 0
    for i in range(n_candidates):
        entity = solution.candidates[i]
        if solution.is_member[entity]:
            solution.team[task, team_size] = entity
            team_size += 1
    solution.team_size[task] = team_size


@kernel
def _evaluate_visit(
    data: ProblemData, solution: WorkingSchedule, task: int, entity: int, index: int, travel_weight: float
) -> None:
    """Write the entity's arrival time, start limit and costs for visiting the task at this index of its route."""
    if index > 0:
        previous_task = solution.route[entity, index - 1]
        previous_place = solution.place[previous_task]
        free_at = solution.start[previous_task] + data.duration[previous_task]
    else:
        previous_place = solution.order.size + entity  # its depot
        free_at = data.shift_start[entity]
    place = previous_place if data.is_break[task] else task

    # The leg from the task onwards replaces the leg from the previous place.
    if index == solution.route_length[entity]:
        onward_leg = data.return_time[entity, place]
        replaced_leg = data.return_time[entity, previous_place] if index > 0 else 0.0
        start_limit = latest_last_start(data, entity, task, place)
        solution.tail_after[entity] = onward_leg
        solution.done_without[entity] = free_at + replaced_leg
    else:
        next_task = solution.route[entity, index]
        if data.is_break[next_task]:
            onward_leg, replaced_leg, latest_end = _legs_after_breaks(data, solution, entity, index, place)
            solution.tail_after[entity] = onward_leg - replaced_leg + solution.tail[next_task]
        else:
            onward_leg = data.travel[place, next_task]
            replaced_leg = data.travel[previous_place, next_task]
            latest_end = solution.latest_start[next_task] - onward_leg
            solution.tail_after[entity] = onward_leg + solution.tail[next_task]
        start_limit = latest_end - data.duration[task]
        solution.done_without[entity] = solution.start[next_task] + solution.tail[next_task]

    inward_leg = data.travel[previous_place, task]
    detour = inward_leg + (onward_leg - replaced_leg)
    solution.arrival[entity] = free_at + inward_leg
    solution.start_limit[entity] = min(start_limit, data.latest_start[task])
    solution.detour_cost[entity] = travel_weight * detour + data.entity_price[entity]


@kernel
def _legs_after_breaks(
    data: ProblemData, solution: WorkingSchedule, entity: int, index: int, place: int
) -> tuple[float, float, float]:
    """Work out what follows if the breaks from this index of the entity's route on are taken at a new place.

    Returns:
        The leg that then follows the breaks, the leg that it replaces, and the latest time by which the entity must be
        ready for the first break; -inf if the new leg is too long in any case.
    """
    last_index = index
    while last_index + 1 < solution.route_length[entity] and data.is_break[solution.route[entity, last_index + 1]]:
        last_index += 1
    last_break = solution.route[entity, last_index]

    if last_index + 1 == solution.route_length[entity]:
        new_leg = data.return_time[entity, place]
        old_leg = data.return_time[entity, solution.place[last_break]]
        latest = latest_last_start(data, entity, last_break, place) + data.duration[last_break]
    else:
        next_task = solution.route[entity, last_index + 1]
        new_leg = data.travel[place, next_task]
        old_leg = data.travel[solution.place[last_break], next_task]
        latest = solution.latest_start[next_task] - new_leg

    for i in range(last_index, index - 1, -1):
        task = solution.route[entity, i]
        latest = min(latest - data.duration[task], _latest_start_for_successors(data, solution, task))
        if latest < solution.start[task]:
            return new_leg, old_leg, -np.inf
    return new_leg, old_leg, latest


@kernel
def _latest_start_for_successors(data: ProblemData, solution: WorkingSchedule, task: int) -> float:
    """Return the latest start that the task's own deadline and its successors allow, whatever its route is."""
    latest: float = data.latest_start[task]
    for i in range(data.successors.shape[1]):
        successor = data.successors[task, i]
        if successor != NO_TASK and solution.position[successor] != LEFT_OUT:
            latest = min(latest, solution.latest_start[successor] - data.duration[task])
    return latest
