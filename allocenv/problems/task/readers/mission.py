"""Reads a mission file: a JSON document, or a table of entities and a table of tasks.

Every field is validated; `fields.py` lists them. Clock times become minutes since midnight. Unknown fields are rejected
or carried along, as `unknown_fields.py` explains.
"""

import json
import os
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from unicodedata import normalize

from allocenv.problems.task.readers.abilities import add_anyone_ability, align_abilities, validate_levels
from allocenv.problems.task.readers.fields import ALIASES, ENTITY_FIELDS, MISSION_FIELDS, TASK_FIELDS, Field
from allocenv.problems.task.readers.records import MissionFile, Record
from allocenv.problems.task.readers.tables import MAX_RECORDS, output_separator, read_table
from allocenv.problems.task.readers.unknown_fields import find_field, is_custom_field, validate_carried
from allocenv.problems.task.readers.values import is_clock_time, parse_time, parse_window
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text

MAX_LONGITUDE = 180
MAX_LATITUDE = 90


def read_mission_file(
    path: str | os.PathLike[str], tasks: str | os.PathLike[str] | None = None, carry: Sequence[str] = ()
) -> MissionFile:
    """Read and validate a mission.

    Args:
        path: a JSON mission, or a table of entities.
        tasks: the table of tasks, if `path` is a table.
        carry: unknown fields that are not constraints, in addition to those listed in the mission's own `carry`.

    Raises:
        InputError: a field is invalid. The message names the file, the record, the field and the expected value.
    """
    source = os.fspath(path)
    if tasks is None:
        return parse_mission(source, read_json(source), carry)

    task_source = os.fspath(tasks)
    entity_text = read_text(source)
    task_text = read_text(task_source)

    parser = _MissionParser(name=Path(task_source).stem)
    parser.settings["carry"] = carry
    entity_records = parser.parse_records(source, read_table(source, entity_text, ENTITY_FIELDS), ENTITY_FIELDS)
    task_records = parser.parse_records(task_source, read_table(task_source, task_text, TASK_FIELDS), TASK_FIELDS)

    file = parser.finish(source, entity_records, task_records)
    file.separator = output_separator(task_text)
    return file


def read_json(source: str) -> Any:
    """Read a JSON document. Raises InputError if it is malformed or has duplicate keys."""

    def reject_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        content = dict(pairs)
        if len(content) < len(pairs):
            counts = Counter(key for key, _ in pairs)
            duplicate = next(key for key, count in counts.items() if count > 1)
            raise InputError(source, duplicate, "the same field twice", "each field once")
        return content

    try:
        return json.loads(normalize("NFC", read_text(source)), object_pairs_hook=reject_duplicates)
    except json.JSONDecodeError as error:
        raise InputError(source, f"line {error.lineno}", error.msg, "JSON") from None
    except RecursionError:
        raise InputError(source, "content", "deeply nested", "JSON") from None


def parse_mission(source: str, content: object, carry: Sequence[str] = ()) -> MissionFile:
    """Validate the content of a JSON mission, like `read_mission_file`."""
    if not isinstance(content, dict):
        raise InputError(source, "content", type(content).__name__, "an object with entities and tasks")

    parser = _MissionParser(name=Path(source).stem)
    parser.parse_settings(source, content)
    parser.settings["carry"] = [*parser.settings.get("carry", ()), *carry]

    entities = parser.parse_records(source, _listed_objects(source, content, "entities"), ENTITY_FIELDS)
    tasks = parser.parse_records(source, _listed_objects(source, content, "tasks"), TASK_FIELDS)
    return parser.finish(source, entities, tasks)


def _listed_objects(source: str, content: Mapping[str, object], key: str) -> dict[str, object]:
    """Return the items of the list `content[key]`, keyed by their location, such as `tasks[3]`."""
    items = content.get(key)
    expected = f"a list of 1 to {MAX_RECORDS}"
    if not isinstance(items, list):
        raise InputError(source, key, items, expected)
    if not 1 <= len(items) <= MAX_RECORDS:
        raise InputError(source, key, len(items), expected)
    return {f"{key}[{index}]": item for index, item in enumerate(items)}


class _MissionParser:
    """Parses the parts of one mission, and collects its global settings."""

    def __init__(self, name: str) -> None:
        self.settings: dict[str, Any] = {"name": name}
        self.has_clock_times = False

    def parse_settings(self, source: str, content: Mapping[str, object]) -> None:
        for name, value in content.items():
            field = find_field(source, "field", name, MISSION_FIELDS)
            if value is not None and field.parse is not None:
                self.settings[name] = self._parse_value(source, name, value, field)

    def parse_records(self, source: str, objects: Mapping[str, object], fields: Mapping[str, Field]) -> list[Record]:
        """Return the entities or the tasks. If none of them has an id, they are numbered from 0."""
        carried_names = set(self.settings["carry"]) - fields.keys()
        records: dict[str, Record] = {}  # by id

        for where, content in objects.items():
            record = self._parse_record(source, where, content, fields, carried_names)
            record.values["id"] = record["id"] or str(len(records))

            first = next(iter(records.values()), record)
            if ("id" in record.given_fields) != ("id" in first.given_fields):
                unnamed = record if "id" in first.given_fields else first
                raise unnamed.error("id", None, "a name, like the other records")
            if record["id"] in records:
                raise record.error("id", record["id"], f"a unique id; {records[record['id']].where} has it too")
            records[record["id"]] = record

        return list(records.values())

    def finish(self, source: str, entities: list[Record], tasks: list[Record]) -> MissionFile:
        """Validate the records against each other, and return the mission."""
        records = [*entities, *tasks]
        _validate_same_axes(records)
        if self.settings.get("coordinates") == "lonlat":
            _validate_geographic(records, needs_positions="travel_times" not in self.settings)

        ability_names = align_abilities(entities, tasks)
        validate_carried(records, self.settings["carry"])
        validate_levels(tasks, ability_names)
        ability_names = add_anyone_ability(entities, tasks, ability_names)

        return MissionFile(source, self.settings, entities, tasks, ability_names, uses_clock_times=self.has_clock_times)

    def _parse_record(
        self, source: str, where: str, content: object, fields: Mapping[str, Field], carried_names: set[str]
    ) -> Record:
        """Return one entity or task, and add its custom fields to `carried_names`."""
        if not isinstance(content, dict):
            raise InputError(source, where, content, "an object")

        record = Record(source, where, {name: field.default for name, field in fields.items()})
        for key, value in content.items():
            name: str = ALIASES.get(key) or key
            if key in ALIASES:
                self.settings.setdefault("coordinates", "lonlat")
                if name in content:
                    raise record.error(key, value, f"{key} or {name}, not both")

            if name in carried_names or (name not in fields and is_custom_field(name, fields, content)):
                carried_names.add(name)
                record.carried_fields[name] = "" if value in (None, [], {}) else str(value)
                continue

            field = find_field(source, where, name, fields)
            if value is not None or field.default is not None:  # null is allowed only where the default is "none"
                record.values[name] = self._parse_value(source, f"{where}, {name}", value, field)
                record.given_fields.add(name)
        return record

    def _parse_value(self, source: str, where: str, value: object, field: Field) -> object:
        assert field.parse is not None
        if field.parse in (parse_time, parse_window) and is_clock_time(value):
            self.has_clock_times = True
        return field.parse(source, where, value)


def _validate_same_axes(records: Sequence[Record]) -> None:
    """Raise InputError for a record with only one coordinate, unless all positions lie on a line."""
    has_x = any("x" in record.given_fields for record in records)
    has_y = any("y" in record.given_fields for record in records)
    if not (has_x and has_y):
        return

    for record in records:
        if ("x" in record.given_fields) != ("y" in record.given_fields):
            raise record.error("x and y", record.position, "both of them")


def _validate_geographic(records: Sequence[Record], needs_positions: bool) -> None:
    for record in records:
        if needs_positions and not {"x", "y"} <= record.given_fields:
            raise record.error("lon and lat", None, "both, because (0, 0) is not a usable default")
        if abs(record["x"]) > MAX_LONGITUDE or abs(record["y"]) > MAX_LATITUDE:
            raise record.error("x and y", record.position, "a longitude from -180 to 180 and a latitude from -90 to 90")
