"""Coalition routing with constraints: the common model of real missions and two published benchmarks, and schedules.

Axes: R entities (robots, people, crews), T tasks, K skills. A task starts once the entities at its place together
have `need` in every skill, and occupies them for its duration. The benchmarks minimise the time at which the last
robot is back at its depot (DCMRTA: Dai et al., ICRA 2024; HeteroMRTA: Dai et al., RA-L 2025). Real missions add values,
costs, time windows, shifts, precedences and given travel times; their defaults constrain nothing. A required entity is
modelled as a skill: a job that Ben must do needs one unit of the skill "is Ben".

Teams have no redundant members, and a task that no team can serve in time is left out. DCMRTA's waiting limit (10 time
units) is not enforced: plans are made in advance, so a robot that would wait too long at a task leaves for it later
instead. `search.py` finds the schedules. The kernels here serve one task after the other, each at its earliest start.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from graphlib import TopologicalSorter
from heapq import heappop, heappush
from typing import Any, Literal, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.jit import kernel


@dataclass(frozen=True, eq=False)
class Routing:
    """Coalition routing problem. Its makers, the mission file and `Mission`, validate the numbers."""

    start_xy: Any  # [R, 2] float64  where each robot starts and ends
    ability: Any  # [R, K] int64
    task_xy: Any  # [T, 2] float64
    need: Any  # [T, K] int64
    duration: Any  # [T] float64  time units
    velocity: float = 0.2  # length per time unit
    return_home: bool = True  # robots end their day at their depot, not at their last task
    value: Any = 1.0  # [T]  value of serving the task
    cost: Any = 0.0  # [R]  cost of the entity for each task it takes part in
    earliest: Any = 0.0  # [T]  earliest start
    latest: Any = np.inf  # [T]  latest end
    shift: Any = (0.0, np.inf)  # [R, 2]  earliest departure from the depot, and latest end of the day
    after: tuple[tuple[int, int], ...] = ()  # (first, then): `then` starts once `first` has ended; no circles
    travel_times: Array | None = None  # [T + R, T + R]  between tasks and depots, inf: no way; None: straight lines
    objective: Literal["finish", "travel", "makespan"] = "finish"  # see `search.py`

    def __post_init__(self) -> None:
        r, t = len(self.ability), len(self.need)
        shapes: dict[str, Any] = {
            "start_xy": (r, 2), "task_xy": (t, 2), "duration": t, "value": t, "cost": r, "earliest": t, "latest": t,
            "shift": (r, 2),
        }  # fmt: skip
        arrays = {name: np.broadcast_to(np.asarray(getattr(self, name), float), shapes[name]) for name in shapes}
        arrays |= {name: np.asarray(getattr(self, name), np.int64) for name in ("ability", "need")}
        for name, array in arrays.items():
            object.__setattr__(self, name, np.array(array, order="C"))

    @property
    def n_robots(self) -> int:
        return len(self.ability)

    @property
    def n_tasks(self) -> int:
        return len(self.need)

    @cached_property
    def before(self) -> LongArray:
        """Predecessors of each task: [T, A], padded with -1."""
        lists: list[list[int]] = [[] for _ in range(self.n_tasks)]
        for first, then in self.after:
            lists[then].append(first)
        table = np.full((self.n_tasks, max(map(len, lists), default=0) + 1), -1, np.int64)
        for task, firsts in enumerate(lists):
            table[task, : len(firsts)] = firsts
        return table

    def times(self) -> Array:
        """Return the travel times between all places: [T + R, T + R] float64; place T + r is the depot of robot r."""
        if self.travel_times is not None:
            return self.travel_times
        places = np.concatenate([self.task_xy, self.start_xy])
        away: Array = np.linalg.norm(places[:, None] - places[None], axis=2) / self.velocity
        return away

    def home(self) -> Array:
        """Return the travel times from each task to each depot, 0 if robots need not return: [R, T] float64."""
        if not self.return_home:
            return np.zeros((self.n_robots, self.n_tasks))
        return self.times()[: self.n_tasks, self.n_tasks :].T.copy()


def sorted_by_precedence(tasks: Sequence[int], after: Iterable[tuple[int, int]]) -> list[int]:
    """Return the tasks in an order that satisfies `after`, as close to the given order as possible.

    Raises:
        CycleError: the precedences form a cycle; the second argument of the error lists its tasks.
    """
    rank = {task: place for place, task in enumerate(tasks)}
    sorter = TopologicalSorter[int](dict.fromkeys(rank, ()))
    for first, then in after:
        sorter.add(then, first)
    sorter.prepare()
    out, ready = [], list[tuple[int, int]]()
    while sorter.is_active():
        for task in sorter.get_ready():
            heappush(ready, (rank[task], task))
        _, task = heappop(ready)
        out.append(task)
        sorter.done(task)
    return out


TOLERANCE = 1e-9  # of deadlines, relative to them: sums of times have rounding errors


class Layout(NamedTuple):
    """Arrays of a routing problem for kernels."""

    travel: Array  # [T + R, T] float64  travel from each place; T + r is the depot of robot r
    home: Array  # [R, T] float64  travel back to the depot; 0 if robots need not return
    ability: LongArray  # [R, K]
    need: LongArray  # [T, K]
    duration: Array  # [T] float64
    earliest: Array  # [T] float64
    until: Array  # [R, T] float64  latest start of a task with this robot, by deadline and end of shift
    before: LongArray  # [T, A]  tasks that have to end first, padded with -1


class Fleet(NamedTuple):
    """State of the robots after the tasks served so far."""

    ready: Array  # [R] float64  when each robot is free
    place: LongArray  # [R]  where it is then
    end: Array  # [T] float64  when each task ended; inf: not served
    # scratch of `choose`
    arrival: Array  # [R] float64
    member: BoolArray  # [R]
    lacks: LongArray  # [K]


class Timing(NamedTuple):
    """Schedule with times, teams and routes."""

    start: Array  # [T] float64  inf: never
    team: BoolArray  # [T, R]  members
    makespan: float  # when the last robot is home, or done with its last task if robots need not return
    routes: list[list[int]]  # [R]  tasks of each robot in order


def layout_of(problem: Routing) -> Layout:
    """Return the arrays of the problem for kernels."""
    home = problem.home()
    end = np.where(np.isfinite(home), problem.shift[:, 1:], -np.inf)
    until = np.minimum(problem.latest, end - home) - problem.duration
    return Layout(
        travel=problem.times()[:, : problem.n_tasks].copy(),
        home=home,
        ability=problem.ability.copy(),
        need=problem.need.copy(),
        duration=problem.duration.copy(),
        earliest=problem.earliest.copy(),
        until=until + TOLERANCE * np.maximum(np.abs(np.where(np.isfinite(until), until, 0.0)), 1.0),
        before=problem.before,
    )


def fleet_of(problem: Routing) -> Fleet:
    """Return the initial state: all robots at their depots at the start of their shifts."""
    r, n = problem.n_robots, problem.n_tasks
    scratch = np.zeros(r), np.zeros(r, np.bool_), np.zeros(problem.ability.shape[1], np.int64)
    return Fleet(problem.shift[:, 0].copy(), n + np.arange(r), np.full(n, np.inf), *scratch)


@kernel
def choose(x, f, task):
    """Choose a team for the earliest possible start of the task; return the start, or inf if no team is in time.

    The members are written to `f.member`.
    """
    n_robots = f.ready.size
    floor = x.earliest[task]
    for a in range(x.before.shape[1]):
        if x.before[task, a] >= 0:
            floor = max(floor, f.end[x.before[task, a]])
    for r in range(n_robots):
        f.member[r] = False
        f.arrival[r] = f.ready[r] + x.travel[f.place[r], task]
        if max(floor, f.arrival[r]) > x.until[r, task]:
            f.arrival[r] = np.inf
    if floor == np.inf:
        return np.inf
    start, until, left = floor, np.inf, _ask(x, f, task)
    while left > 0:
        best, key = -1, np.inf
        for r in range(n_robots):
            if not f.member[r] and f.arrival[r] < key and _helps(x, f, r):
                best, key = r, f.arrival[r]
        if best < 0:
            for r in range(n_robots):
                f.member[r] = False
            return np.inf
        left -= _join(x, f, best)
        start, until = max(start, f.arrival[best]), min(until, x.until[best, task])
        if start > until:
            left, until = _send_late_ones_away(x, f, task, start)
    return max(floor, _without_idlers(x, f))


@kernel
def _ask(x, f, task):
    """Reset `f.lacks` to the need of the task; return its sum."""
    left = 0
    for k in range(x.need.shape[1]):
        f.lacks[k] = x.need[task, k]
        left += x.need[task, k]
    return left


@kernel
def _helps(x, f, r):
    """Return whether the robot has a skill that is still lacking."""
    helps = False
    for k in range(x.ability.shape[1]):
        helps = helps or (x.ability[r, k] > 0 and f.lacks[k] > 0)
    return helps


@kernel
def _join(x, f, r):
    """Add the robot to the team; return how much of the lacking need it covers."""
    f.member[r] = True
    covered = 0
    for k in range(x.ability.shape[1]):
        part = min(x.ability[r, k], max(f.lacks[k], 0))
        f.lacks[k] -= x.ability[r, k]
        covered += part
    return covered


@kernel
def _send_late_ones_away(x, f, task, start):
    """Exclude the members whose latest start is before `start`.

    Return the need that is then lacking, and the latest start of the remaining team.
    """
    left, until = 0, np.inf
    for r in range(f.ready.size):
        if f.member[r] and start > x.until[r, task]:
            f.member[r] = False
            f.arrival[r] = np.inf
            for k in range(x.ability.shape[1]):
                f.lacks[k] += x.ability[r, k]
        elif f.member[r]:
            until = min(until, x.until[r, task])
    for k in range(x.ability.shape[1]):
        left += max(f.lacks[k], 0)
    return left, until


@kernel
def _without_idlers(x, f):
    """Drop redundant members, highest number first; return when the last remaining member arrives."""
    start = 0.0
    for r in range(f.ready.size - 1, -1, -1):
        if not f.member[r]:
            continue
        idle = True
        for k in range(x.ability.shape[1]):
            if x.ability[r, k] > 0 and f.lacks[k] + x.ability[r, k] > 0:
                idle = False
        if idle:
            f.member[r] = False
            for k in range(x.ability.shape[1]):
                f.lacks[k] += x.ability[r, k]
        else:
            start = max(start, f.arrival[r])
    return start


@kernel
def go(x, f, task, start):
    """Send the team to the task."""
    f.end[task] = start + x.duration[task]
    for r in range(f.ready.size):
        if f.member[r]:
            f.ready[r] = f.end[task]
            f.place[r] = task


@kernel
def greedy(x, f, order, done, wait):
    """Serve the tasks that can start first, as many as `order` holds, and write them there; impossible ones come last.

    `wait`: weight of the total time that the team waits and travels, relative to the start of the task.
    """
    n_robots = f.ready.size
    for p in range(order.size):
        pick, least = -1, np.inf
        for task in range(x.need.shape[0]):
            if done[task]:
                continue
            start = choose(x, f, task)
            if start == np.inf:
                if pick < 0:
                    pick = task
                continue
            lost = 0.0
            for r in range(n_robots):
                if f.member[r]:
                    lost += start - f.ready[r]
            if start + wait * lost < least:
                pick, least = task, start + wait * lost
        start = choose(x, f, pick)
        if start < np.inf:
            go(x, f, pick, start)
        order[p] = pick
        done[pick] = True
