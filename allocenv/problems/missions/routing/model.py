"""Coalition routing with constraints: the common model of mission files and of two published benchmarks.

Axes: M entities (robots, people, crews), T tasks, K skills. Places are numbered with the tasks first: place T + m is
the depot of entity m.

- A task starts once the entities at its place together meet its `need` in every skill, and occupies them for its
  duration.
- The benchmarks minimise the time at which the last entity is back at its depot (DCMRTA: Dai et al., ICRA 2024;
  HeteroMRTA: Dai et al., RA-L 2025).
- Mission files add optional values, costs, time windows, shifts, precedences and explicit travel times.
- A required entity is modelled as a skill: a task that Ben must do needs one unit of the skill "is Ben".
- A break has no place of its own. Its one entity takes it where it is, and leaves from there for its next task.
- Teams have no redundant members, and a task that no team can serve in time is left out.
- DCMRTA's waiting limit (10 time units) is not enforced: plans are made in advance, so an entity that would wait too
  long leaves later instead.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from graphlib import TopologicalSorter
from heapq import heappop, heappush
from typing import Literal, NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, LongArray

NO_TASK = -1
EPSILON = 1e-9  # smaller differences between times or costs are rounding noise

Objective = Literal["finish", "travel", "makespan"]  # see `objective.py`
Precedence = tuple[int, int]  # (first, second): the second task starts once the first has ended

BENCHMARK_SPEED = 0.2  # the speed of the robots in DCMRTA and HeteroMRTA
TOLERANCE = 1e-9  # relative tolerance on deadlines, because sums of times have rounding errors


@dataclass(frozen=True, eq=False)
class Routing:
    """A coalition routing problem; see `create`. The numbers are assumed to be validated already."""

    start_xy: Array  # [M, 2]  the depots
    ability: LongArray  # [M, K]
    cost: Array  # [M]  the cost per task that the entity takes part in
    shift: Array  # [M, 2]  the earliest departure from the depot, and the latest end of the day
    task_xy: Array  # [T, 2]
    need: LongArray  # [T, K]
    duration: Array  # [T]
    value: Array  # [T]
    earliest_start: Array  # [T]
    latest_end: Array  # [T]
    precedences: tuple[Precedence, ...]  # without cycles
    travel_times: Array  # [T + M, T + M]  between places; inf if there is no direct route
    return_home: bool  # entities end their day at their depot, not at their last task
    objective: Objective
    # The tasks without a place, whose travel times are 0. Only the search knows them, and the environment does not.
    breaks: tuple[int, ...] = field(default=(), compare=False)

    @classmethod
    def create(
        cls,
        start_xy: ArrayLike,
        ability: ArrayLike,
        task_xy: ArrayLike,
        need: ArrayLike,
        duration: ArrayLike,
        *,
        speed: float = BENCHMARK_SPEED,
        travel_times: Array | None = None,
        return_home: bool = True,
        value: ArrayLike = 1.0,
        cost: ArrayLike = 0.0,
        earliest_start: ArrayLike = 0.0,
        latest_end: ArrayLike = np.inf,
        shift: ArrayLike = (0.0, np.inf),
        precedences: tuple[Precedence, ...] = (),
        objective: Objective = "finish",
        breaks: tuple[int, ...] = (),
    ) -> Routing:
        """Return a problem with these fields, broadcast to their shapes.

        Without `travel_times`, entities travel in straight lines at `speed`.
        """
        abilities = np.array(ability, np.int64, order="C")
        needs = np.array(need, np.int64, order="C")
        n_entities = len(abilities)
        n_tasks = len(needs)

        depots = _broadcast(start_xy, n_entities, 2)
        positions = _broadcast(task_xy, n_tasks, 2)
        if travel_times is None:
            x, y = np.concatenate([positions, depots]).T
            travel_times = np.sqrt((x[:, None] - x) ** 2 + (y[:, None] - y) ** 2) / speed

        return cls(
            start_xy=depots,
            ability=abilities,
            cost=_broadcast(cost, n_entities),
            shift=_broadcast(shift, n_entities, 2),
            task_xy=positions,
            need=needs,
            duration=_broadcast(duration, n_tasks),
            value=_broadcast(value, n_tasks),
            earliest_start=_broadcast(earliest_start, n_tasks),
            latest_end=_broadcast(latest_end, n_tasks),
            precedences=precedences,
            travel_times=travel_times,
            return_home=return_home,
            objective=objective,
            breaks=breaks,
        )

    @property
    def n_entities(self) -> int:
        return len(self.ability)

    @property
    def n_tasks(self) -> int:
        return len(self.need)

    @property
    def depots(self) -> LongArray:
        """The place of each entity's depot, [M]."""
        return self.n_tasks + np.arange(self.n_entities)

    @property
    def shift_start(self) -> Array:
        """The earliest departure of each entity, [M]."""
        return self.shift[:, 0]

    @property
    def shift_end(self) -> Array:
        """The latest end of each entity's day, [M]."""
        return self.shift[:, 1]

    @property
    def kernel_travel_times(self) -> Array:
        """The `travel_times` in the layout that kernels take. They are copied only if they have another."""
        return np.require(self.travel_times, np.float64, ["C", "W"])

    @cached_property
    def is_break(self) -> BoolArray:
        """Whether each task is one of the `breaks`, [T]."""
        return np.isin(np.arange(self.n_tasks), self.breaks)

    def places_along(self, entity: int, route: Sequence[int]) -> list[int]:
        """Return where an entity is at first, and at each task of its route."""
        places = [self.n_tasks + entity]
        for task in route:
            places.append(places[-1] if self.is_break[task] else task)
        return places

    def time_home(self, entity: int, place: int) -> float:
        """Return the travel time from a place to an entity's depot; 0 if entities need not return."""
        return float(self.travel_times[place, self.n_tasks + entity]) if self.return_home else 0.0

    @cached_property
    def return_times(self) -> Array:
        """The travel time from each task to each entity's depot, [M, T]; 0 if entities need not return."""
        if not self.return_home:
            return np.zeros((self.n_entities, self.n_tasks))
        return self.travel_times[: self.n_tasks, self.n_tasks :].T.copy()

    @cached_property
    def mean_travel_to(self) -> Array:
        """The mean travel time from all places to each task, [T]. A missing route counts as 0."""
        travel = self.travel_times[:, : self.n_tasks]
        mean_travel: Array = travel.sum(axis=0, where=np.isfinite(travel)) / len(travel)
        return mean_travel

    @cached_property
    def predecessors(self) -> LongArray:
        """The tasks that have to end before each task starts, [T, A]. Each row ends with at least one NO_TASK."""
        return _neighbour_table(self.n_tasks, [(second, first) for first, second in self.precedences])

    @cached_property
    def successors(self) -> LongArray:
        """The tasks that must wait for each task, in the same format as `predecessors`."""
        return _neighbour_table(self.n_tasks, self.precedences)

    @cached_property
    def tails(self) -> Array:
        """The work in the longest chain of tasks that begins with each task, [T]. The longest is the critical path."""
        return self.tails_from(self.duration)

    def tails_from(self, own_tails: Array) -> Array:
        """Return the tails [T], given those that the tasks would have without successors, [T]."""
        tails = own_tails.copy()
        if self.precedences:
            positions = np.argsort(topological_order(self.n_tasks, self.precedences))
            for first, second in sorted(self.precedences, key=lambda precedence: -positions[precedence[0]]):
                tails[first] = max(tails[first], self.duration[first] + tails[second])
        return tails


class Schedule(NamedTuple):
    """A solution: the times, teams and routes."""

    start: Array  # [T]  inf if the task is left out
    team: BoolArray  # [T, M]
    makespan: float  # when the last entity is home or, if entities need not return, the last task ends
    routes: list[list[int]]  # the tasks of each entity, in order

    @classmethod
    def empty(cls, n_tasks: int, n_entities: int) -> Schedule:
        """Return a schedule that serves no task."""
        return cls(
            start=np.full(n_tasks, np.inf),
            team=np.zeros((n_tasks, n_entities), np.bool_),
            makespan=0.0,
            routes=[[] for _ in range(n_entities)],
        )


def with_tolerance(deadlines: Array) -> Array:
    """Return the deadlines, relaxed just enough to absorb rounding errors."""
    magnitudes = np.abs(np.where(np.isfinite(deadlines), deadlines, 0.0))
    relaxed: Array = deadlines + TOLERANCE * np.maximum(magnitudes, 1.0)
    return relaxed


def topological_order(n_tasks: int, precedences: Iterable[Precedence]) -> list[int]:
    """Return the tasks in an order that respects the precedences, and otherwise has lower indices first.

    Raises:
        CycleError: the precedences form a cycle. The second argument of the error lists its tasks.
    """
    sorter: TopologicalSorter[int] = TopologicalSorter(dict.fromkeys(range(n_tasks), ()))
    for first, second in precedences:
        sorter.add(second, first)
    sorter.prepare()

    order: list[int] = []
    ready: list[int] = []
    while sorter.is_active():
        for task in sorter.get_ready():
            heappush(ready, task)
        order.append(heappop(ready))
        sorter.done(order[-1])
    return order


def _broadcast(value: ArrayLike, *shape: int) -> Array:
    """Return a new, writable array, because numba treats read-only arrays as a separate type."""
    return np.array(np.broadcast_to(np.asarray(value, np.float64), shape), order="C")


def _neighbour_table(n_tasks: int, edges: Sequence[tuple[int, int]]) -> LongArray:
    """Return the targets of each task's edges, padded with NO_TASK."""
    targets: list[list[int]] = [[] for _ in range(n_tasks)]
    for source, target in edges:
        targets[source].append(target)

    table = np.full((n_tasks, max(map(len, targets), default=0) + 1), NO_TASK, np.int64)
    for task, task_targets in enumerate(targets):
        table[task, : len(task_targets)] = task_targets
    return table
