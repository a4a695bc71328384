"""The positions in a mission file. All tasks have one or none has, and so it is with the entities.

Breaks are the exception. A break is a task that is called so, with one `entity` and a `time_window`, but without
`needs` and without a position. It is taken wherever that entity is. Only the name tells it from an appointment.
"""

import re
from collections.abc import Sequence
from itertools import filterfalse

from allocenv.problems.missions.readers.records import MissionFile, MissionRecord
from allocenv.utils.errors import InputError

MAX_LONGITUDE = 180
MAX_LATITUDE = 90

BREAK_FIELDS = (
    "A break needs none if it has an id such as `break 1` or `lunch Ana`, one `entity`, a `time_window` and no `needs`"
)

# The letters of a break's id, apart from its entity's name. One more letter may number it.
_BREAK_NAME = re.compile("s?(morning|afternoon|coffee|tea)?(break|lunch|pause|rest|meal|dinner)+(time|for|of)?.?")


def settle_positions(entities: Sequence[MissionRecord], tasks: Sequence[MissionRecord], has_matrix: bool) -> None:
    """Mark the breaks. Raises InputError if only some entities, or only some of the other tasks, have a position."""
    _validate_same_axes([*entities, *tasks])

    def is_placed(record: MissionRecord) -> bool:
        return record["place"] is not None if has_matrix else record.has_position

    if any(map(is_placed, [*entities, *tasks])):
        for task in tasks:
            task.is_break = not is_placed(task) and _has_fields_of_break(task) and _is_called_break(task)

    jobs = [task for task in tasks if not task.is_break]
    for records in [[*entities, *jobs]] if has_matrix else [entities, jobs]:
        example = next(filter(is_placed, records), None)
        unplaced = next(filterfalse(is_placed, records), None)
        if example is not None and unplaced is not None:
            raise missing_position(unplaced, f"since {example['id']} has one", "place" if has_matrix else "position")


def missing_position(record: MissionRecord, reason: str, name: str = "position") -> InputError:
    """Return the error for a record without a position. The `reason` says why it needs one."""
    fields = "a row of travel_times" if name == "place" else "x and y, or lon and lat"
    hint = f". {BREAK_FIELDS}" if record.values.get("entity") else ""
    return record.error(name, None, f"{fields}, {reason}{hint}")


def validate_degrees(records: Sequence[MissionRecord]) -> None:
    """Raise InputError for a position that is no longitude and latitude."""
    for record in records:
        if abs(record["x"]) > MAX_LONGITUDE or abs(record["y"]) > MAX_LATITUDE:
            raise record.error("x and y", record.position, "a longitude from -180 to 180 and a latitude from -90 to 90")


def validate_no_breaks(file: MissionFile) -> None:
    """Raise InputError for a break, which the environment and its agents cannot plan."""
    for task in file.tasks:
        if task.is_break:
            expected = "a position. Only the search of `plan missions` takes a break wherever its entity is"
            raise task.error("position", None, expected)


def _has_fields_of_break(record: MissionRecord) -> bool:
    has_needs = not record.given_fields.isdisjoint(("needs", "levels"))
    return "time_window" in record.given_fields and not has_needs and len(record["entity"] or ()) == 1


def _is_called_break(record: MissionRecord) -> bool:
    letters, entity = (re.sub(r"[\W\d_]", "", name.casefold()) for name in (record["id"], record["entity"][0]))
    shortened = (letters, letters.removeprefix(entity), letters.removesuffix(entity))
    return any(map(_BREAK_NAME.fullmatch, shortened))


def _validate_same_axes(records: Sequence[MissionRecord]) -> None:
    """Raise InputError for a record with only one coordinate, unless all positions lie on a line."""
    has_x = any("x" in record.given_fields for record in records)
    has_y = any("y" in record.given_fields for record in records)
    if not (has_x and has_y):
        return

    for record in records:
        if ("x" in record.given_fields) != ("y" in record.given_fields):
            given = {axis: record[axis] for axis in ("x", "y") if axis in record.given_fields}
            raise record.error("x and y", given, "both of them")
