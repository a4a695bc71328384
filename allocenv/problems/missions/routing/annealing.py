"""Simulated annealing by ruin and recreate.

Each iteration removes some tasks from the schedule, mostly neighbours (`ruin.py`). It then reinserts them, along with
unserved tasks, each at its cheapest position (`insertion.py`). The Metropolis rule accepts or rejects the result.
The temperature falls in cycles, each of which restarts from the best schedule.

Source: Schrimpf et al., "Record breaking optimization results using the ruin and recreate principle", Journal of
Computational Physics, 2000.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core.arrays import allocate_arrays
from allocenv.core.solving import clock
from allocenv.core.solving.solver import never
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.jit.random import make_rng
from allocenv.problems.missions.routing.data import ProblemData, problem_data
from allocenv.problems.missions.routing.draws import RESOLUTION, random_index, uniform
from allocenv.problems.missions.routing.insertion import InsertionParams, insert_pool
from allocenv.problems.missions.routing.model import EPSILON, NO_TASK, Precedence, Routing, Schedule
from allocenv.problems.missions.routing.objective import (
    LOST_VALUE,
    MEAN_TIME,
    N_OBJECTIVES,
    TIE_TOLERANCE,
    TIME,
    evaluate,
    is_better,
)
from allocenv.problems.missions.routing.ruin import ruin
from allocenv.problems.missions.routing.solution import (
    LEFT_OUT,
    Snapshot,
    WorkingSchedule,
    copy_schedule,
    is_feasible,
    load_schedule,
    restore,
    sort_by_start,
    to_schedule,
    update_times,
)

# Temperatures for the time objectives, relative to the length of the first schedule.
INITIAL_TIME_TEMPERATURE = 0.015
FINAL_TIME_TEMPERATURE = 0.00015
UNSERVED_HEAT_FACTOR = 10.0  # run hotter while tasks are unserved, to explore task sets of equal value
TRAVEL_SCALE_IN_LEGS = (
    60.0  # the time scale for `travel`, in mean legs, so that the temperature starts at about one leg
)

# Temperatures for the lost value, relative to the mean task value.
INITIAL_VALUE_TEMPERATURE = 0.1
FINAL_VALUE_TEMPERATURE = 0.01

CYCLE_ITERATIONS_PER_TASK = 1000
MAX_FAILED_CYCLES = 3  # the search ends after this many consecutive cycles without improvement
NO_SCHEDULE = 1e300  # the objective values before the first schedule exists

EFFORT_PER_SECOND = 5e7  # on the reference machine; see `WorkingSchedule.effort`
EFFORT_PER_CHUNK = 500_000  # the effort between two clock checks

MAX_RETRIED_TASKS = 10  # the number of unserved tasks retried per iteration
BLINK_RATE = 0.01
N_DELAY_LEVELS = 4  # the delay weight is level^2 * DELAY_WEIGHT / n_entities, for a random level
DELAY_WEIGHT = 0.1

# The orders in which the pool may be inserted. All have some noise.
VALUABLE_FIRST = 0
VALUE_PER_TIME_FIRST = 1
TEAMS_FIRST = 2
URGENT_FIRST = 3
LONG_FIRST = 4
N_ORDERS = 6  # the last one is random


class SearchResult(NamedTuple):
    """The best schedule of a search."""

    schedule: Schedule
    objectives: tuple[float, ...]  # see `objective.py`
    n_iterations: int


class Temperature(NamedTuple):
    """The temperatures of the Metropolis rule."""

    time: float
    value: float


def anneal(
    problem: Routing,
    seconds: float,
    seed: int,
    max_iterations: int | None = None,
    stop: Callable[[], bool] = never,
    starts: Sequence[Schedule | None] = (),
    swap_seconds: float = 0.0,
    data: ProblemData | None = None,
) -> SearchResult:
    """Return the best schedule found.

    Args:
        problem: the routing problem.
        seconds: the wall-clock time limit.
        seed: the random seed.
        max_iterations: if given, the search is a single cycle of this length. The same seed then gives the same
            schedule, unless the time limit ends the search first.
        stop: a callback; the search ends once it returns True.
        starts: valid schedules, of which the search starts from the best. The result is at least as good.
        swap_seconds: the further time limit for a last pass that swaps served tasks for more valuable ones.
        data: the `problem_data`, if several searches share it.
    """
    start_time = clock.now()
    search = _Search(problem, problem_data(problem) if data is None else data, seed)
    for start in filter(None, starts):
        search.offer(start, problem.precedences)
    cycle_length = CYCLE_ITERATIONS_PER_TASK * problem.n_tasks if max_iterations is None else max_iterations

    cycle_start_iteration = 0
    cycle_start_time = 0.0
    best_at_cycle_start: tuple[float, ...] = ()
    n_failed_cycles = 0
    chunk_size = 1
    previous_effort = 0

    while not stop():
        new_effort = search.effort - previous_effort
        previous_effort = search.effort
        elapsed = clock.charge(new_effort / EFFORT_PER_SECOND) - start_time
        chunk_size = max(1, int(chunk_size * min(2.0, EFFORT_PER_CHUNK / max(new_effort, 1))))
        if elapsed >= seconds:
            break

        if search.n_iterations - cycle_start_iteration >= cycle_length:
            has_improved = search.best_objectives != best_at_cycle_start
            n_failed_cycles = 0 if has_improved else n_failed_cycles + 1
            if max_iterations is not None or n_failed_cycles == MAX_FAILED_CYCLES:
                break
            cycle_start_iteration = search.n_iterations
            cycle_start_time = elapsed
            best_at_cycle_start = search.best_objectives
            search.restart_from_best()

        progress = (search.n_iterations - cycle_start_iteration) / cycle_length
        if max_iterations is None:
            # The last cycle cools faster, so that it is cold at the time limit.
            time_progress = (elapsed - cycle_start_time) / (seconds - cycle_start_time)
            search.run(chunk_size, max(progress, time_progress))
        else:
            search.run(min(chunk_size, max_iterations - search.n_iterations), progress)

    if swap_seconds:
        search.swap_for_value(swap_seconds)
    return search.finish()


class _Search:
    """The state of one search. It starts with a greedy schedule."""

    def __init__(self, problem: Routing, data: ProblemData, seed: int) -> None:
        self.data = data
        self.n_iterations = 0

        n_tasks, n_skills = problem.need.shape
        max_team_size = min(problem.n_entities, max(int(problem.need.sum(axis=1).max()), 1))
        self.solution = allocate_arrays(WorkingSchedule, T=n_tasks, M=problem.n_entities, K=n_skills, W=max_team_size)
        self.solution.rng[:] = make_rng(seed)

        self.current = allocate_arrays(Snapshot, T=n_tasks, W=max_team_size)
        self.best = allocate_arrays(Snapshot, T=n_tasks, W=max_team_size)
        self.current.objectives[:] = NO_SCHEDULE
        self.best.objectives[:] = NO_SCHEDULE

        self._insert_all_that_fit(self.current)
        self.time_scale = self._measure_time_scale()

    @property
    def effort(self) -> int:
        return int(self.solution.effort[0])

    @property
    def best_objectives(self) -> tuple[float, ...]:
        return tuple(self.best.objectives.tolist())

    def run(self, n_iterations: int, progress: float) -> None:
        """Run iterations at the temperature for this point in the cycle. `progress` goes from 0 to 1."""
        has_unserved = self.best.objectives[LOST_VALUE] > 0
        initial_temperature = (
            INITIAL_TIME_TEMPERATURE * UNSERVED_HEAT_FACTOR if has_unserved else INITIAL_TIME_TEMPERATURE
        )
        temperature = Temperature(
            time=self.time_scale * initial_temperature * (FINAL_TIME_TEMPERATURE / initial_temperature) ** progress,
            value=INITIAL_VALUE_TEMPERATURE * (FINAL_VALUE_TEMPERATURE / INITIAL_VALUE_TEMPERATURE) ** progress,
        )

        _iterate(self.data, self.solution, self.current, self.best, n_iterations, temperature, False)
        self.n_iterations += n_iterations

    def offer(self, schedule: Schedule, precedences: Iterable[Precedence]) -> None:
        """Add the tasks that still fit to a valid schedule, and go on from it if it is the best so far."""
        load_schedule(schedule, precedences, self.current)
        self.current.objectives[:] = NO_SCHEDULE
        self._insert_all_that_fit(self.current)
        self.restart_from_best()

    def restart_from_best(self) -> None:
        for current_array, best_array in zip(self.current, self.best, strict=True):
            current_array[:] = best_array

    def swap_for_value(self, seconds: float) -> None:
        """Leave out one served task at a time for more valuable ones, until that gains nothing or the time is up.

        The random search tries only a few unserved tasks in each iteration, so it misses such swaps on long days.
        """
        deadline = clock.now() + seconds
        lost_value = np.inf
        while 0 < self.best.objectives[LOST_VALUE] < lost_value - TIE_TOLERANCE:
            lost_value = self.best.objectives[LOST_VALUE]
            for task in self.data.tasks_by_value[::-1].tolist():
                previous_effort = self.effort
                self._try_without(task)
                if clock.charge((self.effort - previous_effort) / EFFORT_PER_SECOND) > deadline:
                    return

    def _try_without(self, task: int) -> None:
        """Take the task out of the best schedule, insert more valuable ones, and keep any improvement."""
        data = self.data
        served = self.best.order[: self.best.n_served[0]]
        is_unserved = np.ones(len(data.duration), np.bool_)
        is_unserved[served] = False

        successors = data.successors[task][data.successors[task] != NO_TASK]
        can_leave = not is_unserved[task] and is_unserved[successors].all()
        is_more_valuable = data.unserved_penalty > data.unserved_penalty[task]
        if not can_leave or not (is_unserved & is_more_valuable).any():
            return

        self.restart_from_best()
        self.current.order[: len(served) - 1] = served[served != task]
        self.current.n_served[0] -= 1
        self.current.objectives[:] = NO_SCHEDULE

        # Only the task's own team has gained time, so tasks for one entity need not try the others. The tasks that are
        # worth no more are skipped by a start that is always too late.
        is_freed = np.zeros(len(data.shift_start), np.bool_)
        is_freed[self.best.team[task, : self.best.team_size[task]]] = True
        narrowed = data._replace(
            is_candidate=data.is_candidate & (is_freed | ~data.needs_no_team[:, None]),
            latest_start=np.where(is_unserved & ~is_more_valuable, -np.inf, data.latest_start),
        )
        _iterate(narrowed, self.solution, self.current, self.best, 1, Temperature(time=np.inf, value=1.0), True)

    def finish(self) -> SearchResult:
        """Return the best schedule, after inserting any tasks that still fit."""
        self._insert_all_that_fit(self.best)
        return SearchResult(to_schedule(self.solution), self.best_objectives, self.n_iterations)

    def _insert_all_that_fit(self, snapshot: Snapshot) -> None:
        _iterate(self.data, self.solution, snapshot, self.best, 1, Temperature(time=np.inf, value=1.0), True)

    def _measure_time_scale(self) -> float:
        """Return the length of the first schedule, which scales the time temperature."""
        solution = self.solution
        n_served = solution.n_served[0]
        first_start = solution.start[solution.order[:n_served]].min(initial=np.inf)
        length = max(solution.makespan[0] - first_start, EPSILON)

        if self.data.minimises_travel:
            length = max(TRAVEL_SCALE_IN_LEGS * self.best.objectives[TIME] / max(n_served, 1), length)
        return float(length)


@kernel
def _iterate(
    data: ProblemData,
    solution: WorkingSchedule,
    current: Snapshot,
    best: Snapshot,
    n_iterations: int,
    temperature: Temperature,
    insert_only: bool,
) -> None:
    """Ruin and recreate the `current` schedule, and keep the `best` one.

    With `insert_only`, no task is removed and no position is skipped, and all unserved tasks are tried by value.
    """
    n_entities = solution.free_at.size
    for _ in range(n_iterations):
        # Ruin: put the unserved tasks and some served ones in the pool.
        restore(data, solution, current)
        pool_size = _pool_unserved(data, solution, insert_only)
        if not insert_only and solution.n_served[0] > 0:
            pool_size = ruin(data, solution, pool_size)
            update_times(data, solution)

        # Recreate: insert the pool in a randomly chosen order, with a random delay weight.
        order = random_index(solution.rng, N_ORDERS)
        if not insert_only:
            _sort_pool(data, solution, pool_size, order)

        delay_level = random_index(solution.rng, N_DELAY_LEVELS)
        params = InsertionParams(
            max(1.0 / n_entities, data.travel_weight),
            delay_level * delay_level * DELAY_WEIGHT / n_entities,
            0.0 if insert_only else BLINK_RATE,
        )
        insert_pool(data, solution, pool_size, params)
        if not is_feasible(solution) or not _accepts(data, solution, current, temperature):
            continue

        # The candidate was accepted, and becomes the current schedule.
        sort_by_start(solution)
        copy_schedule(solution, current)
        for i in range(N_OBJECTIVES):
            current.objectives[i] = solution.objectives[i]

        if is_better(current.objectives, best.objectives):
            copy_schedule(current, best)
            for i in range(N_OBJECTIVES):
                best.objectives[i] = current.objectives[i]


@kernel
def _pool_unserved(data: ProblemData, solution: WorkingSchedule, take_all: bool) -> int:
    """Put unserved tasks into the pool in order of value, starting at a random rank. Return the pool's size."""
    n_tasks = solution.order.size
    first_rank = 0 if take_all else random_index(solution.rng, n_tasks)
    max_size = n_tasks if take_all else MAX_RETRIED_TASKS

    pool_size = as_index(0)
    for i in range(n_tasks):
        task = data.tasks_by_value[(first_rank + i) % n_tasks]
        if pool_size < max_size and solution.position[task] == LEFT_OUT:
            solution.pool[pool_size] = task
            pool_size += 1
    return pool_size


@kernel
def _sort_pool(data: ProblemData, solution: WorkingSchedule, pool_size: int, order: int) -> None:
    for i in range(pool_size):  # insertion sort
        task = solution.pool[i]
        key = _sort_key(data, task, order, uniform(solution.rng))
        j = i
        while j > 0 and solution.pool_key[j - 1] > key:
            solution.pool_key[j] = solution.pool_key[j - 1]
            solution.pool[j] = solution.pool[j - 1]
            j -= 1
        solution.pool_key[j] = key
        solution.pool[j] = task


@kernel
def _sort_key(data: ProblemData, task: int, order: int, noise: float) -> float:
    """Return the task's key in this order; the lowest is inserted first. `noise` is from 0 to 1."""
    noise_factor = 0.8 + 0.4 * noise
    key = noise
    if order == VALUABLE_FIRST:
        key = -data.unserved_penalty[task] * noise_factor
    elif order == VALUE_PER_TIME_FIRST:
        key = -data.unserved_penalty[task] / (data.duration[task] + EPSILON) * noise_factor
    elif order == TEAMS_FIRST:
        key = noise if data.needs_no_team[task] else noise - 2.0
    elif order == URGENT_FIRST:
        key = data.latest_start[task] + noise
    elif order == LONG_FIRST:
        key = -data.duration[task] * noise_factor
    return key


@kernel
def _accepts(data: ProblemData, solution: WorkingSchedule, current: Snapshot, temperature: Temperature) -> bool:
    """Write the solution's objectives, and return whether it replaces the current schedule (Metropolis rule)."""
    evaluate(data, solution, solution.objectives)
    new = solution.objectives
    old = current.objectives

    # When travel is minimised, leaving out a remote task must not look like a gain.
    worsening: float = (new[LOST_VALUE] - old[LOST_VALUE]) / temperature.value
    if not data.minimises_travel or abs(worsening) < TIE_TOLERANCE:
        worsening += (new[TIME] + new[MEAN_TIME] - old[TIME] - old[MEAN_TIME]) / temperature.time

    threshold: float = -np.log(uniform(solution.rng) + 0.5 / RESOLUTION)
    return worsening <= threshold
