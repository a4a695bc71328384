"""The "ruin" step: removes a few related tasks from the schedule, and adds them to the pool of tasks to insert.

String removal: Christiaens and Vanden Berghe, "Slack induction by string removals for vehicle routing problems",
Transportation Science, 2020.
"""

from allocenv.jit import kernel
from allocenv.jit.random import KernelRng, next_bits
from allocenv.problems.missions.routing.data import ProblemData
from allocenv.problems.missions.routing.draws import coin_flip, random_index, uniform
from allocenv.problems.missions.routing.insertion import lacks_predecessor
from allocenv.problems.missions.routing.solution import LEFT_OUT, WorkingSchedule

MEAN_REMOVED_TASKS = 5  # tasks per iteration
MAX_STRING_LENGTH = 10.0
CRITICAL_TRIES = 3  # the seed task is the most critical of this many random tasks

# The operators remove strings of a route, tasks that are consecutive in time, or random tasks.
STRINGS, CONSECUTIVE, RANDOM = range(3)
N_ROLLS = 16
STRING_ROLLS = 10  # the other two operators share the rest


@kernel
def ruin(data: ProblemData, solution: WorkingSchedule, pool_size: int) -> int:
    """Move some served tasks to the end of the pool, and return its new size. The times are left out of date."""
    rng = solution.rng
    n_served = solution.n_served[0]
    operator = _draw_operator(rng)

    # Equations 5 to 7 of the paper.
    mean_route_length = n_served / solution.free_at.size
    max_length = min(MAX_STRING_LENGTH, max(mean_route_length, 1.0))
    max_strings = 4.0 * MEAN_REMOVED_TASKS / (1.0 + max_length) - 1.0
    n_strings = 1 + int(uniform(rng) * max_strings)

    seed_task = solution.order[random_index(rng, n_served)]
    if pool_size > 0 and coin_flip(rng):  # make room for a task that is left out
        seed_task = solution.pool[random_index(rng, pool_size)]
        operator = STRINGS
    elif data.travel_weight == 0.0 and coin_flip(rng):  # only the critical path counts
        for _ in range(CRITICAL_TRIES):
            task = solution.order[random_index(rng, n_served)]
            if solution.start[task] + solution.tail[task] > solution.start[seed_task] + solution.tail[seed_task]:
                seed_task = task

    if operator == STRINGS:
        pool_size = _remove_strings(data, solution, pool_size, seed_task, n_strings, max_length)
    else:
        seed_position = solution.position[seed_task]
        for i in range(1 + random_index(rng, min(n_served, 2 * MEAN_REMOVED_TASKS))):
            position = (seed_position + i) % n_served if operator == CONSECUTIVE else random_index(rng, n_served)
            pool_size = _move_to_pool(solution, pool_size, solution.order[position])

    return _close_gaps(data, solution, pool_size)


@kernel
def _draw_operator(rng: KernelRng) -> int:
    roll = next_bits(rng) % N_ROLLS
    if roll < STRING_ROLLS:
        return STRINGS
    return CONSECUTIVE if roll % 2 else RANDOM


@kernel
def _remove_strings(
    data: ProblemData, solution: WorkingSchedule, pool_size: int, seed_task: int, n_strings: int, max_length: float
) -> int:
    """Remove a run of consecutive tasks from each of `n_strings` routes near the seed. Return the pool's size."""
    for entity in range(solution.is_ruined.size):
        solution.is_ruined[entity] = False

    n_removed = 0
    for i in range(data.neighbours.shape[1]):
        task = data.neighbours[seed_task, i]
        if solution.position[task] == LEFT_OUT:
            continue
        j = random_index(solution.rng, solution.team_size[task])
        entity = solution.team[task, j]
        if solution.is_ruined[entity]:
            continue
        solution.is_ruined[entity] = True

        # A string of random length that contains the task.
        route_length = solution.route_length[entity]
        length = min(route_length, 1 + int(uniform(solution.rng) * min(max_length, float(route_length))))
        min_first = max(0, solution.route_index[task, j] - length + 1)
        max_first = min(solution.route_index[task, j], route_length - length)
        first = min_first + random_index(solution.rng, max_first - min_first + 1)
        for index in range(first, first + length):
            pool_size = _move_to_pool(solution, pool_size, solution.route[entity, index])

        n_removed += 1
        if n_removed == n_strings:
            break
    return pool_size


@kernel
def _close_gaps(data: ProblemData, solution: WorkingSchedule, pool_size: int) -> int:
    """Delete the removed tasks and their dependants from the order. Return the pool's size."""
    n_kept = 0
    for position in range(solution.n_served[0]):
        task = solution.order[position]
        if solution.position[task] == LEFT_OUT:
            continue

        if lacks_predecessor(data, solution, task):
            pool_size = _move_to_pool(solution, pool_size, task)
        else:
            solution.order[n_kept] = task
            n_kept += 1

    solution.n_served[0] = n_kept
    return pool_size


@kernel
def _move_to_pool(solution: WorkingSchedule, pool_size: int, task: int) -> int:
    """Mark the task as left out and add it to the pool, unless it is left out already. Return the pool's size."""
    if solution.position[task] == LEFT_OUT:
        return pool_size

    solution.position[task] = LEFT_OUT
    solution.pool[pool_size] = task
    return pool_size + 1
