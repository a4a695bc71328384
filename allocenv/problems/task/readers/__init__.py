"""Reader for mission files: JSON, or a table of entities and one of tasks. Every field is validated.

In tables, lists are separated by semicolons (`0;240`), and abilities are columns `ability_NAME` and `need_NAME`. Clock
times become minutes since midnight. Unknown fields are refused or carried along; see `unknown_fields.py`.
"""

import itertools
import json
import math
import os
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple
from unicodedata import normalize

import numpy as np

from allocenv.core import Array
from allocenv.problems.task.mission import MAX_AMOUNT
from allocenv.problems.task.readers.unknown_fields import expected_instead, is_descriptive
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text
from allocenv.utils.spelling import closest_name
from allocenv.utils.tables import read_records, separator_of, with_decimal_point


class Field(NamedTuple):
    """Field of a mission file."""

    kind: str  # a key of `READERS`
    what: str
    default: Any = None


MISSION_FIELDS = {
    "name": Field("text", "of the mission"),
    "entities": Field("list", "who serves: people, crews, robots"),
    "tasks": Field("list", "what is to be done"),
    "horizon": Field("time", "the day ends: no task ends later; default: no end"),
    "speed": Field("amount", "length travelled in a unit of time; default 1"),
    "coordinates": Field("coordinates", "`plane`, or `lonlat`: x is a longitude, y a latitude, distances are in km"),
    "road_factor": Field("amount", "how much longer roads are than straight lines; default 1, of lonlat 1.3"),
    "travel_times": Field("matrix", "rows: from, columns: to; the entities' starts, then the tasks; null: no way"),
    "return_home": Field("switch", "each entity must be back at its start by the end of its day; default false"),
    "objective": Field("objective", "among plans that serve the most: `finish` early (default), or least `travel`"),
    "carry": Field("names", "fields of entities and tasks that are no constraints, and are only copied to plan.csv"),
    "slots": Field("count", "benchmark rules only: how many tasks are open at once"),
}  # fmt: skip
ENTITY_FIELDS = {
    "id": Field("text", "its name"),
    "abilities": Field(
        "amounts", 'how much it has of each: {"electric": 1}, a list, or their names; default: one of everything'
    ),
    "x": Field("number", "where it starts; or `lon`", 0.0),
    "y": Field("number", "or `lat`", 0.0),
    "available": Field("pair", "its shift: [from, to]"),
    "cost": Field("amount", "for each task it takes part in, in the unit of `value`; default 0", 0.0),
    "place": Field("count", "its row of `travel_times`, from 0, where places are shared"),
    "rate": Field("amount", "benchmark rules only: cost for a unit of distance", 0.0),
}
TASK_FIELDS = {
    "id": Field("text", "its name"),
    "needs": Field("amounts", "how much the team must have of each ability, added up, or names; default: one entity"),
    "levels": Field("amounts", "only entities with at least so much of an ability count towards its need"),
    "value": Field("amount", "how urgent or valuable it is, the higher the more; default 1", 1.0),
    "work": Field("time", "how long the team works there; default 1", 1.0),
    "x": Field("number", "where it is; or `lon`", 0.0),
    "y": Field("number", "or `lat`", 0.0),
    "time_window": Field("pair", "[from, to]: all of the work lies within"),
    "arrival": Field("time", "the earliest start", 0.0),
    "latest_start": Field("time", "such as the end of an appointment's window"),
    "deadline": Field("time", "the latest end"),
    "entity": Field("names", "who must take part: an id or a list"),
    "after": Field("names", "tasks that must have ended before: an id or a list"),
    "place": Field("count", "its row of `travel_times`"),
    "rate": Field("amount", "benchmark rules only", 0.0),
    "owner": Field("text", "benchmark rules only: an entity that cannot serve while the task is open"),
}
GAME_FIELDS = {
    "name", "entities", "tasks", "slots", "id", "abilities", "needs", "x", "y", "cost", "rate", "value", "work",
    "arrival", "owner", "carry",
}  # fmt: skip
ALSO = {"lon": "x", "lat": "y"}  # aliases of coordinates that also state their kind
# Names of these fields in other tools.
MEANT = {
    **dict.fromkeys(("agents", "robots", "vehicles", "crews", "people", "workers", "technicians"), "entities"),
    **dict.fromkeys(("jobs", "orders", "visits"), "tasks"),
    **dict.fromkeys(("duration", "service", "service_time"), "work"),
    **dict.fromkeys(("priority", "urgency", "profit", "worth"), "value"),
    **dict.fromkeys(("release", "earliest_start", "ready_time"), "arrival"),
    **dict.fromkeys(("due", "due_date", "latest_end"), "deadline"),
    **dict.fromkeys(("depends_on", "predecessors"), "after"),
    **dict.fromkeys(("matrix", "durations"), "travel_times"),
    **dict.fromkeys(("location", "position"), "x"), "name": "id",
    "skills": "abilities", "requires": "needs", "shift": "available", "window": "time_window", "level": "levels",
    "longitude": "lon", "latitude": "lat", "lng": "lon", "velocity": "speed", "day": "horizon",
}  # fmt: skip
OFTEN_BOTH = {"id", "x", "lon"}  # beside these, the name or location of a customer is another field


MAX_ROWS = 100_000
_AMOUNT_COLUMN = re.compile(r"(?:needs?|abilit(?:y|ies)|skills?|(levels?))[_ -]+(.+)", re.IGNORECASE)
_CLOCK = re.compile(r"(\d{1,2}):([0-5]\d)(?::([0-5]\d))?(?: ?([AaPp])[Mm])?")
PARTS = 1000  # per unit of an ability, if the file has fractions


@dataclass
class Row:
    """Fields of one entity or task, with defaults for those not given."""

    source: str
    where: str
    values: dict[str, Any]
    given: set[str] = field(default_factory=set)
    carried: dict[str, str] = field(default_factory=dict)  # unknown fields

    def __getitem__(self, name: str) -> Any:
        return self.values[name]

    def error(self, name: str, found: object, expected: str) -> InputError:
        """Return the error for a field."""
        return InputError(self.source, f"{self.where}, {name}", found, expected)


@dataclass
class MissionFile:
    """Mission as written in the file, with every field validated on its own."""

    source: str
    settings: dict[str, Any]
    entities: list[Row]
    tasks: list[Row]
    abilities: tuple[str, ...]  # names, in order of first appearance among the entities
    clock: bool = False  # it has clock times, so times are minutes since midnight
    separator: str = ","  # of its tables

    def amounts(self, rows: list[Row], key: str) -> Array:
        """Return abilities, needs or levels as whole numbers [n, K], in thousandths if the file has fractions."""
        lists = (row[name] for row in (*self.entities, *self.tasks) for name in ("abilities", "needs", "levels")
                 if name in row.values)  # fmt: skip
        unit = 1 if all(float(v).is_integer() for amounts in lists for v in amounts) else PARTS
        found: Array = np.rint(np.array([row[key] for row in rows]) * unit)
        return found

    def refuse_beyond(self, known: set[str], why: str) -> None:
        """Raise InputError for the first given field that is not in `known`."""
        for name in self.settings.keys() - known:
            raise InputError(self.source, name, self.settings[name], why)
        for row in (*self.entities, *self.tasks):
            for name in sorted(row.given - known):
                raise row.error(name, row[name], why)


def read_mission_file(
    path: str | os.PathLike[str], tasks: str | os.PathLike[str] | None = None, carry: Sequence[str] = ()
) -> MissionFile:
    """Read a JSON mission, or tables of entities (`path`) and of `tasks`.

    `carry` names unknown fields that are no constraints, in addition to those that the mission names.

    Raises:
        InputError: a field is invalid; the message names the file, the record, the field and the expected value.
    """
    source = os.fspath(path)
    if tasks is None:
        return mission_of(source, read_document(source), carry)
    settings: dict[str, Any] = {"name": Path(tasks).stem, "carry": carry}
    texts = [read_text(source), read_text(tasks)]
    people = _rows(source, _table(source, texts[0], "abilities", ENTITY_FIELDS), ENTITY_FIELDS, settings)
    jobs = _rows(os.fspath(tasks), _table(os.fspath(tasks), texts[1], "needs", TASK_FIELDS), TASK_FIELDS, settings)
    file = _checked(source, settings, people, jobs)
    file.separator = separator_of(texts[1])
    if file.separator == "\t":  # spreadsheets split a CSV by their country's mark
        file.separator = ";" if re.search(r"\d,\d", texts[1]) else ","
    return file


def read_document(source: str) -> Any:
    """Read a JSON document. Raises InputError."""
    try:
        return json.loads(normalize("NFC", read_text(source)), object_pairs_hook=_without_repeats)
    except json.JSONDecodeError as error:
        raise InputError(source, f"line {error.lineno}", error.msg, "JSON") from None
    except RecursionError:
        raise InputError(source, "content", "deeply nested", "JSON") from None
    except _Repeated as error:
        raise InputError(source, error.args[0], "the same field twice", "each field once") from None


def mission_of(source: str, content: Any, carry: Sequence[str] = ()) -> MissionFile:
    """Return the validated JSON mission. Raises InputError."""
    if not isinstance(content, dict):
        raise InputError(source, "content", type(content).__name__, "an object with entities and tasks")
    settings: dict[str, Any] = {"name": Path(source).stem}
    for name, value in content.items():
        spec = _known(source, "", name, MISSION_FIELDS)
        if value is not None and spec.kind != "list":
            settings[name] = _read(source, name, value, spec)
            _note_clock(settings, spec, value)
    settings["carry"] = [*settings.get("carry", ()), *carry]
    rows = []
    for key, fields in (("entities", ENTITY_FIELDS), ("tasks", TASK_FIELDS)):
        records = content.get(key)
        if not isinstance(records, list) or not 1 <= len(records) <= MAX_ROWS:
            found = len(records) if isinstance(records, list) else records
            raise InputError(source, key, found, f"a list of 1 to {MAX_ROWS}")
        rows.append(_rows(source, [(f"{key}[{i}]", record) for i, record in enumerate(records)], fields, settings))
    return _checked(source, settings, *rows)


def hint(name: str, known: Iterable[str]) -> str:
    """Return "; did you mean 'x'" with the nearest known name, to end a message; "" if none is near."""
    near = closest_name(name, known, 0.6)
    return f"; did you mean {near!r}" if near else ""


class _Repeated(ValueError):
    """Duplicate key in a JSON object."""


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    out = dict(pairs)
    if len(out) < len(pairs):
        names = [name for name, _ in pairs]
        raise _Repeated(next(name for name in names if names.count(name) > 1))
    return out


def _known(source: str, where: str, name: str, fields: dict[str, Field]) -> Field:
    """Return the field with this name. Raises InputError that suggests the nearest name."""
    if name not in fields:
        meant = _meant(name, fields)
        near = f"; did you mean {meant!r} ({fields[ALSO.get(meant, meant)].what})" if meant else hint(name, fields)
        raise InputError(source, where or "field", name, f"one of {', '.join(fields)}{near}")
    return fields[name]


def _meant(name: str, fields: dict[str, Field]) -> str:
    """Return the known field that a name resembles or that has this name in other tools; "" if there is none."""
    near = closest_name(re.sub(r"[\s-]+", "_", name), (*fields, *ALSO, *MEANT), 0.8)
    near = near if near in fields else MEANT.get(near, near)
    return near if ALSO.get(near, near) in fields else ""


def _is_extra(name: str, fields: dict[str, Field], record: Iterable[str]) -> bool:
    """Return whether an unknown field is none of ours: neither misspelt, nor misplaced, nor by another tool's name."""
    meant = _meant(name, fields)
    ours = meant or name.lower() in {*MISSION_FIELDS, *ENTITY_FIELDS, *TASK_FIELDS}
    return not ours or meant in OFTEN_BOTH.intersection(record)


def _note_clock(settings: dict[str, Any], spec: Field, value: Any) -> None:
    """Note in the settings that the file has clock times if this value is one."""
    if spec.kind in ("time", "pair") and ":" in str(value):
        settings["clock"] = True


def _rows(
    source: str, records: Iterable[tuple[str, Any]], fields: dict[str, Field], settings: dict[str, Any]
) -> list[Row]:
    rows: list[Row] = []
    ids: dict[str, str] = {}
    extra = set(settings["carry"]) - fields.keys()
    for where, record in records:
        if not isinstance(record, dict):
            raise InputError(source, where, record, "an object")
        row = Row(source, where, {name: spec.default for name, spec in fields.items()})
        for told, value in record.items():
            name = ALSO.get(told) or str(told)
            if told in ALSO:
                settings.setdefault("coordinates", "lonlat")
                if name in record:
                    raise row.error(told, value, f"{told} or {name}, not both")
            if name in extra or (name not in fields and _is_extra(name, fields, record)):
                extra.add(name)
                row.carried[name] = "" if value in (None, [], {}) else str(value)
                continue
            spec = _known(source, where, name, fields)
            if value is not None or spec.default is not None:
                row.values[name] = _read(source, f"{where}, {name}", value, spec)
                row.given.add(name)
                _note_clock(settings, spec, value)
        row.values["id"] = row["id"] or str(len(rows))
        if rows and ("id" in row.given) != ("id" in rows[0].given):
            lacks = row if "id" in rows[0].given else rows[0]
            raise lacks.error("id", None, "a name, as others have")
        if row["id"] in ids:
            raise row.error("id", row["id"], f"ids that differ; {ids[row['id']]} has it too")
        ids[row["id"]] = where
        rows.append(row)
    return rows


def _checked(source: str, settings: dict[str, Any], people: list[Row], jobs: list[Row]) -> MissionFile:
    """Return the mission with abilities, needs and levels as lists over the same ability names."""
    axes = {"x", "y"} & set().union(*(row.given for row in (*people, *jobs)))  # one: all lie on a line
    for row in (*people, *jobs):
        if 0 < len(axes & row.given) < len(axes):
            raise row.error("x and y", (row["x"], row["y"]), "both of them")
    if settings.get("coordinates") == "lonlat":
        for row in (*people, *jobs):
            if not {"x", "y"} <= row.given and "travel_times" not in settings:
                raise row.error("lon and lat", None, "both, as longitude and latitude 0 lie in the sea")
            if abs(row["x"]) > 180 or abs(row["y"]) > 90:
                found = row["x"], row["y"]
                raise row.error("x and y", found, "a longitude from -180 to 180 and a latitude from -90 to 90")
    if not any("abilities" in row.given for row in people):
        names: tuple[str, ...] = tuple(dict.fromkeys(name for row in jobs for name in row["needs"] or {})) or ("any",)
        for row in people:
            row.values["abilities"] = dict.fromkeys(names, 1.0)
    listed = isinstance(people[0]["abilities"], _Listed)
    names = tuple(dict.fromkeys(name for row in people[: 1 if listed else None] for name in row["abilities"] or {}))
    if not names:
        raise people[0].error("abilities", people[0]["abilities"], "at least one ability")
    for row, key in itertools.product(jobs, ("needs", "levels")):
        for name in row[key] or {}:
            if name not in names and not name.isdecimal() and not hint(name, names):
                names = (*names, name)  # nobody has it: the task is left out, and told why
    for row in (*people, *jobs):
        key, column = ("abilities", "ability") if "abilities" in row.values else ("needs", "need")
        for name in row.carried if key not in row.given else ():
            if name.casefold() in map(str.casefold, names):
                raise row.error(name, row.carried[name], f"the name {column}_{name}, or {key} of the others")
        for key in ("abilities",) if "abilities" in row.values else ("needs", "levels"):
            amounts = row[key] or {}
            if isinstance(amounts, _Listed) and len(amounts) != len(names):
                raise row.error(key, f"{len(amounts)} abilities", f"{len(names)}, as the first entity")
            for name in amounts.keys() - set(names):
                expected = f"an ability that an entity has: {', '.join(names)}{hint(name, names)}"
                raise row.error(key, name, expected)
            row.values[key] = [amounts.get(name, 0.0) for name in names]
            for name, amount in amounts.items():
                if amount > MAX_AMOUNT / PARTS or abs(amount * PARTS - round(amount * PARTS)) > 1e-6:
                    expected = f"a number from 0 to {MAX_AMOUNT // PARTS} with at most three decimals"
                    raise row.error(f"{key}, {name}", amount, expected)
        if "needs" in row.values and "needs" not in row.given:
            row.values["needs"] = [level or float(len(names) == 1) for level in row["levels"]]
        elif "needs" in row.values and not any(row["needs"]):
            raise row.error("needs", row["needs"], "at least one above 0")
    _refuse_unknown([*people, *jobs], settings["carry"])
    _refuse_unused_levels(jobs, names)
    anyone = [not any(row["needs"]) for row in jobs]  # one entity, whatever its abilities
    if any(anyone):
        names = (*names, "anyone")
        for row in people:
            row["abilities"].append(1.0)
        for row, one in zip(jobs, anyone, strict=True):
            row["needs"].append(float(one))
            row["levels"].append(0.0)
    return MissionFile(source, settings, people, jobs, names, clock=settings.pop("clock", False))


def _refuse_unknown(rows: list[Row], carry: Sequence[str]) -> None:
    """Raise InputError if a field that plans would ignore could be a constraint."""
    first_use: dict[str, Row] = {}
    for row in rows:
        for name, value in row.carried.items():
            if value:
                first_use.setdefault(name, row)

    unknown = [name for name in first_use if name not in carry and not is_descriptive(name)]
    if unknown:
        row = first_use[unknown[0]]
        raise row.error(unknown[0], row.carried[unknown[0]], expected_instead([*unknown, *carry]))


def _refuse_unused_levels(jobs: list[Row], abilities: Sequence[str]) -> None:
    """Raise InputError for a minimum level of an ability that the task does not need: it would have no effect."""
    for row in jobs:
        for name, need, level in zip(abilities, row["needs"], row["levels"], strict=True):
            if level and not need:
                raise row.error(f"levels, {name}", level, f"{name} among the task's needs too")


def _table(source: str, text: str, key: str, fields: dict[str, Field]) -> list[tuple[str, dict[str, Any]]]:
    """Return the lines of a CSV file as records; `key` is the field of its columns for abilities."""
    rows: list[tuple[str, dict[str, Any]]] = []
    number = with_decimal_point if separator_of(text) != "," else str
    for line, cells in read_records(source, text, as_written=True):
        where, record = f"line {line}", dict[str, Any]()
        for column, cell in cells.items():
            amount = _AMOUNT_COLUMN.fullmatch(column)
            name = column.lower() if column.lower() in (*fields, *ALSO) else column
            if amount:
                if cell or key == "abilities":
                    group = record.setdefault("levels" if amount[1] else key, {})
                    group[amount[2]] = _amount(source, f"{where}, {column}", number(cell) or 0)
            elif name in record:
                raise InputError(source, "line 1, column", column, "each column once")
            elif cell:
                kind = fields[ALSO.get(name, name)].kind if name in (*fields, *ALSO) else "text"
                if kind in ("names", "amounts"):
                    record[name] = [part.strip() for part in cell.split(";") if part.strip()]
                else:
                    record[name] = cell if kind == "text" else number(cell)
        rows.append((where, record))
        if len(rows) > MAX_ROWS:
            raise InputError(source, where, f"more than {MAX_ROWS} rows", f"at most {MAX_ROWS}")
    if not rows:
        raise InputError(source, "rows", 0, "at least one")
    return rows


class _Listed(dict[str, float]):
    """Amounts given as a list; their positions serve as names."""


def _read(source: str, where: str, value: Any, spec: Field) -> Any:
    return READERS[spec.kind](source, where, value)


def _number(source: str, where: str, value: Any) -> float:
    try:
        number = math.nan if isinstance(value, bool) or value is None else float(value)
    except (TypeError, ValueError, OverflowError):
        number = math.nan
    if not math.isfinite(number) or abs(number) > 1e9:
        raise InputError(source, where, value, "a finite number" if not math.isfinite(number) else "at most 1e9")
    return number


def _amount(source: str, where: str, value: Any) -> float:
    number = _number(source, where, value)
    if number < 0:
        raise InputError(source, where, value, "a number from 0")
    return number


def read_time(source: str, where: str, value: Any) -> float:
    """Return a number from 0, or the minutes since midnight of a clock time. Raises InputError."""
    clock = _CLOCK.fullmatch(value) if isinstance(value, str) else None
    if clock is None:
        if ":" in str(value):
            raise InputError(source, where, value, "a time such as 08:30 or 2:30 PM")
        return _amount(source, where, value)
    hours = int(clock[1]) if not clock[4] else int(clock[1]) % 12 + 12 * (clock[4] in "pP")
    return 60.0 * hours + int(clock[2]) + int(clock[3] or 0) / 60


def _count(source: str, where: str, value: Any) -> int:
    number = _amount(source, where, value) if not isinstance(value, str) or value.isdecimal() else math.nan
    if number != int(number if math.isfinite(number) else -1):
        raise InputError(source, where, value, "a whole number")
    return int(number)


def _text(source: str, where: str, value: Any) -> str:
    if not isinstance(value, str | int | float) or isinstance(value, bool) or value == "":
        raise InputError(source, where, value, "a name")
    return str(value)


def _pair(source: str, where: str, value: Any) -> tuple[float, float]:
    times = re.split(r"[;\N{EN DASH}-]", value) if isinstance(value, str) else value
    if isinstance(times, list) and len(times) == 1 and not isinstance(value, str):  # a list of one window
        return _pair(source, where, times[0])
    if isinstance(times, list) and (len(times) > 2 or any(map(_is_window, times))):
        raise InputError(source, where, value, "one window, from and to: several are not supported")
    if not isinstance(times, list) or len(times) != 2:
        raise InputError(source, where, value, "two times, such as 0;240 or 08:00-12:00")
    low, high = (read_time(source, where, one.strip() if isinstance(one, str) else one) for one in times)
    if low > high and ":" in str(value):
        # Which day 01:00 means elsewhere in the file cannot be known, so this is not read as a night.
        hours, minutes = divmod(round(high), 60)
        expected = (
            f"the earlier time first. For a night, count on after midnight: {hours + 24}:{minutes:02d} here, and "
            "likewise all other times of the next day, such as 25:00 for 01:00"
        )
        raise InputError(source, where, value, expected)
    if low > high:
        raise InputError(source, where, value, "two times, the earlier one first")
    return low, high


def _is_window(value: Any) -> bool:
    return isinstance(value, list) or (isinstance(value, str) and "-" in value[1:])


def _names(source: str, where: str, value: Any) -> list[str]:
    found = value if isinstance(value, list) else [value]
    return [_text(source, where, name) for name in found]


def _amounts(source: str, where: str, value: Any) -> dict[str, float]:
    names = [value] if isinstance(value, str) else value
    if (
        isinstance(names, list)
        and names
        and all(isinstance(name, str) and name and not _is_number(name) for name in names)
    ):
        return dict.fromkeys(names, 1.0)
    if isinstance(value, list) and value:
        return _Listed((str(k + 1), _amount(source, f"{where}[{k}]", v)) for k, v in enumerate(value))
    if isinstance(value, dict) and value:
        return {name: _amount(source, f"{where}, {name}", v) for name, v in value.items()}
    raise InputError(source, where, value, 'amounts of abilities: {"NAME": 1}, a list of numbers or names')


def _is_number(text: str) -> bool:
    try:
        return math.isfinite(float(text))
    except ValueError:
        return False


def _matrix(source: str, where: str, value: Any) -> list[list[float]]:
    if not isinstance(value, list) or not value or not all(isinstance(row, list) for row in value):
        raise InputError(source, where, value, "a list of rows of travel times")
    for i, row in enumerate(value):
        if len(row) != len(value):
            raise InputError(source, f"{where}[{i}]", f"{len(row)} numbers", f"{len(value)}, as there are rows")
    return [
        [
            math.inf if time in (None, math.inf) else _amount(source, f"{where}[{i}][{j}]", time)
            for j, time in enumerate(row)
        ]
        for i, row in enumerate(value)
    ]


def _switch(source: str, where: str, value: Any) -> bool:
    if not isinstance(value, bool):
        raise InputError(source, where, value, "true or false")
    return value


def _coordinates(source: str, where: str, value: Any) -> str:
    if value not in ("plane", "lonlat"):
        raise InputError(source, where, value, "`plane` or `lonlat`")
    return str(value)


def read_objective(source: str, where: str, value: Any) -> str:
    """Return the name of an objective. Raises InputError."""
    if value not in ("finish", "travel"):
        raise InputError(source, where, value, "`finish` or `travel`")
    return str(value)


READERS: dict[str, Callable[[str, str, Any], Any]] = {
    "number": _number, "amount": _amount, "time": read_time, "count": _count, "text": _text, "pair": _pair,
    "names": _names, "amounts": _amounts, "matrix": _matrix, "switch": _switch, "coordinates": _coordinates,
    "objective": read_objective,
}  # fmt: skip
