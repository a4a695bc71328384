"""The solver `oracle_routing`: it plans routes for the whole mission, and follows them in the environment."""

import numpy as np

from allocenv.core import IntArray
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.resource_state import UNPLACED
from allocenv.core.rollout import rollout
from allocenv.core.solver import Solution, SolverOptions
from allocenv.problems.task.mission import Mission
from allocenv.problems.task.model import travel_time
from allocenv.problems.task.problem import Task
from allocenv.problems.task.solvers.routing.model import Routing, Schedule
from allocenv.problems.task.solvers.routing.planner import plan_routing
from allocenv.problems.task.state import OPEN, State

SEARCH_FRACTION = 0.9  # the search's part of the time limit; the rest is for following the routes
MIN_SEARCH_SECONDS = 1e-3


def follow_routes(problem: Task, instance: Mission, options: SolverOptions) -> Solution:
    """Return the plan in which the entities follow the routes that `plan_routing` finds."""
    start_time = perf_counter()
    routing = to_routing(instance, problem.rules.speed)
    seconds = max(SEARCH_FRACTION * options.seconds, MIN_SEARCH_SECONDS)
    schedule = plan_routing(routing, seconds, options.draw_seed(), workers=1, stop=options.stop)

    (episode,) = rollout(problem, [instance], RoutePolicy(schedule))  # runs to its end, even after the time limit
    if options.start is not None and options.start.objective <= episode.cost:
        return options.start
    return Solution(episode.actions, episode.cost, found_by="oracle_routing", seconds=perf_counter() - start_time)


def to_routing(mission: Mission, speed: float) -> Routing:
    """Return the mission as a routing problem that minimises the makespan, future tasks included."""
    return Routing.create(
        start_xy=mission.xy,
        ability=mission.ability,
        task_xy=mission.task_xy,
        need=mission.need,
        duration=mission.work,
        speed=speed,
        earliest_start=mission.arrival,
        objective="makespan",
    )


class RoutePolicy:
    """A policy that executes a schedule in a single-row batch.

    An entity leaves for the next task of its route once it is free, or later if it would wait there too long.
    """

    def __init__(self, schedule: Schedule) -> None:
        self.schedule = schedule
        self.remaining_routes = [list(route) for route in schedule.routes]

    def __call__(self, batch: Batch[Task]) -> IntArray:
        """Return the next action, [1, 2]."""
        state: State = batch.state.model
        rules = batch.problem.rules
        in_team = state.alloc.bin_of[0, : state.n_entities[0]] != UNPLACED
        slot_of_task = {int(state.slot_task[0, slot]): slot for slot in np.flatnonzero(state.phase[0] == OPEN).tolist()}

        too_early: list[tuple[float, int, int]] = []  # waiting time, entity, slot
        for entity, route in enumerate(self.remaining_routes):
            if not route or in_team[entity] or route[0] not in slot_of_task:
                continue

            slot = slot_of_task[route[0]]
            time_to_start = self.schedule.start[route[0]] - state.now[0]
            waiting_time = float(time_to_start - travel_time(rules, state, 0, entity, slot))
            if waiting_time < rules.wait_limit:
                return self._send(entity, slot)
            too_early.append((waiting_time, entity, slot))

        if too_early and not in_team.any():  # there is no event to wait for
            _, entity, slot = min(too_early)
            return self._send(entity, slot)
        return np.array([batch.problem.noop_action], np.int32)

    def _send(self, entity: int, slot: int) -> IntArray:
        self.remaining_routes[entity].pop(0)
        return np.array([[entity, slot]], np.int32)
