"""The travel times of a mission file: from its matrix, or from its coordinates and speed."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from allocenv.core import Array
from allocenv.problems.missions.readers.positions import MAX_LATITUDE, MAX_LONGITUDE, missing_position, validate_degrees
from allocenv.problems.missions.readers.records import MissionFile, MissionRecord
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.notes import Note, Weight

EARTH_RADIUS_KM = 6371.0088
ROAD_FACTOR = 1.3  # road / great-circle distance: 1.2 to 1.4 in most countries (Ballou et al., Transp. Res. A, 2002)
GEOGRAPHIC_RATIO = 5.0  # points this many times farther from (0, 0) than from each other may be geographic

# A speed above MAX_KM_PER_MINUTE is probably not per minute, and a time above MAX_HOURS is probably not in hours.
MAX_KM_PER_MINUTE = 5.0
MAX_HOURS = 48.0

BLOCK_ROWS = 64  # of the matrix are computed at once, so that the intermediate arrays stay small


def travel_matrix(
    file: MissionFile, settings: Mapping[str, Any], entities: Sequence[MissionRecord]
) -> tuple[Array, list[Note]]:
    """Return `Routing.travel_times`, and notes that tell the user what was assumed.

    Args:
        file: the mission.
        settings: the file's settings, with the command's overrides.
        entities: the file's entities in the order of the routing problem.

    Raises:
        InputError: the matrix, the places or the speed are invalid, or x and y may or may not be degrees.
    """
    if "travel_times" in settings:
        times = _from_matrix(file, np.asarray(settings["travel_times"]), entities)
        unused = " and ".join(name for name in ("speed", "road_factor") if name in settings)
        notes = [Note(f"{unused}: not used, since travel_times are given", Weight.SETTING)] if unused else []
    else:
        times, notes = _from_coordinates(file, settings, [*file.tasks, *entities])

    if breaks := [index for index, task in enumerate(file.tasks) if task.is_break]:
        times[breaks] = times[:, breaks] = 0.0
        names = one_line(", ".join(file.tasks[index]["id"] for index in breaks), 60)
        notes.append(Note(f"no position given for {names}: taken as a break, wherever its entity is", Weight.SETTING))
    return times, notes


def _from_matrix(file: MissionFile, matrix: Array, entities: Sequence[MissionRecord]) -> Array:
    places = _matrix_rows(file, len(matrix))
    n_entities = len(file.entities)
    place_of_entity = {entity["id"]: places[index] for index, entity in enumerate(file.entities)}

    order = [*places[n_entities:], *(place_of_entity[entity["id"]] for entity in entities)]
    return matrix[np.ix_(order, order)]


def _matrix_rows(file: MissionFile, n_rows: int) -> list[int]:
    """Return the matrix's row for each of `file.records`."""
    records = file.records
    if any(record["place"] is not None for record in records):
        for record in records:
            if not record.is_break and record["place"] >= n_rows:
                raise record.error("place", record["place"], f"a row of travel_times, 0 to {n_rows - 1}")
        return [0 if record.is_break else record["place"] for record in records]

    if n_rows != len(records):
        expected = (
            f"{len(records)} x {len(records)}: {len(file.entities)} entities, then {len(file.tasks)} tasks, in the "
            "order of the file; or `place`, a row of the matrix, for each of them"
        )
        raise InputError(file.source, "travel_times", f"{n_rows} x {n_rows} numbers", expected)
    return list(range(n_rows))


def _from_coordinates(
    file: MissionFile, settings: Mapping[str, Any], records: Sequence[MissionRecord]
) -> tuple[Array, list[Note]]:
    for record in records:
        if record["place"] is not None:
            raise record.error("place", record["place"], "this field only together with travel_times")
    speed = settings.get("speed", 1.0)
    if not speed > 0:
        raise InputError(file.source, "speed", speed, "a number above 0")

    _validate_groups_have_positions(file, settings)

    notes = []
    xy = np.array([record.position for record in records])
    is_geographic = settings.get("coordinates") == "lonlat"
    if "coordinates" not in settings and _looks_geographic(xy[[record.has_position for record in records]]):
        raise InputError.saying(
            file.source,
            "x and y may be degrees, or points on a plane. For degrees, call them lon and lat. For a plane, pass "
            "--coordinates plane, or set the parameter `coordinates`",
        )

    if is_geographic:
        validate_degrees(records)
        notes += _speed_notes(file, settings)
    distances = _great_circle_distances if is_geographic else _straight_distances
    road_factor = settings.get("road_factor", ROAD_FACTOR if is_geographic else 1.0)

    times = np.empty((len(xy), len(xy)))
    for start in range(0, len(xy), BLOCK_ROWS):
        times[start : start + BLOCK_ROWS] = distances(xy[start : start + BLOCK_ROWS], xy) * road_factor / speed

    if any(task.has_position for task in file.tasks) and not file.entities[0].has_position:
        times[len(file.tasks) :] = times[:, len(file.tasks) :] = 0.0
        notes.append(Note("no positions given for the entities: each starts at its first task", Weight.SETTING))
    return times, notes


def _validate_groups_have_positions(file: MissionFile, settings: Mapping[str, Any]) -> None:
    """Raise InputError if only the entities have positions, or if they must return without having any."""
    entity = file.entities[0]
    for task in file.tasks:
        if entity.has_position and not (task.has_position or task.is_break):
            raise missing_position(task, f"since {entity['id']} has a position")
        if task.has_position and not entity.has_position and settings.get("return_home"):
            raise missing_position(entity, "since it has to return there")


def _speed_notes(file: MissionFile, settings: Mapping[str, Any]) -> list[Note]:
    """Return a note if a geographic mission has no speed, or its speed looks hourly while times look like minutes."""
    if "speed" not in settings:
        return [Note("speed: none given; assuming 1 km per unit of time", Weight.SETTING)]

    longest_time = max(settings.get("horizon", 0.0), *(task["work"] for task in file.tasks))
    if settings["speed"] > MAX_KM_PER_MINUTE and longest_time > MAX_HOURS:
        text = f"speed: {settings['speed']:g} km per unit of time; if times are in minutes, 50 km/h is 0.83"
        return [Note(text, Weight.SETTING)]
    return []


def _looks_geographic(xy: Array) -> bool:
    """Return whether the points are valid degrees, mostly fractional, close together and far from (0, 0)."""
    if len(xy) == 0:
        return False

    in_range = (np.abs(xy) <= (MAX_LONGITUDE, MAX_LATITUDE)).all()
    mostly_fractional = (xy != np.rint(xy)).any(axis=1).mean() > 0.5

    extent = np.ptp(xy, axis=0).max()
    centre = (xy.max(axis=0) + xy.min(axis=0)) / 2
    return bool(in_range and mostly_fractional and extent > 0 and np.hypot(*centre) > GEOGRAPHIC_RATIO * extent)


def _straight_distances(origins: Array, targets: Array) -> Array:
    """Return the distances [m, n] from points [m, 2] to points [n, 2]."""
    distances: Array = np.sqrt((origins[:, :1] - targets[:, 0]) ** 2 + (origins[:, 1:] - targets[:, 1]) ** 2)
    return distances


def _great_circle_distances(origins: Array, targets: Array) -> Array:
    """Return the distances [m, n] in km from points [m, 2] to points [n, 2] in degrees, by the haversine formula."""
    origin_lon, origin_lat = np.radians(origins).T[:, :, None]
    lon, lat = np.radians(targets).T
    lat_term = np.sin((origin_lat - lat) / 2) ** 2
    lon_term = np.cos(origin_lat) * np.cos(lat) * np.sin((origin_lon - lon) / 2) ** 2

    distances: Array = 2 * EARTH_RADIUS_KM * np.arcsin(np.sqrt(np.clip(lat_term + lon_term, 0, 1)))
    return distances
