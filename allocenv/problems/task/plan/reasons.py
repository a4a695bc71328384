"""Reasons for which tasks of a mission are not served, and what would help."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.task.plan.document import Unserved, time_text
from allocenv.problems.task.readers import MissionFile, Row
from allocenv.problems.task.solvers.routing.schedule import (
    Routing,
    Timing,
    choose,
    fleet_of,
    layout_of,
    sorted_by_precedence,
)
from allocenv.utils.errors import one_line

EPS = 1e-9
MOST_HELPED = 200  # tasks for which a plan tells what would help


def reasons(file: MissionFile, people: Sequence[Row], x: Routing, timing: Timing) -> Iterator[Unserved]:
    """Yield the unserved tasks with reasons; `people` are in the order of the problem `x`.

    A cause that would hold even if all entities were free comes first; otherwise the reason is lack of time.
    """
    layout, fleet, gaps = layout_of(x), fleet_of(x), _gaps(x, timing)
    at_ease = layout_of(replace(x, latest=np.inf, shift=np.stack([x.shift[:, 0], np.full(x.n_robots, np.inf)], axis=1)))
    earliest = np.full(x.n_tasks, np.inf)  # end of each task if all entities were free for it
    told: dict[int, str] = {}
    for t in sorted_by_precedence(range(x.n_tasks), x.after):
        fleet.end[:] = earliest
        start = choose(layout, fleet, t)
        earliest[t] = start + x.duration[t]
        if np.isfinite(timing.start[t]):
            continue
        before = [first for first in x.before[t].tolist() if first >= 0]
        firsts = [file.tasks[first]["id"] for first in before if not np.isfinite(timing.start[first])]
        if lacking := _lacking(file, people, t):
            told[t] = lacking
        elif firsts:
            told[t] = f"it comes after {firsts[0]}, which is not served"
        elif np.isfinite(start):
            floor = max((timing.start[first] + x.duration[first] for first in before), default=0.0)
            lack = "no time or way" if np.isinf(layout.travel[:, t]).any() else "no time"
            told[t] = f"{lack} is left for it: other tasks are worth more or leave room for more"
            told[t] += _help(file, people, x, gaps, t, float(floor)) if len(told) <= MOST_HELPED else ""
        else:
            end = choose(at_ease, fleet, t) + x.duration[t]
            if np.isinf(end):
                told[t] = _unreachable(x, t)
                continue
            told[t] = f"it can end at {time_text(end, file.clock)} at the earliest"
            if end > x.latest[t] + EPS:
                told[t] += f", and has to end by {time_text(x.latest[t], file.clock)}"
            else:
                told[t] += _too_short(file, people, x, t)
    yield from (Unserved(file.tasks[t]["id"], told[t]) for t in sorted(told))


def _unreachable(x: Routing, t: int) -> str:
    """Return why no team can get to the task, however long the day."""
    present = np.isfinite(x.shift[:, 0])
    if (x.ability[present].sum(axis=0) < x.need[t]).any():
        return "it needs somebody who is absent"
    way = "there and back" if x.return_home else "there"
    return f"travel_times has no direct way {way} for those it needs, and none was found by way of other tasks"


def _too_short(file: MissionFile, people: Sequence[Row], x: Routing, t: int) -> str:
    """Return whose day is too short for the task, among those who could do it the one that lacks least."""
    able = (x.ability.sum(axis=0) - x.ability < x.need[t]).any(axis=1)  # nothing goes without them
    able = able if able.any() else (x.ability[:, x.need[t] > 0] > 0).any(axis=1)
    done = np.maximum(x.shift[:, 0] + x.times()[x.n_tasks :, t], x.earliest[t]) + x.duration[t]
    home = done + x.home()[:, t]
    late = able & (home > x.shift[:, 1] + EPS)
    over = np.subtract(home, x.shift[:, 1], out=np.full(x.n_robots, np.inf), where=late)
    r = int(np.argmin(over))
    if np.isinf(over[r]):
        return ", and those it needs are not available together for so long"
    name, ends = one_line(people[r]["id"], 40), time_text(x.shift[r, 1], file.clock)
    back = f" would be home at {time_text(home[r], file.clock)}, but" if home[r] > done[r] else ""
    return f"; {name}{back} is available until {ends} only"


class _Gaps(NamedTuple):
    """G gaps in the days of the entities, while all visits stay as they are."""

    robot: LongArray  # [G]
    free: Array  # [G]  end of the visit before
    place: LongArray  # [G]  where that was
    until: Array  # [G]  start of the next visit, or end of the shift
    following: LongArray  # [G]  where that is


def _gaps(x: Routing, timing: Timing) -> _Gaps:
    rows: list[tuple[int, float, int, float, int]] = []
    for r, route in enumerate(timing.routes):
        depot, ends = x.n_tasks + r, timing.start + x.duration
        free = [x.shift[r, 0], *np.maximum(ends[route], x.shift[r, 0])]
        rows += zip(
            [r] * len(free), free, [depot, *route], [*timing.start[route], x.shift[r, 1]], [*route, depot], strict=True
        )
    return _Gaps(*map(np.array, zip(*rows, strict=True)))


def _help(file: MissionFile, people: Sequence[Row], x: Routing, gaps: _Gaps, t: int, floor: float) -> str:
    """Return what would make room for the task beside the visits of the plan: another time, people, a longer day."""
    times, told = x.times(), list[str]()
    low = np.maximum(gaps.free + times[gaps.place, t], floor)
    last = gaps.following >= x.n_tasks
    back = np.where(last & (not x.return_home), 0.0, times[t, gaps.following])
    reachable = np.isfinite(low + back)
    high = np.where(reachable, gaps.until, -np.inf) - back - x.duration[t] + EPS

    first = max(float(x.earliest[t]), floor, float(x.shift[:, 0].min()))
    begins = np.unique([first, *low[low <= high]])
    there = (low <= begins[:, None]) & (begins[:, None] <= high)  # [begins, G]
    lacks = np.maximum(x.need[t] - there @ x.ability[gaps.robot], 0).sum(axis=1)
    if not lacks.all():
        told.append(f"at {time_text(begins[np.argmin(lacks > 0)], file.clock)}")
    within = (begins >= first) & (begins <= max(first, x.latest[t] - x.duration[t]))
    best = int(np.argmin(np.where(within, lacks, np.inf)))
    missing = _missing(file, t, [people[r] for r in gaps.robot[there[best]]])
    told.append(f"at {time_text(begins[best], file.clock)} with {missing}")
    begin = np.maximum(low, first)
    alone = (
        last
        & reachable
        & (x.ability[gaps.robot] >= x.need[t]).all(axis=1)
        & (begin + x.duration[t] <= x.latest[t] + EPS)
    )
    if alone.any():
        ends = begin + x.duration[t] + back
        g = np.flatnonzero(alone)[np.argmin(ends[alone] - gaps.until[alone])]
        told.append(f"if {one_line(people[gaps.robot[g]]['id'], 40)} worked until {time_text(ends[g], file.clock)}")
    return f"; it would fit {', or '.join(told)}"


def _missing(file: MissionFile, t: int, there: Sequence[Row]) -> str:
    """Return which entities and abilities the task needs beyond those who are there."""
    row, names = file.tasks[t], {person["id"] for person in there}
    missing = [one_line(name, 40) for name in row["entity"] or () if name not in names]
    for name, need, level, *have in zip(
        file.abilities, row["needs"], row["levels"], *(person["abilities"] for person in there), strict=True
    ):
        if (more := need - sum(amount for amount in have if amount >= level)) > EPS:
            missing.append(f"{more:g} more {'ability ' if name.isdecimal() else ''}{name}")
    return " and ".join(missing)


def _lacking(file: MissionFile, people: Sequence[Row], t: int) -> str:
    """Return a message about a need that all entities together cannot cover; "" if there is none."""
    row = file.tasks[t]
    for k, name in enumerate(file.abilities):
        need, level = row["needs"][k], row["levels"][k]
        have = [person["abilities"][k] for person in people if person["abilities"][k] >= level]
        if need > sum(have) + 1e-9:
            what = f"ability {name}" if name.isdecimal() else name
            of = f" of level {level:g} or more" if level else ""
            if not any(have):
                return f"nobody has {what}{of}"
            return f"it needs {need:g} of {what}{of}, and all {len(people)} entities together have {sum(have):g}"
    return ""
