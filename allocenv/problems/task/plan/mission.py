"""Conversion of mission files to routing problems, and of schedules to plans with names, times and reasons."""

import math
from dataclasses import dataclass
from graphlib import CycleError
from typing import Any

import numpy as np

from allocenv.core import Array
from allocenv.problems.task.plan.document import Member, Plan, Service
from allocenv.problems.task.plan.reasons import reasons
from allocenv.problems.task.readers import MissionFile, Row, hint
from allocenv.problems.task.solvers.routing.schedule import Routing, Timing, sorted_by_precedence
from allocenv.utils.errors import InputError

EARTH_KM = 6371.0088  # mean radius
ROAD_FACTOR = 1.3  # road by great-circle distance; 1.2 to 1.4 in most countries (Ballou et al., Transp. Res. A, 2002)
FAST, HOURS = (
    5.0,
    48.0,
)  # km in a unit of time, and a longest time, that do not go together: nothing on a road is so fast
FAR = 5.0  # coordinates this many times farther from (0, 0) than from each other are taken as geographic


@dataclass(frozen=True)
class FieldMission:
    """Routing problem of a mission file, with the names of its entities and tasks.

    Entities are sorted by cost, then by their number of abilities. Search therefore prefers cheap entities, and among
    equals it keeps the versatile ones free.
    """

    file: MissionFile
    problem: Routing
    entities: tuple[Row, ...]  # in the order of the problem
    notes: tuple[str, ...]  # remarks for the user on how the file was interpreted


def field_mission(file: MissionFile, horizon: float | None = None, speed: float | None = None) -> FieldMission:
    """Return the routing problem of a mission file.

    Args:
        file: the validated mission file.
        horizon: end of the day; overrides the file's.
        speed: overrides the file's.

    Raises:
        InputError: fields contradict each other.
    """
    given = {"horizon": horizon, "speed": speed}
    settings = {**file.settings, **{name: value for name, value in given.items() if value is not None}}
    _refuse_game_fields(file)
    abilities = file.amounts(file.entities, "abilities")
    ranks = [(row["cost"], int((abilities[i] > 0).sum()), i) for i, row in enumerate(file.entities)]
    order = [i for *_, i in sorted(ranks)]
    people, jobs, notes = [file.entities[i] for i in order], file.tasks, list[str]()
    ability, need = _skills(file, abilities[order], people)
    times = _travel_times(file, settings, people, order, notes)
    end = settings.get("horizon", math.inf)
    problem = Routing(
        start_xy=np.array([(row["x"], row["y"]) for row in people]),
        ability=ability,
        task_xy=np.array([(row["x"], row["y"]) for row in jobs]),
        need=need,
        duration=np.array([row["work"] for row in jobs]),
        return_home=settings.get("return_home", False),
        value=[row["value"] for row in jobs],
        cost=[row["cost"] for row in people],
        earliest=[max(row["arrival"], (row["time_window"] or (0, 0))[0]) for row in jobs],
        latest=[_latest(row, end) for row in jobs],
        shift=np.minimum([row["available"] or (0.0, math.inf) for row in people], (math.inf, end)),
        after=_after(file),
        travel_times=times,
        objective=settings.get("objective", "finish"),
    )
    if "slots" in settings:
        notes.append("slots: not used; all tasks are planned at once (it belongs to the benchmark rules of --preset)")
    return FieldMission(file, problem, tuple(people), tuple(notes))


def _refuse_game_fields(file: MissionFile) -> None:
    for row in (*file.entities, *file.tasks):
        if row["rate"] or row.values.get("owner") is not None:
            name = "rate" if row["rate"] else "owner"
            raise row.error(name, row[name], "no such field: only the benchmark rules (--preset) know it")


def _latest(row: Row, horizon: float) -> float:
    """Return the latest end of the task."""
    given = [row["deadline"], (row["time_window"] or (0, None))[1], horizon]
    if row["latest_start"] is not None:
        given.append(row["latest_start"] + row["work"])
    return min(float(time) for time in given if time is not None)


def _skills(file: MissionFile, ability: Array, people: list[Row]) -> tuple[Array, Array]:
    """Return abilities and needs per skill; minimum levels and required entities are converted to extra skills."""
    need, level = file.amounts(file.tasks, "needs"), file.amounts(file.tasks, "levels")
    have, want = list(ability.T), list(need.T)
    for k, least in sorted({(int(k), float(level[t, k])) for t, k in np.argwhere((level > 0) & (need > 0))}):
        asked = (level[:, k] == least) & (need[:, k] > 0)
        have.append(np.where(ability[:, k] >= least, ability[:, k], 0.0))
        want.append(np.where(asked, need[:, k], 0.0))
        want[k] = np.where(asked, 0.0, want[k])
    numbers = {row["id"]: i for i, row in enumerate(people)}
    pinned: dict[int, list[int]] = {}
    for t, row in enumerate(file.tasks):
        for name in row["entity"] or ():
            if name not in numbers:
                raise row.error("entity", name, f"the id of an entity{hint(name, numbers)}")
            pinned.setdefault(numbers[name], []).append(t)
    for r, tasks in pinned.items():
        have.append((np.arange(len(people)) == r).astype(float))
        want.append(np.isin(np.arange(len(file.tasks)), tasks).astype(float))
    used = [k for k in range(len(want)) if want[k].any()]
    return np.stack([have[k] for k in used], axis=1), np.stack([want[k] for k in used], axis=1)


def _after(file: MissionFile) -> tuple[tuple[int, int], ...]:
    numbers, pairs = {row["id"]: t for t, row in enumerate(file.tasks)}, []
    for t, row in enumerate(file.tasks):
        for name in row["after"] or ():
            if name not in numbers:
                raise row.error("after", name, f"the id of a task{hint(name, numbers)}")
            pairs.append((numbers[name], t))
    try:
        sorted_by_precedence(range(len(file.tasks)), pairs)
    except CycleError as error:
        circle = " after ".join(repr(file.tasks[t]["id"]) for t in error.args[1])
        raise InputError(file.tasks[0].source, "after", circle, "tasks that can follow each other") from None
    return tuple(pairs)


def _travel_times(
    file: MissionFile, settings: dict[str, Any], people: list[Row], order: list[int], notes: list[str]
) -> Array:
    """Return travel times between tasks and starts, in the order of `Routing.travel_times`."""
    rows = [*file.tasks, *people]
    if "travel_times" in settings:
        unused = [name for name in ("speed", "road_factor") if name in settings]
        if unused:
            notes.append(f"{' and '.join(unused)}: not used, since travel_times are given")
        return _of_matrix(file, np.array(settings["travel_times"]), order)
    for row in rows:
        if row["place"] is not None:
            raise row.error("place", row["place"], "no such field without travel_times")
    speed = settings.get("speed", 1.0)
    if not speed > 0:
        raise InputError(file.source, "speed", speed, "a number above 0")
    xy = np.array([(row["x"], row["y"]) for row in rows])
    if settings.get("coordinates") is None and _look_geographic(xy):
        settings["coordinates"] = "lonlat"
        notes.append(
            "x and y look like longitudes and latitudes and are taken as such, distances in km; "
            'if they are not, add "coordinates": "plane" to the file'
        )
    lonlat = settings.get("coordinates") == "lonlat"
    if lonlat and "speed" not in settings:
        notes.append("speed: none given; 1 km in a unit of time is assumed")
    elif lonlat and speed > FAST and max(settings.get("horizon", 0.0), *(row["work"] for row in file.tasks)) > HOURS:
        notes.append(f"speed: {speed:g} km in a unit of time; if times are in minutes, 50 km/h are 0.83")
    nowhere = [row["id"] for row in rows if "x" not in row.given]
    if 0 < len(nowhere) < len(rows):
        more = f" and {len(nowhere) - 3} more" if len(nowhere) > 3 else ""
        notes.append(f"no x and y given for {', '.join(nowhere[:3])}{more}: taken to be at (0, 0)")
    away = great_circles(xy) if lonlat else np.linalg.norm(xy[:, None] - xy[None], axis=2)
    times: Array = away * settings.get("road_factor", ROAD_FACTOR if lonlat else 1.0) / speed
    return times


def _of_matrix(file: MissionFile, matrix: Array, order: list[int]) -> Array:
    """Return the file's matrix in the order of `Routing.travel_times`."""
    rows, m = [*file.entities, *file.tasks], len(file.entities)
    if any(row["place"] is not None for row in rows):
        for row in rows:
            if row["place"] is None or row["place"] >= len(matrix):
                raise row.error("place", row["place"], f"a row of travel_times, 0 to {len(matrix) - 1}, for each")
        places = [row["place"] for row in rows]
    elif len(matrix) != len(rows):
        raise InputError(
            file.source, "travel_times", f"{len(matrix)} x {len(matrix)} numbers",
            f"{len(rows)} x {len(rows)}: {m} entities, then {len(file.tasks)} tasks, in the order of the file; or "
            "`place`, a row of the matrix, for each of them",
        )  # fmt: skip
    else:
        places = list(range(len(rows)))
    chosen = np.array([*places[m:], *(places[i] for i in order)])
    times: Array = matrix[np.ix_(chosen, chosen)]
    return times


def _look_geographic(xy: Array) -> bool:
    """Return whether the points lie close together, far from (0, 0), within the ranges of longitude and latitude."""
    span, middle = np.ptp(xy, axis=0).max(), np.abs((xy.max(axis=0) + xy.min(axis=0)) / 2)
    within = (np.abs(xy) <= (180, 90)).all() and (xy != np.rint(xy)).any(axis=1).mean() > 0.5
    return bool(within and span > 0 and np.hypot(*middle) > FAR * span)


def great_circles(lonlat: Array) -> Array:
    """Return the great-circle distances [n, n] in km between points [n, 2] in degrees (haversine formula)."""
    lon, lat = np.radians(lonlat).T
    half = np.sin((lat[:, None] - lat) / 2) ** 2
    half = half + np.cos(lat)[:, None] * np.cos(lat) * np.sin((lon[:, None] - lon) / 2) ** 2
    away: Array = 2 * EARTH_KM * np.arcsin(np.sqrt(np.clip(half, 0, 1)))
    return away


def plan_of(mission: FieldMission, timing: Timing, source: str) -> Plan:
    """Return the schedule as a plan. Entities leave as late as the start of the work allows."""
    x, times, jobs = mission.problem, mission.problem.times(), mission.file.tasks
    ways, back = np.zeros((x.n_tasks, x.n_robots)), np.zeros(x.n_robots)
    for r, route in enumerate(timing.routes):
        for place, task in zip([x.n_tasks + r, *route], route, strict=False):
            ways[task, r] = times[place, task]
        if route and x.return_home:
            back[r] = times[route[-1], x.n_tasks + r]
    ends = timing.start + x.duration
    returns = [
        Member(mission.entities[r]["id"], float(ends[route[-1]]), float(ends[route[-1]] + back[r]))
        for r, route in enumerate(timing.routes)
        if route and x.return_home
    ]
    services = []
    for t in np.flatnonzero(np.isfinite(timing.start)):
        start, team = float(timing.start[t]), np.flatnonzero(timing.team[t])
        members = tuple(Member(mission.entities[r]["id"], start - float(ways[t, r]), start) for r in team)
        done, cost = start + float(x.duration[t]), float(x.cost[team].sum())
        services.append(Service(jobs[t]["id"], start, done, float(x.value[t]), cost, members))
    return Plan(
        source=source,
        preset=None,
        makespan=timing.makespan,
        bound=None,
        found_by="search",
        services=tuple(sorted(services, key=lambda one: (one.starts, one.done))),
        unserved=tuple(reasons(mission.file, mission.entities, x, timing)),
        travel=float(ways.sum() + back.sum()),
        returns=tuple(sorted(returns, key=lambda one: one.leaves)),
    )
