"""Planning the rest of a day anew, with few changes: what has begun stays, and entities go on from where they are."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.clock import perf_counter
from allocenv.problems.task.plan.current import Job, Now, read_current_plan
from allocenv.problems.task.plan.document import Detour, Member, Plan, Service
from allocenv.problems.task.plan.mission import FieldMission, plan_of
from allocenv.problems.task.plan.violations import find_violations
from allocenv.problems.task.solvers.routing import plan_routing
from allocenv.problems.task.solvers.routing.schedule import Routing, Timing
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.spelling import did_you_mean

EPS = 1e-6
Planned = Mapping[int, tuple[list[int], float]]  # task -> team, start


class Freedom(NamedTuple):
    """How a planned task may change."""

    any_team: bool
    most: float  # by which its start moves


class Begun(NamedTuple):
    """What has begun, and where that leaves the entities."""

    ends: Array  # [T]  inf: not begun
    place: LongArray  # [R]  where each entity is next free: a task, or T + r, its start
    free: Array  # [R]  when it is
    services: list[Service]
    returns: list[Member]
    detours: list[Detour]


def replan(mission: FieldMission, now: Now, source: str, seconds: float, seed: int) -> tuple[Plan, str]:
    """Return the plan of the whole day, found within about `seconds`, and a line that tells what has changed.

    Raises:
        InputError: the mission lacks an entity or a task that has begun.
        ValueError: an absent entity does not exist.
    """
    people = {row["id"]: r for r, row in enumerate(mission.entities)}
    tasks = {row["id"]: t for t, row in enumerate(mission.file.tasks)}
    for name in now.absent:
        if name not in people:
            raise ValueError(f"--absent: expected an entity, got {one_line(name)!r}{did_you_mean(name, people)}.")
    jobs, before = read_current_plan(now.current)
    still = [name for name in before if name in people and name not in now.absent]
    now = now._replace(absent=(*still, *now.absent))
    shift, away = mission.problem.shift.copy(), [people[name] for name in now.absent]
    shift[:, 0] = np.maximum(shift[:, 0], now.time)
    shift[away, 1] = np.minimum(shift[away, 1], now.time)
    x = replace(mission.problem, shift=shift, earliest=np.maximum(mission.problem.earliest, now.time))
    begun = _begun(x, jobs, now, people, tasks, source)
    left = np.flatnonzero(np.isinf(begun.ends))
    rest, numbers = _rest(x, left, begun), {mission.file.tasks[t]["id"]: i for i, t in enumerate(left)}
    there = people.keys() - {*now.absent}
    planned = {  # without a team if somebody is missing
        numbers[job.task]: ([people[name] for name in job.team if job.team.keys() <= there], job.start)
        for job in jobs
        if job.works and job.task in numbers
    }
    found = Timing(np.zeros(0), np.zeros((0, len(people)), np.bool_), 0.0, [[] for _ in people])
    if len(left):
        found = _least_changed(rest, planned, seconds, seed)
    file = replace(mission.file, tasks=[mission.file.tasks[t] for t in left])
    rest.shift[away, 0] = np.inf  # no reason for what is not served counts on them
    plan = plan_of(replace(mission, file=file, problem=rest), found, source)
    for name, r in people.items():
        if x.return_home and begun.place[r] < x.n_tasks and not found.routes[r]:
            if np.isinf(x.home()[r, begun.place[r]]):
                place = mission.file.tasks[begun.place[r]]["id"]
                raise InputError(source, "travel_times", None, f"a way home for {name} from {place}")
            leaves = max(float(begun.free[r]), now.time)
            begun.returns.append(Member(name, leaves, leaves + float(x.home()[r, begun.place[r]])))
    services, returns = (*begun.services, *plan.services), (*begun.returns, *plan.returns)
    ways = [*(member for one in services for member in one.team), *returns, *begun.detours]
    plan = replace(
        plan, services=tuple(sorted(services, key=lambda one: (one.starts, one.done))),
        returns=tuple(sorted(returns, key=lambda one: one.leaves)), detours=tuple(begun.detours),
        absent=tuple(now.absent), travel=sum(way.arrives - way.leaves for way in ways),
        violations=tuple(find_violations(mission, begun.services, begun.returns)),
        makespan=max([0.0, *(one.done for one in services), *(one.arrives for one in returns)]),
    )  # fmt: skip
    told = f"; still absent, by `absent` in {now.current}: {', '.join(one_line(name, 40) for name in still)}"
    return plan, _changes([job for job in jobs if job.works], plan) + (told if still else "")


def _begun(
    x: Routing, jobs: Sequence[Job], now: Now, people: Mapping[str, int], tasks: Mapping[str, int], source: str
) -> Begun:
    """Return what has begun by now. Who is late leaves later than planned.

    Who is on the way to a task that is given up, as somebody else is absent, gets there first: nobody knows where on
    the way this entity is.
    """
    depots = x.n_tasks + np.arange(x.n_robots)
    begun = Begun(np.full(x.n_tasks, np.inf), depots.copy(), np.zeros(x.n_robots), [], [], [])
    for job in jobs:
        team = []
        for name, way in job.team.items():
            late = max(float(begun.free[people[name]]) - way.leaves, 0.0) if name in people else 0.0
            team.append(Member(name, way.leaves + late, way.arrives + late))
        start, gone = max(job.start, *(way.arrives for way in team)), [way for way in team if way.leaves < now.time]
        works = job.works and (start < now.time or job.team.keys().isdisjoint(now.absent))
        if job.works and not works:
            gone = [way for way in gone if way.entity not in now.absent]
        if not gone:
            continue
        for name in {job.task, *(way.entity for way in (team if works else gone))} - {"", *tasks, *people}:
            raise InputError(source, "content", f"no {one_line(name)}", f"it, as {now.current} has begun with it")
        t = tasks[job.task] if job.task else -1
        if works:
            begun.ends[t] = start + x.duration[t]
            cost = float(x.cost[[people[way.entity] for way in team]].sum())
            begun.services.append(Service(job.task, start, float(begun.ends[t]), float(x.value[t]), cost, tuple(team)))
        for way in team if works else gone:
            r = people[way.entity]
            begun.place[r], begun.free[r] = (
                t if job.task else depots[r],
                begun.ends[t] if works else way.arrives,
            )
            if not job.task:
                begun.returns.append(way)
            elif not works:
                begun.detours.append(Detour(way.entity, way.leaves, way.arrives, job.task))
    return begun


def _rest(x: Routing, left: LongArray, begun: Begun) -> Routing:
    """Return the problem of the tasks `left`, for entities that come from where they are next free."""
    depots = x.n_tasks + np.arange(x.n_robots)
    keep, numbers = [*left, *depots], {t: i for i, t in enumerate(left.tolist())}
    travel = x.times()[np.ix_(keep, keep)]
    travel[len(left) :] = x.times()[np.ix_(begun.place, keep)]
    earliest = x.earliest.copy()
    for first, then in x.after:
        if first not in numbers:
            earliest[then] = max(earliest[then], begun.ends[first])
    return replace(
        x, task_xy=x.task_xy[left], need=x.need[left], duration=x.duration[left], value=x.value[left],
        earliest=earliest[left], latest=x.latest[left], travel_times=travel,
        shift=np.stack([np.maximum(x.shift[:, 0], begun.free), x.shift[:, 1]], axis=1),
        after=tuple((numbers[first], numbers[then]) for first, then in x.after if {first, then} <= numbers.keys()),
    )  # fmt: skip


def _least_changed(x: Routing, planned: Planned, seconds: float, seed: int) -> Timing:
    """Return a schedule that serves as much as possible, with few changes to the planned teams and starts.

    If tasks are left out while all others are held, all may have another team, and only if this does not serve more,
    another start, and only then both. Then as many as possible are held again without a loss (delta debugging: Zeller
    and Hildebrandt, IEEE Trans. Softw. Eng., 2002), and the others change their start as little as possible.
    """
    until, promised = perf_counter() + seconds, np.isin(np.arange(x.n_tasks), list(planned))
    x = replace(x, value=x.value * np.where(promised, 1.01, 1.0) + EPS)
    free, least, best = dict[int, Freedom](), np.inf, Timing(np.zeros(0), np.zeros((0, 0), np.bool_), 0.0, [])

    def attempt(trial: dict[int, Freedom], share: float, gain: float) -> bool:
        nonlocal free, least, best
        if gain < 0 and perf_counter() > until:  # others may serve more
            return False
        timing = plan_routing(_held(x, planned, trial), share * seconds, seed)
        lost = float(x.value[np.isinf(timing.start)].sum())
        if better := lost < least - gain:
            least, best = lost, timing
            free = {t: how for t, how in trial.items() if not _as_planned(timing, t, *planned[t])}
        return better

    attempt({}, 0.1, 0.0)
    for how in (Freedom(True, 0.0), Freedom(False, np.inf), Freedom(True, np.inf)):
        if least:
            attempt(dict.fromkeys(planned, how), 0.1, EPS / 2)
    size = len(free)
    while size > 1 and perf_counter() < until:
        size, tasks = -(-size // 2), list(free)
        for chunk in [tasks[i : i + size] for i in range(0, len(tasks), size)]:
            attempt({t: how for t, how in free.items() if t not in chunk}, 0.03, -EPS / 2)
    for t in list(free) * 4:
        moved = abs(float(best.start[t]) - planned[t][1])
        if 1 < moved < np.inf and not attempt({**free, t: Freedom(True, 0.0)}, 0.03, -EPS / 2):
            attempt({**free, t: Freedom(True, moved / 2)}, 0.03, -EPS / 2)
    return best


def _as_planned(timing: Timing, t: int, team: Sequence[int], start: float) -> bool:
    return abs(timing.start[t] - start) <= EPS and (not team or np.flatnonzero(timing.team[t]).tolist() == sorted(team))


def _held(x: Routing, planned: Planned, free: Mapping[int, Freedom]) -> Routing:
    """Return the problem in which planned tasks keep their starts and teams if they can, but for their freedom."""
    need, who = x.need.copy(), np.zeros((x.n_tasks, x.n_robots), np.int64)
    earliest, latest = x.earliest.copy(), x.latest.copy()
    for t, (team, start) in planned.items():
        any_team, most = free.get(t, Freedom(False, 0.0))
        if (x.ability[team].sum(axis=0) >= x.need[t]).all() and not any_team:
            need[t], who[t, team] = 0, 1
        first, last = max(earliest[t], start - most), min(latest[t], start + most + x.duration[t] + EPS)
        if first + x.duration[t] <= last + EPS:
            earliest[t], latest[t] = first, last
    ability = np.hstack([x.ability, np.eye(x.n_robots, dtype=np.int64)])
    return replace(x, need=np.hstack([need, who]), ability=ability, earliest=earliest, latest=latest)


def _changes(jobs: Sequence[Job], plan: Plan) -> str:
    """Return a line that tells which of the jobs are left out or have another team, and how many another hour."""
    now = {one.task: one for one in plan.services}
    out = [one_line(job.task, 40) for job in jobs if job.task not in now]
    moved = [
        f"{one_line(job.task, 40)} ({', '.join(one_line(member.entity, 40) for member in now[job.task].team)})"
        for job in jobs if job.task in now and job.team.keys() != {member.entity for member in now[job.task].team}
    ]  # fmt: skip
    by = {job.task: abs(job.start - now[job.task].starts) for job in jobs if job.task in now}
    later = sum(moved_by > 1 for moved_by in by.values())
    told = f"of {len(jobs)} tasks planned before, {later} start at another time"
    told += f" ({one_line(most := max(by, key=by.__getitem__), 40)} by {by[most]:.0f}, the most)" if later else ""
    for names, what in ((moved, "with another team"), (out, "left out")):
        told += f"; {what}: {', '.join(names)}" if names else ""
    return told
