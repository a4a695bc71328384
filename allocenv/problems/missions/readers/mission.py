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

from allocenv.problems.missions.readers.abilities import add_anyone_ability, align_abilities, validate_levels
from allocenv.problems.missions.readers.fields import (
    ENTITY_FIELDS,
    LONLAT_ALIASES,
    MISSION_FIELDS,
    TASK_FIELDS,
    FieldSpec,
)
from allocenv.problems.missions.readers.positions import settle_positions, validate_degrees
from allocenv.problems.missions.readers.records import MissionFile, MissionRecord
from allocenv.problems.missions.readers.tables import (
    ENTITY_TABLE,
    TASK_TABLE,
    output_separator,
    read_mission_table,
    to_objects,
)
from allocenv.problems.missions.readers.unknown_fields import find_field, is_custom_field, validate_carried
from allocenv.problems.missions.readers.values import is_clock_time, parse_duration, parse_time, parse_window
from allocenv.utils.errors import InputError
from allocenv.utils.files.io import read_text
from allocenv.utils.limits import MISSION_PLACES, Limit, validate_size


def read_mission_file(
    path: str | os.PathLike[str],
    tasks: str | os.PathLike[str] | None = None,
    carry: Sequence[str] = (),
    limit: Limit = MISSION_PLACES,
) -> MissionFile:
    """Read and validate a mission.

    Args:
        path: a JSON mission, or a table of entities.
        tasks: the table of tasks, if `path` is a table.
        carry: the names of extra fields to accept and ignore when planning; those on tasks are copied to plan.csv.
            A JSON mission can list more in its own `carry` setting.
        limit: on the number of tasks and entities.

    Raises:
        InputError: a field is invalid. The message names the file, the record, the field and the expected value.
    """
    source = os.fspath(path)
    if tasks is None:
        return parse_mission(source, read_json(source), carry, limit)

    task_source = os.fspath(tasks)
    entity_table = read_mission_table(source, ENTITY_TABLE, carry)
    task_table = read_mission_table(task_source, TASK_TABLE, carry)
    validate_size(task_source, len(entity_table) + len(task_table), limit)

    parser = _MissionParser(name=Path(task_source).stem)
    parser.settings["carry"] = carry
    entity_records = parser.parse_records(source, to_objects(entity_table, ENTITY_TABLE), ENTITY_FIELDS)
    task_records = parser.parse_records(task_source, to_objects(task_table, TASK_TABLE), TASK_FIELDS)

    file = parser.finish(source, entity_records, task_records)
    file.separator = output_separator(task_table)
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
    except InputError:
        raise
    except ValueError as error:  # a number with thousands of digits
        raise InputError(source, "content", str(error), "JSON") from None
    except RecursionError:
        raise InputError(source, "content", "deeply nested", "JSON") from None


def parse_mission(
    source: str, content: object, carry: Sequence[str] = (), limit: Limit = MISSION_PLACES
) -> MissionFile:
    """Validate the content of a JSON mission, like `read_mission_file`."""
    if not isinstance(content, dict):
        raise InputError(source, "content", type(content).__name__, "an object with entities and tasks")

    lists = [content.get(key) for key in ("entities", "tasks")]
    validate_size(source, sum(len(items) for items in lists if isinstance(items, list)), limit)

    parser = _MissionParser(name=Path(source).stem)
    parser.parse_settings(source, content)
    parser.settings["carry"] = [*parser.settings.get("carry", ()), *carry]

    entities = parser.parse_records(source, _listed_objects(source, content, "entities"), ENTITY_FIELDS)
    tasks = parser.parse_records(source, _listed_objects(source, content, "tasks"), TASK_FIELDS)
    return parser.finish(source, entities, tasks)


def _listed_objects(source: str, content: Mapping[str, object], key: str) -> dict[str, object]:
    """Return the items of the list `content[key]`, keyed by their location, such as `tasks[3]`."""
    items = content.get(key)
    if not isinstance(items, list) or not items:
        raise InputError(source, key, items, "a list of 1 or more")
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

    def parse_records(
        self, source: str, objects: Mapping[str, object], fields: Mapping[str, FieldSpec]
    ) -> list[MissionRecord]:
        """Return the entities or the tasks. If none of them has an id, they are numbered from 0."""
        carried_names = set(self.settings["carry"]) - fields.keys()
        records_by_id: dict[str, MissionRecord] = {}

        for index, (where, content) in enumerate(objects.items()):
            record = self._parse_record(source, where, content, fields, carried_names)
            carried_names.update(record.carried_fields)  # a field carried once is carried in later records too
            if "id" not in record.given_fields:
                record.values["id"] = str(index)

            _validate_all_or_no_ids(record, first=next(iter(records_by_id.values()), record))
            _validate_unique_id(record, records_by_id)
            records_by_id[record["id"]] = record

        return list(records_by_id.values())

    def finish(self, source: str, entities: list[MissionRecord], tasks: list[MissionRecord]) -> MissionFile:
        """Validate the records against each other, and return the mission."""
        records = [*entities, *tasks]
        settle_positions(entities, tasks, has_matrix="travel_times" in self.settings)
        if self.settings.get("coordinates") == "lonlat":
            validate_degrees(records)
        _validate_all_or_no_work(tasks)

        ability_names = align_abilities(entities, tasks)
        validate_carried(records, self.settings["carry"])
        validate_levels(tasks, ability_names)
        ability_names = add_anyone_ability(entities, tasks, ability_names)

        return MissionFile(source, self.settings, entities, tasks, ability_names, uses_clock_times=self.has_clock_times)

    def _parse_record(
        self, source: str, where: str, content: object, fields: Mapping[str, FieldSpec], carried_names: set[str]
    ) -> MissionRecord:
        """Return one entity or task. Custom fields, and those in `carried_names`, are kept as text."""
        if not isinstance(content, dict):
            raise InputError(source, where, content, "an object")

        record = MissionRecord(source, where, {name: field.default for name, field in fields.items()})
        for key, value in content.items():
            name = self._resolve_lonlat(record, key, content)
            is_carried = name in carried_names or (name not in fields and is_custom_field(name, fields, content))
            if is_carried:
                record.carried_fields[name] = "" if value in (None, [], {}) else str(value)
            else:
                self._set_field(record, name, value, find_field(source, where, name, fields))
        return record

    def _resolve_lonlat(self, record: MissionRecord, key: str, content: Mapping[str, object]) -> str:
        """Return the field name for a key. `lon` and `lat` become `x` and `y`, and imply geographic coordinates."""
        if key not in LONLAT_ALIASES:
            return key

        name = LONLAT_ALIASES[key]
        if name in content:
            raise record.error(key, content[key], f"{key} or {name}, not both")
        self.settings.setdefault("coordinates", "lonlat")
        return name

    def _set_field(self, record: MissionRecord, name: str, value: object, field: FieldSpec) -> None:
        # Null means "not given" only for a field without a default. For the others, the parser rejects it.
        if value is None and field.default is None:
            return

        record.values[name] = self._parse_value(record.source, f"{record.where}, {name}", value, field)
        record.given_fields.add(name)

    def _parse_value(self, source: str, where: str, value: object, field: FieldSpec) -> object:
        assert field.parse is not None
        if field.parse in (parse_duration, parse_time, parse_window) and is_clock_time(value):
            self.has_clock_times = True
        return field.parse(source, where, value)


def _validate_all_or_no_ids(record: MissionRecord, first: MissionRecord) -> None:
    """Raise InputError if only one of this record and the first record has an id."""
    has_id = "id" in record.given_fields
    first_has_id = "id" in first.given_fields
    if has_id != first_has_id:
        record_without_id = first if has_id else record
        raise record_without_id.error("id", None, "a name, like the other records")


def _validate_unique_id(record: MissionRecord, earlier_records: Mapping[str, MissionRecord]) -> None:
    duplicate = earlier_records.get(record["id"])
    if duplicate is not None:
        raise record.error("id", record["id"], f"a unique id; {duplicate.where} has it too")


def _validate_all_or_no_work(tasks: Sequence[MissionRecord]) -> None:
    """Raise InputError if only some tasks say how long they take. The default would be in no unit of theirs."""
    has_work = ["work" in task.given_fields for task in tasks]
    if any(has_work) and not all(has_work):
        example = tasks[has_work.index(True)]
        expected = f"a duration, since {example['id']} has one. Write 0 if it takes no time"
        raise tasks[has_work.index(False)].error("work", None, expected)
