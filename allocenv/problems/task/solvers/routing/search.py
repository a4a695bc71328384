"""Simulated annealing by ruin and recreate, for coalition routing and real missions.

Each try removes some tasks from the routes, mostly neighbours, and inserts them again, together with tasks that were
left out, each where it costs least; the result is accepted by simulated annealing (Schrimpf et al., J. Comp. Physics,
2000; the removal of strings of neighbouring tasks is that of Christiaens and Vanden Berghe, Transp. Science, 2020).

The tasks are kept in one order, sorted by their start, which all routes follow: teams can then never wait for each
other in a circle. Each task starts as early as possible. How late it may start, with all that depends on it, tells at
once whether another task fits before it. The objectives, by priority:

1. The value of the tasks left out.
2. The end times, weighted towards valuable tasks: the latest end of all tasks worth at least v, averaged over v. With
   equal values that is the makespan. Half the time that each entity travels, on average, is added, and costs: if they
   equal the value of all tasks, they weigh as much as doubling the plan's length.
3. The mean times at which robots are free and tasks are done. They guide the search where the latest end is constant.

That is the objective `finish`. With `travel`, travel weighs so much that the rest of 2 and 3 only breaks ties. With
`makespan`, as in the benchmarks, it does not count by itself.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.clock import perf_counter
from allocenv.core.solver import never
from allocenv.jit import kernel
from allocenv.jit.random import make_rng, next_bits
from allocenv.problems.task.solvers.routing.schedule import TOLERANCE, Routing, Timing

HOT, COLD = 0.015, 0.00015  # temperatures of times, as shares of the length of the first plan
OPEN = 10.0  # so much hotter while tasks are left out: other sets of the same value lead to better ones
HOT_VALUE, COLD_VALUE = 0.1, 0.01  # temperatures of values, as shares of the mean value
# By objective: weight of the time that each entity travels, on average, relative to the end times.
TRAVEL_WEIGHTS = {"finish": 0.5, "travel": 1e5, "makespan": 0.0}
LEGS = 60.0  # for least travel, temperatures are shares of so many mean legs: the search begins at about one
MEAN_SHARE = 0.1  # weight of the mean times in the objective
CYCLE, FAILED_CYCLES = 1000, 3  # tries per task from hot to cold; the search ends after so many cycles without gain
REMOVED, LONGEST = 5, 10.0  # mean number of tasks removed at once; longest string of a route
ADDED = 10  # most tasks left out that are tried at once
NEIGHBOURS = 100  # of each task, at most
BLINK, PASSED = 0.01, 15.0  # probability of overlooking a place for a task; so much higher for a member of a team
WORK_A_SECOND = 5e7  # steps of the innermost loops, on the reference machine
CHUNK = 500_000  # steps between two checks of the clock


class Found(NamedTuple):
    """Best schedule of a search."""

    timing: Timing
    value: tuple[float, float, float]  # minimised in lexicographic order; see the module docstring
    tries: int


class Ground(NamedTuple):
    """Arrays of a routing problem and its objective."""

    travel: Array  # [T + R, T] float64  travel from each place; T + r is the depot of robot r
    home: Array  # [R, T] float64  travel back to the depot; 0 if robots need not return
    begin: Array  # [R] float64  earliest departure
    duration: Array  # [T] float64
    earliest: Array  # [T] float64
    latest: Array  # [T] float64  latest start by the deadline
    until: Array  # [R, T] float64  latest start if it is the robot's last task, by the end of its shift
    before: LongArray  # [T, A]  tasks that have to end first, padded with -1
    later: LongArray  # [T, B]  tasks that have to start afterwards, padded with -1
    ability: LongArray  # [R, K]
    need: LongArray  # [T, K]
    able: BoolArray  # [T, R]  who can be in a team
    alone: BoolArray  # [T]  one of them is always enough
    near: LongArray  # [T, N]  neighbours, the task itself first
    ranked: LongArray  # [T]  tasks, most valuable first
    weight: Array  # [T]  value, as a share of the largest
    loss: Array  # [T]  value, in units of the mean
    price: Array  # [R]  cost of the robot in a team, in units of time
    way: Array  # [1] weight of travel
    least_travel: BoolArray  # [1] whether that is the objective
    share: Array  # [2] weights of the robots' mean time home, and of the tasks' mean end


class Routes(NamedTuple):
    """Schedule under construction."""

    served: Annotated[LongArray, "1"]  # tasks served
    order: Annotated[LongArray, "T"]  # these, by their start
    at: Annotated[LongArray, "T"]  # position in `order`; -1: left out
    size: Annotated[LongArray, "T"]
    team: Annotated[LongArray, "T W"]
    rank: Annotated[LongArray, "T W"]  # position in the route of each member
    route: Annotated[LongArray, "R T"]
    length: Annotated[LongArray, "R"]
    start: Annotated[Array, "T"]
    late: Annotated[Array, "T"]  # latest start with which everything after it is in time
    tail: Annotated[Array, "T"]  # from its start until everything after it is done
    makespan: Annotated[Array, "1"]
    # scratch, by robot: where it is, and what an insertion there means
    ready: Annotated[Array, "R"]
    place: Annotated[LongArray, "R"]
    arrival: Annotated[Array, "R"]
    until: Annotated[Array, "R"]
    cost: Annotated[Array, "R"]
    rest: Annotated[Array, "R"]  # time from the end of the task until everything after it is done
    due: Annotated[Array, "R"]  # when everything after it is done without the task
    line: Annotated[LongArray, "R"]  # robots by arrival
    member: Annotated[BoolArray, "R"]
    lacks: Annotated[LongArray, "K"]
    pool: Annotated[LongArray, "T"]  # tasks to insert
    key: Annotated[Array, "T"]
    tried: Annotated[Array, "3"]  # objectives
    work: Annotated[LongArray, "1"]  # steps so far
    random: Annotated[Array, "1", np.uint64]


class Kept(NamedTuple):
    """Stored schedule with its objectives."""

    served: Annotated[LongArray, "1"]
    order: Annotated[LongArray, "T"]
    size: Annotated[LongArray, "T"]
    team: Annotated[LongArray, "T W"]
    value: Annotated[Array, "3"]


def anneal(
    problem: Routing, seconds: float, seed: int, tries: int | None = None, stop: Callable[[], bool] = never
) -> Found:
    """Return the best schedule found within `seconds` of wall time, or `tries` tries.

    With `tries`, the same seed gives the same schedule, unless the time limit ends the search first.
    """
    began = perf_counter()
    x = ground_of(problem)
    n, r, k = problem.n_tasks, problem.n_robots, problem.need.shape[1]
    width = int(min(r, max(problem.need.sum(axis=1).max(), 1)))
    s = allocate_arrays(Routes, T=n, R=r, K=k, W=width)
    now, best = (allocate_arrays(Kept, T=n, W=width) for _ in range(2))
    s.random[:] = make_rng(seed)
    now.value[:] = best.value[:] = 1e300
    wander(x, s, now, best, 1, np.inf, 1.0, True)
    length = max(s.makespan[0] - s.start[s.order[: s.served[0]]].min(initial=np.inf), 1e-9)
    if problem.objective == "travel":
        length = max(LEGS * best.value[1] / max(s.served[0], 1), length)
    cycle, failed, done, since, gained, work, chunk = 0, 0, 0, 0.0, (0.0,), 0, 1
    while not stop():
        time = perf_counter((s.work[0] - work) / WORK_A_SECOND) - began
        chunk = max(1, int(chunk * min(2.0, CHUNK / max(s.work[0] - work, 1))))
        work = s.work[0]
        share = (done - cycle) / (CYCLE * n) if tries is None else done / tries if tries else 1.0
        if time >= seconds or share >= 1:
            failed = failed + 1 if gained == tuple(best.value) else 0
            if time >= seconds or tries is not None or failed == FAILED_CYCLES:
                break
            cycle, since, gained, share = done, time, tuple(best.value), 0.0
            for ours, its in zip(now, best, strict=True):
                ours[:] = its
        if tries is None:
            share = max(share, (time - since) / (seconds - since))
        some = chunk if tries is None else min(chunk, tries - done)
        hot = HOT * (OPEN if best.value[0] > 0 else 1.0)
        warm = length * hot * (COLD / hot) ** share
        wander(x, s, now, best, some, warm, HOT_VALUE * (COLD_VALUE / HOT_VALUE) ** share, False)
        done += some
    wander(x, s, best, best, 1, np.inf, 1.0, True)
    lost, time, mean = best.value.tolist()
    return Found(_timing(problem, s), (lost, time, mean), done)


def ground_of(problem: Routing) -> Ground:
    """Return the arrays of the problem and its objective."""
    length = _length(problem)
    problem = _with_finite_times(problem)
    n, r = problem.n_tasks, problem.n_robots
    times, home = problem.times(), problem.home()
    value = problem.value if problem.value.any() else np.ones(n)
    later: list[list[int]] = [[] for _ in range(n)]
    for first, then in problem.after:
        later[first].append(then)
    followers = np.full((n, max(map(len, later)) + 1), -1)
    for task, thens in enumerate(later):
        followers[task, : len(thens)] = thens
    able, alone = _candidates(problem)
    near = np.array([np.argsort(row, kind="stable")[:NEIGHBOURS] for row in _apart(times[:n, :n])])
    return Ground(
        travel=times[:, :n].copy(),
        home=home,
        begin=problem.shift[:, 0].copy(),
        duration=problem.duration.copy(),
        earliest=problem.earliest.copy(),
        latest=_tolerant(problem.latest - problem.duration),
        until=_tolerant(problem.shift[:, 1:] - home - problem.duration),
        before=problem.before,
        later=followers,
        ability=problem.ability.copy(),
        need=problem.need.copy(),
        able=able,
        alone=alone,
        near=near,
        ranked=np.argsort(-value, kind="stable"),
        weight=0.1 + 0.9 * value / value.max(),
        loss=0.01 + value / value.mean(),
        price=length * problem.cost / max(value.sum(), problem.cost.max() * n),
        way=np.array([TRAVEL_WEIGHTS[problem.objective] / r]),
        least_travel=np.array([problem.objective == "travel"]),
        share=MEAN_SHARE * np.array([1.0 / r, 0.0 if problem.objective == "makespan" else 1.0 / n]),
    )


def _length(problem: Routing) -> float:
    """Return about how long a plan takes: all work and travel, shared by all."""
    ways = np.nan_to_num(problem.times()[:, : problem.n_tasks], posinf=0.0)
    return float(problem.duration.sum() + ways.mean(axis=0).sum()) / problem.n_robots


def _with_finite_times(problem: Routing) -> Routing:
    """Return the same problem with missing ways as ways too long for any shift: the kernels subtract travel times."""
    times = problem.times()
    exists = np.isfinite(times)
    if exists.all():
        return problem

    last_release = max(problem.earliest.max(), problem.shift[:, 0].max())
    longest_day = last_release + problem.duration.sum() + (problem.n_tasks + 1) * times[exists].max(initial=1.0)
    shift = np.minimum(problem.shift, longest_day)
    return replace(problem, shift=shift, travel_times=np.where(exists, times, 2 * longest_day))


def _apart(times: Array) -> Array:
    away = times + times.T
    np.fill_diagonal(away, -1.0)
    return away


def _tolerant(time: Array) -> Array:
    """Return the limits with room for rounding errors."""
    return time + TOLERANCE * np.maximum(np.abs(np.where(np.isfinite(time), time, 0.0)), 1.0)


def _candidates(problem: Routing) -> tuple[BoolArray, BoolArray]:
    """Return who can be in a team without being redundant [T, R], and whether one of them is always enough [T]."""
    ability, need = problem.ability, problem.need
    able, alone = np.zeros((len(need), len(ability)), np.bool_), np.zeros(len(need), np.bool_)
    spare = ability.sum(axis=0) - ability  # [R, K]  what there is without the robot
    for t, needed in enumerate(need):
        must = (spare < needed).any(axis=1)
        left = needed - ability[must].sum(axis=0)
        able[t] = must | (ability[:, left > 0] > 0).any(axis=1)
        alone[t] = (ability[able[t]] >= needed).all()
    return able, alone


def _timing(problem: Routing, s: Routes) -> Timing:
    """Return the schedule with its times and teams."""
    start, team = np.full(problem.n_tasks, np.inf), np.zeros((problem.n_tasks, problem.n_robots), np.bool_)
    routes: list[list[int]] = [[] for _ in range(problem.n_robots)]
    for t in s.order[: s.served[0]].tolist():
        start[t] = s.start[t]
        for r in s.team[t, : s.size[t]].tolist():
            team[t, r] = True
            routes[r].append(t)
    return Timing(start, team, float(s.makespan[0]), routes)


@kernel
def _retime(x, s):
    """Compute the routes and times of the schedule, forwards and backwards."""
    n, m = s.at.size, s.served[0]
    for r in range(s.ready.size):
        s.ready[r], s.length[r] = x.begin[r], 0
    for p in range(m):
        t = s.order[p]
        s.at[t] = p
        start = x.earliest[t]
        for a in range(x.before.shape[1]):
            if x.before[t, a] < 0:
                break
            start = max(start, s.start[x.before[t, a]] + x.duration[x.before[t, a]])
        for j in range(s.size[t]):
            r = s.team[t, j]
            i = s.length[r]
            start = max(start, s.ready[r] + x.travel[s.route[r, i - 1] if i > 0 else n + r, t])
            s.route[r, i], s.rank[t, j], s.length[r] = t, i, i + 1
        s.start[t] = start
        for j in range(s.size[t]):
            s.ready[s.team[t, j]] = start + x.duration[t]
    s.makespan[0] = 0.0
    for p in range(m - 1, -1, -1):
        t = s.order[p]
        work, late, rest = x.duration[t], x.latest[t], 0.0
        for j in range(s.size[t]):
            r, i = s.team[t, j], s.rank[t, j] + 1
            if i == s.length[r]:
                late, rest = min(late, x.until[r, t]), max(rest, x.home[r, t])
            else:
                u = s.route[r, i]
                late, rest = min(late, s.late[u] - x.travel[t, u] - work), max(rest, x.travel[t, u] + s.tail[u])
        for b in range(x.later.shape[1]):
            u = x.later[t, b]
            if u < 0:
                break
            if s.at[u] >= 0:
                late, rest = min(late, s.late[u] - work), max(rest, s.tail[u])
        s.late[t], s.tail[t] = late, work + rest
        s.makespan[0] = max(s.makespan[0], s.start[t] + s.tail[t])
    s.work[0] += 3 * m + s.ready.size


@kernel
def _stand(x, s, task, r, i, way):
    """Compute what it means for robot r to do the task as the i-th of its route."""
    n, work = s.at.size, x.duration[task]
    q = s.route[r, i - 1] if i > 0 else n + r
    free = s.start[q] + x.duration[q] if i > 0 else x.begin[r]
    s.arrival[r] = free + x.travel[q, task]
    if i == s.length[r]:
        s.until[r], s.rest[r] = x.until[r, task], x.home[r, task]
        longer = x.home[r, task] - (x.home[r, q] if i > 0 else 0.0)
        s.due[r] = free + (x.home[r, q] if i > 0 else 0.0)
    else:
        u = s.route[r, i]
        s.until[r], s.rest[r] = s.late[u] - x.travel[task, u] - work, x.travel[task, u] + s.tail[u]
        longer = x.travel[task, u] - x.travel[q, u]
        s.due[r] = s.start[u] + s.tail[u]
    s.until[r] = min(s.until[r], x.latest[task])
    s.cost[r] = way * (x.travel[q, task] + longer) + x.price[r]


@kernel
def _insert(x, s, task, way, early, blink):
    """Insert the task where it costs least, and return whether it fits.

    Args:
        way: weight of travel.
        early: weight of the task's end.
        blink: probability of overlooking a place.
    """
    m, floor, low = s.served[0], x.earliest[task], 0
    for a in range(x.before.shape[1]):
        u = x.before[task, a]
        if u < 0:
            break
        if s.at[u] < 0:
            return False
        floor, low = max(floor, s.start[u] + x.duration[u]), max(low, s.at[u] + 1)
    if floor > x.latest[task]:
        return False
    least, where, high, begin = np.inf, -1, m, 0.0
    if x.alone[task]:
        for r in range(s.ready.size):
            if not x.able[task, r]:
                continue
            for i in range(s.length[r] + 1):
                if i < s.length[r] and (s.late[s.route[r, i]] < floor or s.at[s.route[r, i]] < low):
                    continue
                _stand(x, s, task, r, i, way)
                start = max(floor, s.arrival[r])
                if start > s.until[r]:
                    continue
                end = start + x.duration[task] + s.rest[r]
                cost = s.cost[r] + early * (x.weight[task] * start + max(0.0, end - s.due[r]))
                cost += max(0.0, end - s.makespan[0])
                if cost < least and (next_bits(s.random) & 0xFFFF) >= blink * 65536:
                    least, where = cost, max(low, s.at[s.route[r, i - 1]] + 1 if i > 0 else 0)
                    high, begin = s.at[s.route[r, i]] if i < s.length[r] else m, start
                    s.team[task, 0], s.size[task] = r, 1
            s.work[0] += s.length[r] + 1
        asked = 0
        for k in range(x.need.shape[1]):
            asked += x.need[task, k]
        if asked == 0:  # it happens by itself
            where, begin, s.size[task] = low, floor, 0
        while where >= 0 and where < high and s.start[s.order[where]] < begin:
            where += 1
    else:
        line = 0
        for r in range(s.ready.size):
            s.place[r] = 0
            # whoever can be there first is not always the best: each is passed over now and then
            passed = 0.0 if x.way[0] == 0.0 else PASSED * blink * 65536  # the makespan alone: rather the first there
            if x.able[task, r] and (next_bits(s.random) & 0xFFFF) >= passed:
                s.line[line] = r
                line += 1
        for p in range(m + 1):
            moved = p == low
            if p > 0:
                for j in range(s.size[s.order[p - 1]]):
                    r = s.team[s.order[p - 1], j]
                    s.place[r] += 1
                    if p > low and x.able[task, r]:
                        _stand(x, s, task, r, s.place[r], way)
                        moved = moved or max(floor, s.arrival[r]) <= s.until[r]  # else nothing new is possible
            if p < low or not moved:
                continue
            if p == low:
                for i in range(line):
                    _stand(x, s, task, s.line[i], s.place[s.line[i]], way)
            cost = _gather(x, s, task, floor, line, early, least)
            if cost < least and (next_bits(s.random) & 0xFFFF) >= blink * 65536:
                least, where, s.size[task] = cost, p, 0
                for i in range(line):
                    if s.member[s.line[i]]:
                        s.team[task, s.size[task]] = s.line[i]
                        s.size[task] += 1
            s.work[0] += 3 * line
        s.work[0] += m
    if where < 0:
        return False
    for p in range(m, where, -1):
        s.order[p] = s.order[p - 1]
    s.order[where] = task
    s.served[0] = m + 1
    _retime(x, s)
    return True


@kernel
def _gather(x, s, task, floor, line, early, least):
    """Choose a cheap team for the earliest possible start; write it to `s.member` and return its cost."""
    for i in range(1, line):  # by arrival; nearly sorted already
        r, j = s.line[i], i - 1
        while j >= 0 and s.arrival[s.line[j]] > s.arrival[r]:
            s.line[j + 1] = s.line[j]
            j -= 1
        s.line[j + 1] = r
    left = 0
    for k in range(s.lacks.size):
        s.lacks[k] = x.need[task, k]
        left += s.lacks[k] > 0
    start, i, until = floor, 0, np.inf
    for j in range(line):
        s.member[s.line[j]] = False
    while left > 0:  # the earliest start at which those who can be there suffice
        if i == line:
            return np.inf
        r = s.line[i]
        i += 1
        begin = max(start, s.arrival[r])
        if begin > s.until[r]:
            continue
        start = begin
        s.member[r] = True
        until = min(until, s.until[r])
        for k in range(s.lacks.size):
            if s.lacks[k] > 0 and s.lacks[k] <= x.ability[r, k]:
                left -= 1
            s.lacks[k] -= x.ability[r, k]
        if start > until:
            until = np.inf
            for j in range(i):
                q = s.line[j]
                if s.member[q] and s.until[q] < start:
                    s.member[q] = False
                    for k in range(s.lacks.size):
                        if s.lacks[k] <= 0 and s.lacks[k] + x.ability[q, k] > 0:
                            left += 1
                        s.lacks[k] += x.ability[q, k]
                elif s.member[q]:
                    until = min(until, s.until[q])
    if early * x.weight[task] * start >= least:
        return np.inf
    patient = x.least_travel[0] and next_bits(s.random) & 0x300 != 0  # mostly: waiting may leave no time for others
    for j in range(i, line):  # whoever arrives at the same time or, to save travel, while the others can wait
        r = s.line[j]
        if s.arrival[r] > (until if patient else start):
            break
        if s.until[r] >= max(start, s.arrival[r]):
            until = min(until, s.until[r])
            s.member[r] = True
            for k in range(s.lacks.size):
                s.lacks[k] -= x.ability[r, k]
    total, rest, begin = 0.0, 0.0, floor
    while True:  # send the dearest home who is not needed
        worst, most = -1, -np.inf
        for j in range(line):
            r = s.line[j]
            if s.member[r] and s.cost[r] > most:
                spare = True
                for k in range(s.lacks.size):
                    if x.ability[r, k] > 0 and s.lacks[k] + x.ability[r, k] > 0 and x.need[task, k] > 0:
                        spare = False
                if spare:
                    worst, most = r, s.cost[r]
        if worst < 0:
            break
        s.member[worst] = False
        for k in range(s.lacks.size):
            s.lacks[k] += x.ability[worst, k]
    for j in range(line):
        if s.member[s.line[j]]:
            begin = max(begin, s.arrival[s.line[j]])
    for j in range(line):
        r = s.line[j]
        if s.member[r]:
            end = begin + x.duration[task] + s.rest[r]
            total, rest = total + s.cost[r] + early * max(0.0, end - s.due[r]), max(rest, end)
    return total + early * x.weight[task] * begin + max(0.0, rest - s.makespan[0])


@kernel
def _fill(x, s, n, way, early, blink):
    """Insert the first n tasks of the pool in this order, each as soon as those before it are served."""
    more = True
    while more:
        more = False
        for i in range(n):
            task = s.pool[i]
            if task < 0:
                continue
            ready = True
            for a in range(x.before.shape[1]):
                ready = ready and (x.before[task, a] < 0 or s.at[x.before[task, a]] >= 0)
            if ready:
                s.pool[i] = -1
                more = _insert(x, s, task, way, early, blink) or more
        more = more and x.later.shape[1] > 1


@kernel
def _in_time(s: Routes) -> bool:
    """Return whether all tasks start in time. Removing one delays others if the direct way is longer, or missing."""
    for p in range(s.served[0]):
        task = s.order[p]
        if s.start[task] > s.late[task] + TOLERANCE:
            return False
    return True


@kernel
def _judge(x, s, value):
    """Write the objectives of the schedule."""
    n, spent, total = s.at.size, 0.0, 0.0
    for r in range(s.ready.size):
        q = n + r
        for i in range(s.length[r]):
            u = s.route[r, i]
            spent += x.price[r] + x.way[0] * x.travel[q, u]
            q = u
        if q < n:
            spent += x.way[0] * x.home[r, q]
            total += s.start[q] + x.duration[q] + x.home[r, q]
    lost, ended, ends, time = 0.0, 0.0, 0.0, spent
    for i in range(n):
        t = x.ranked[i]
        if s.at[t] < 0:
            lost += x.loss[t]
        else:
            end = s.start[t] + x.duration[t]
            ended = max(ended, end)
            ends += x.weight[t] * end
        if i == n - 1:
            time += x.weight[t] * s.makespan[0]
        else:
            time += (x.weight[t] - x.weight[x.ranked[i + 1]]) * ended
    value[0], value[1], value[2] = lost, time, x.share[0] * total + x.share[1] * ends


@kernel
def _copy(one, other):
    """Copy the order and the teams of a schedule."""
    other.served[0] = one.served[0]
    for p in range(one.served[0]):
        t = one.order[p]
        other.order[p], other.size[t] = t, one.size[t]
        for j in range(one.size[t]):
            other.team[t, j] = one.team[t, j]


@kernel
def _store(x, s, kept):
    """Sort the schedule by start, and store it with its objectives."""
    for i in range(1, s.served[0]):
        t, j = s.order[i], i - 1
        while j >= 0 and s.start[s.order[j]] > s.start[t]:
            s.order[j + 1] = s.order[j]
            j -= 1
        s.order[j + 1] = t
    _copy(s, kept)
    _judge(x, s, kept.value)


@kernel
def _load(x, s, kept):
    for t in range(s.at.size):
        s.at[t] = -1
    _copy(kept, s)
    _retime(x, s)


@kernel
def _ruin(x, s, removed):
    """Remove some tasks, write them to the pool after those already there, and return its size."""
    m = s.served[0]
    for r in range(s.ready.size):
        s.member[r] = False
    kind = next_bits(s.random) & 0xF
    mean = m * 1.0 / s.ready.size
    longest = min(LONGEST, max(mean, 1.0))
    strings = 1 + np.int64((next_bits(s.random) & 0xFFFF) / 65536.0 * (4.0 * REMOVED / (1.0 + longest) - 1.0))
    seed = s.order[(next_bits(s.random) >> 8) % m]
    if removed > 0 and next_bits(s.random) & 0x100:  # make room for a task that is left out
        seed, kind = s.pool[(next_bits(s.random) >> 8) % removed], 0
    elif x.way[0] == 0.0 and next_bits(s.random) & 0x100:  # only the last ones count
        for _ in range(3):
            t = s.order[(next_bits(s.random) >> 8) % m]
            if s.start[t] + s.tail[t] > s.start[seed] + s.tail[seed]:
                seed = t
    if kind < 10:
        for i in range(x.near.shape[1]):
            t = x.near[seed, i]
            if s.at[t] < 0:
                continue
            j = (next_bits(s.random) >> 8) % s.size[t]
            r = s.team[t, j]
            if s.member[r]:
                continue
            s.member[r] = True
            length, here = s.length[r], s.rank[t, j]
            most = min(longest, length * 1.0)
            some = min(length, 1 + np.int64((next_bits(s.random) & 0xFFFF) / 65536.0 * most))
            low, high = max(0, here - some + 1), min(here, length - some)
            begin = low + (next_bits(s.random) >> 8) % (high - low + 1)
            for k in range(begin, begin + some):
                u = s.route[r, k]
                if s.at[u] >= 0:
                    s.at[u] = -1
                    s.pool[removed] = u
                    removed += 1
            strings -= 1
            if strings == 0:
                break
    else:
        some = 1 + (next_bits(s.random) >> 8) % min(m, 2 * REMOVED)
        begin = s.at[seed]
        for k in range(some):
            p = (begin + k) % m if kind & 1 else (next_bits(s.random) >> 8) % m
            t = s.order[p]
            if s.at[t] >= 0:
                s.at[t] = -1
                s.pool[removed] = t
                removed += 1
    count = 0
    for p in range(m):
        t = s.order[p]
        if s.at[t] < 0:
            continue
        for a in range(x.before.shape[1]):
            if x.before[t, a] >= 0 and s.at[x.before[t, a]] < 0:
                s.at[t] = -1
        if s.at[t] < 0:
            s.pool[removed] = t
            removed += 1
        else:
            s.order[count] = t
            count += 1
    s.served[0] = count
    return removed


@kernel
def wander(x, s, now, best, tries, warm, warm_value, whole):
    """Ruin and recreate the schedule at these temperatures of times and values; `whole`: only add what still fits."""
    n, robots = s.at.size, s.ready.size
    for _ in range(tries):
        _load(x, s, now)
        some, begin, most = 0, 0 if whole else (next_bits(s.random) >> 8) % n, n if whole else ADDED
        for i in range(n):
            t = x.ranked[(begin + i) % n]
            if some < most and s.at[t] < 0:
                s.pool[some] = t
                some += 1
        if not whole and s.served[0] > 0:
            some = _ruin(x, s, some)
            _retime(x, s)
        rule = (next_bits(s.random) >> 8) % 6
        for i in range(0 if whole else some):
            t = s.pool[i]
            luck = (next_bits(s.random) & 0xFFFF) / 65536.0
            if rule == 0:
                luck = -x.loss[t] * (0.8 + 0.4 * luck)
            elif rule == 1:
                luck = -x.loss[t] / (x.duration[t] + 1e-9) * (0.8 + 0.4 * luck)
            elif rule == 2:
                luck = luck - 2.0 * (not x.alone[t])
            elif rule == 3:
                luck = x.latest[t] + luck
            elif rule == 4:
                luck = -x.duration[t] * (0.8 + 0.4 * luck)
            s.key[i] = luck
            j = i - 1
            while j >= 0 and s.key[j] > luck:
                s.key[j + 1], s.pool[j + 1] = s.key[j], s.pool[j]
                j -= 1
            s.key[j + 1], s.pool[j + 1] = luck, t
        early = (next_bits(s.random) >> 8) % 4
        _fill(x, s, some, max(1.0 / robots, x.way[0]), early * early * 0.1 / robots, 0.0 if whole else BLINK)
        if not _in_time(s):
            continue
        _judge(x, s, s.tried)
        change = (s.tried[0] - now.value[0]) / warm_value
        if not x.least_travel[0] or abs(change) < 1e-9:  # else leaving out a remote task would look like a gain
            change += (s.tried[1] + s.tried[2] - now.value[1] - now.value[2]) / warm
        if change <= -np.log(((next_bits(s.random) & 0xFFFF) + 0.5) / 65536.0):
            _store(x, s, now)
            if _better(now.value, best.value):
                _copy(now, best)
                for k in range(3):
                    best.value[k] = now.value[k]


@kernel
def _better(one, other):
    """Return whether `one` is less than `other` in lexicographic order."""
    for k in range(3):
        if one[k] < other[k] - 1e-9:
            return True
        if one[k] > other[k] + 1e-9:
            return False
    return False
