"""Policies for the presets in which entities leave one by one and wait at their task (DCMRTA, HeteroMRTA).

Both use the schedules of `routing/`: `EarliestStart` makes a new one of the open tasks at each decision, `RoutePolicy`
executes one of the whole mission.
"""

from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.rollout import rollout
from allocenv.core.solver import Solution, SolverOptions
from allocenv.problems.task.mission import Mission, Rules, travel_times
from allocenv.problems.task.model import CLOSED, OPEN, State, travel
from allocenv.problems.task.solvers.routing import plan_routing
from allocenv.problems.task.solvers.routing.schedule import (
    Fleet,
    Layout,
    Routing,
    Timing,
    greedy,
)
from allocenv.problems.task.solvers.teams import Plans, no_plans, plan_actions

if TYPE_CHECKING:
    from allocenv.problems.task.problem import Task

WAITING = {"earliest_start": 0.0, "earliest_start_waiting": 0.02}  # name -> weight of the team's waiting and travel
SEARCH_SHARE = 0.9  # share of the time for searching routes; the rest is for executing them


class EarliestStart:
    """Policy that serves the open task that can start first, then the next, until every free entity has one.

    Args:
        waiting: weight of the time that a team waits and travels, in comparison with the start of its task.
    """

    def __init__(self, waiting: float = 0.0) -> None:
        self.waiting = waiting
        self._plans: Plans | None = None

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row: [B, 2]."""
        s: State = batch.state.model
        problem: Task = batch.problem  # type: ignore[assignment]
        if self._plans is None or self._plans.planned.shape != s.cost.shape:
            self._plans = no_plans(s)
        for b in np.flatnonzero(~s.over & (self._plans.expected != s.steps_left)).tolist():
            self._plans.planned[b] = earliest_teams(problem.rules, s, b, self.waiting)
        return plan_actions(batch, self._plans)


def earliest_teams(rules: Rules, s: State, b: int, waiting: float) -> LongArray:
    """Return the slot that each free entity of row b joins now, or -1: [M]."""
    planned = np.full(s.cost.shape[1], -1)
    n, k, slots = s.n_entities[b], s.n_abilities[b], np.flatnonzero(s.phase[b] == OPEN)
    held = s.alloc.bin_of[b, :n]
    free = (held < 0) & (s.blocked[b, :n] == 0)
    if not len(slots) or not free.any():
        return planned
    busy = (held >= 0) & (s.phase[b, held] == CLOSED)
    place = np.where(busy[:, None], s.slot_xy[b, held], s.xy[b, :n])
    there = np.concatenate([s.slot_xy[b, slots], place])
    lacking = (s.alloc.capacity[b, :k, slots] - s.alloc.used[b, :k, slots]).clip(0)  # [T, K]
    members = held == slots[:, None]  # [T, M]  who waits there already, or is on the way
    layout = Layout(
        travel=travel_times(rules, there[:, None] - s.slot_xy[b, slots]),
        home=np.zeros((n, len(slots))),
        ability=s.alloc.demand[b, :n, 0, :k].astype(np.int64),
        need=lacking.astype(np.int64),
        duration=s.q_work[b, s.task[b, slots]],
        earliest=np.where(members, s.arrives[b, :n], s.now[b]).max(axis=1),
        until=np.full((n, len(slots)), np.inf),
        before=np.full((len(slots), 1), -1),
    )

    ready = np.where(busy, s.ready[b, held], np.where(free, s.now[b], np.inf))
    scratch = np.zeros(n), np.zeros(n, np.bool_), np.zeros(k, np.int64)
    fleet = Fleet(ready, len(slots) + np.arange(n), np.full(len(slots), np.inf), *scratch)
    task, done = np.zeros(1, np.int64), np.zeros(len(slots), np.bool_)
    while free.any() and not done.all():
        greedy(layout, fleet, task, done, waiting)
        if fleet.end[task[0]] == np.inf:
            break
        joining = np.flatnonzero(fleet.member & free)
        planned[joining], free[joining] = slots[task[0]], False
    return planned


def routing_of(mission: Mission, speed: float) -> Routing:
    """Return the mission as a routing problem, future tasks included."""
    return Routing(
        mission.xy,
        mission.ability,
        mission.task_xy,
        mission.need,
        mission.work,
        speed,
        earliest=mission.arrival,
        objective="makespan",
    )


class RoutePolicy:
    """Policy that executes a schedule in the environment.

    An entity leaves for the next task of its route once it is free, or later if it would wait there too long.
    """

    def __init__(self, timing: Timing, problem: "Task") -> None:
        self.timing, self.problem = timing, problem
        self.left = [list(route) for route in timing.routes]

    def __call__(self, batch: Batch) -> IntArray:
        """Return the next action of the only row: [1, 2]."""
        s: State = batch.state.model
        rules = self.problem.rules
        slots = {int(task): t for t, task in enumerate(s.task[0]) if s.phase[0, t] == OPEN}
        late: list[tuple[float, int, int]] = []
        for i, route in enumerate(self.left):
            if not route or s.alloc.bin_of[0, i] >= 0 or route[0] not in slots:
                continue
            t = slots[route[0]]
            wait = float(self.timing.start[route[0]] - s.now[0] - travel(rules, s, 0, i, t))
            if wait < rules.wait_limit:
                return self._send(i, t)
            late.append((wait, i, t))
        busy = (s.alloc.bin_of[0, : s.n_entities[0]] >= 0).any()
        if late and not busy:  # there is no event to wait for
            return self._send(*min(late)[1:])
        return np.array([self.problem.noop_action], np.int32)

    def _send(self, entity: int, slot: int) -> IntArray:
        self.left[entity].pop(0)
        return np.array([[entity, slot]], np.int32)


def follow_routes(problem: Any, instance: Mission, options: SolverOptions) -> Solution:
    """Return the plan in which entities follow the routes found by the planner of real missions."""
    began = perf_counter()
    routing, limit = routing_of(instance, problem.rules.speed), max(SEARCH_SHARE * options.seconds, 1e-3)
    timing = plan_routing(routing, limit, options.draw_seed(), workers=1, stop=options.stop)
    (played,) = rollout(problem, [instance], RoutePolicy(timing, problem))  # to its end, however late it is
    if options.start is not None and options.start.objective <= played.cost:
        return options.start
    return Solution(played.actions, played.cost, found_by="oracle_routing", seconds=perf_counter() - began)
