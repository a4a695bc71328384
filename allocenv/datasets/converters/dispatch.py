"""Convert San Francisco's "Fire Department Calls for Service" to mission files, one for each day.

The calls are recorded: their times and places, the units that were sent, and how long those stayed. The fleet, its
speed and the values are ours. Times are in minutes after midnight, and positions in kilometres. No address, call number
or call type is kept, and places are rounded to 250 m.
"""

import csv
import json
import math
import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

from allocenv.datasets.converters.common import Originals

type Response = Mapping[str, str]  # a row of the export: one unit that was sent to a call

DAYS = tuple(f"2020-04-{day:02}" for day in range(2, 14))

KINDS = {"ENGINE": "engine", "TRUCK": "truck", "MEDIC": "ambulance", "PRIVATE": "ambulance"}  # no chiefs or squads
URGENT_PRIORITY = "3"
URGENT_WEIGHT = 3.0
DECAY = 0.99  # per minute
SPEED = 40 / 60  # km per minute
WORK_RANGE = (0.1, 180.0)  # minutes

# Every station has an engine. The export has no ambulance posts, so the 30 of the daytime fleet start at stations, in
# proportion to the ambulance calls nearest to each on 16 earlier days: 2016-12-31 to 2017-01-07, and 2018-01-13 to 20.
TRUCK_STATIONS = (*range(1, 20), 48)
AMBULANCE_STATIONS = (
    *(1, 1, 1, 1, 3, 3, 3, 3, 5, 6, 7, 7, 8, 11, 12),
    *(13, 15, 17, 18, 21, 23, 26, 29, 32, 36, 36, 37, 40, 42, 44),
)

ORIGIN_LONGITUDE = -122.44
ORIGIN_LATITUDE = 37.76
KM_PER_LONGITUDE = 111.32 * math.cos(math.radians(ORIGIN_LATITUDE))
KM_PER_LATITUDE = 111.0
GRID_KM = 0.25
DIGITS = 6  # so that every platform writes the same files


def san_francisco_days(originals: Originals) -> list[bytes]:
    """Return a mission file for each of `DAYS`, given an export of the calls and the stations as GeoJSON."""
    export, stations = originals.values()
    fleet = _fleet(_station_positions(stations))

    tasks_by_day: dict[str, list[dict[str, Any]]] = defaultdict(list)
    for responses in _calls(export):
        tasks = tasks_by_day[_entry_time(responses).date().isoformat()]
        tasks.append({"id": f"call {len(tasks)}", **_task(responses)})

    days = [
        {"name": day, "speed": SPEED, "decay": DECAY, "entities": fleet, "tasks": tasks_by_day[day]} for day in DAYS
    ]
    return [json.dumps(day).encode() for day in days]


def _station_positions(geojson: bytes) -> dict[int, tuple[float, float]]:
    """Return the position of each fire station by its number. Nothing else is taken from that file."""
    positions = {}
    for feature in json.loads(geojson)["features"]:
        if number := re.search(r"Fire Station #?(\d+)", feature["properties"]["common_name"]):
            positions[int(number[1])] = _kilometres(*feature["geometry"]["coordinates"])
    return positions


def _fleet(positions: Mapping[int, tuple[float, float]]) -> list[dict[str, Any]]:
    stations_by_kind = {"engine": sorted(positions), "truck": TRUCK_STATIONS, "ambulance": AMBULANCE_STATIONS}

    fleet = []
    for kind, stations in stations_by_kind.items():
        for index, station in enumerate(stations):
            x, y = positions[station]
            fleet.append({"id": f"{kind} {index}", "abilities": {kind: 1}, "x": round(x, 2), "y": round(y, 2)})
    return fleet


def _calls(export: bytes) -> list[list[Response]]:
    """Return the responses to each call, in the order in which the calls were entered."""
    responses_by_call: dict[str, list[Response]] = defaultdict(list)
    for response in csv.DictReader(export.decode().splitlines()):
        if response["Unit Type"] in KINDS and response["Available DtTm"]:
            responses_by_call[response["Call Number"]].append(response)

    calls = [responses_by_call[number] for number in sorted(responses_by_call)]
    return sorted(calls, key=_entry_time)


def _task(responses: Sequence[Response]) -> dict[str, Any]:
    """Return a call as a task that needs the units which were sent, for the mean time that they stayed."""
    entered = _entry_time(responses)
    work = math.fsum(_minutes_at_work(response, entered) for response in responses) / len(responses)

    # A value decays until the work ends. Raising it by as much leaves weight * DECAY ** (the response time).
    weight = URGENT_WEIGHT if responses[0]["Final Priority"] == URGENT_PRIORITY else 1.0
    value = weight / DECAY**work

    latitude, longitude = map(float, responses[0]["Location"].strip("()").split(","))
    x, y = (round(axis / GRID_KM) * GRID_KM for axis in _kilometres(longitude, latitude))

    return {
        "needs": dict(sorted(Counter(KINDS[response["Unit Type"]] for response in responses).items())),
        "value": round(value, DIGITS),
        "arrival": 60 * entered.hour + entered.minute,
        "work": round(work, DIGITS),
        "x": x,
        "y": y,
    }


def _minutes_at_work(response: Response, entered: datetime) -> float:
    """Return how long a unit was busy after its arrival or, if none was logged, after it was sent."""

    def minutes_until(time: str) -> float:
        return round((_parse_time(time) - entered).total_seconds() / 60 * 10) / 10

    start = response["On Scene DtTm"] or response["Dispatch DtTm"]
    shortest, longest = WORK_RANGE
    return min(max(minutes_until(response["Available DtTm"]) - minutes_until(start), shortest), longest)


def _entry_time(responses: Sequence[Response]) -> datetime:
    return min(_parse_time(response["Entry DtTm"]) for response in responses)


def _parse_time(text: str) -> datetime:
    """Return a time such as `04/02/2020 11:58:27 PM`. `strptime` would expect the locale's words for AM and PM."""
    month, day, year, hour, minute, second = map(int, re.findall(r"\d+", text))
    return datetime(year, month, day, hour % 12 + 12 * text.endswith("PM"), minute, second)


def _kilometres(longitude: float, latitude: float) -> tuple[float, float]:
    """Return a position east and north of the origin."""
    return (longitude - ORIGIN_LONGITUDE) * KM_PER_LONGITUDE, (latitude - ORIGIN_LATITUDE) * KM_PER_LATITUDE
