"""Missions whose times are Unix timestamps. They are planned from an origin near their first time.

The planner's tolerances are relative, and its objective measures from zero, so it must not see the years since 1970.
"""

from collections.abc import Iterator
from dataclasses import replace

from allocenv.core import Array
from allocenv.problems.missions.readers.records import MissionFile
from allocenv.problems.missions.readers.values import MAX_NUMBER
from allocenv.utils.errors import InputError

WINDOW_FIELDS = ("available", "time_window")
END_FIELDS = ("latest_start", "deadline")
MAX_TIME_RATIO = 100  # timestamps in seconds and in milliseconds differ by more


def time_origin(file: MissionFile, horizon: float | None, travel_times: Array) -> float:
    """Return the time from which a mission is planned: 0, unless it has timestamps. A time of 0 means "at any time".

    Raises:
        InputError: timestamps are mixed with other times, or none of them says when work can start.
    """
    times = [time for time in _times(file, horizon) if time > 0]
    if max(times, default=0.0) <= MAX_NUMBER:
        return 0.0

    if file.uses_clock_times or min(times) <= max(MAX_NUMBER, max(times) / MAX_TIME_RATIO):
        found = "clock times" if file.uses_clock_times else f"{min(times):.0f}"
        raise InputError(file.source, "times", found, f"Unix timestamps in one unit, like {max(times):.0f}")

    shift_starts = [(entity["available"] or (0.0,))[0] for entity in file.entities]
    task_starts = [max(task["arrival"], (task["time_window"] or (0.0,))[0]) for task in file.tasks]
    starts = [start for start in (*shift_starts, *task_starts) if start > 0]
    if not starts:
        expected = "a start as well as the ends: give the entities `available`, or the tasks a `time_window`"
        raise InputError(file.source, "times", f"{min(times):.0f}", expected)

    # An entity without a shift can leave early enough to be anywhere when the first task opens.
    head_start = 0.0 if all(shift_starts) else float(travel_times.max(initial=0.0, where=travel_times < float("inf")))
    return max(float(min(starts)) - head_start, 0.0)


def counted_from(file: MissionFile, origin: float) -> MissionFile:
    """Return the mission with the times of its entities and tasks counted from the origin. Earlier ones become 0."""
    if origin == 0:
        return file

    records = []
    for record in file.records:
        values = dict(record.values)
        for name in ("arrival", *END_FIELDS):
            if values.get(name) is not None:
                values[name] = max(values[name] - origin, 0.0)
        for name in WINDOW_FIELDS:
            if values.get(name) is not None:
                values[name] = tuple(max(time - origin, 0.0) for time in values[name])
        records.append(replace(record, values=values))

    n_entities = len(file.entities)
    return replace(file, entities=records[:n_entities], tasks=records[n_entities:])


def _times(file: MissionFile, horizon: float | None) -> Iterator[float]:
    yield horizon or 0.0
    for record in file.records:
        for name in ("arrival", *END_FIELDS):
            yield record.values.get(name) or 0.0
        for name in WINDOW_FIELDS:
            yield from record.values.get(name) or ()
