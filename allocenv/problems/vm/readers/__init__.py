"""Readers of cluster snapshots: detection of the format, and typed access to the fields of files.

To add a format, write `readers/NAME.py` with a function `read_NAME(path) -> Cluster` that raises InputError, and add
NAME to `FORMATS` and to `CSV_FORMATS` or `detect_format`.
"""

import gc
import json
import re
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from decimal import ROUND_CEILING, ROUND_FLOOR, Decimal
from importlib import import_module
from os.path import isdir, isfile
from pathlib import Path
from typing import Any, NoReturn, TypedDict, TypeVar

from msgspec import Raw
from msgspec.json import Decoder, decode
from msgspec.msgpack import encode

from allocenv.problems.vm.cluster import INT_MAX, Cluster, Overcommit, broken_groups
from allocenv.utils.errors import InputError
from allocenv.utils.io import decode_text, read_content, read_text
from allocenv.utils.tables import read_cells

# Reasons for which pods or VMs may not move and that `--allow` lifts. Losing local data includes data in memory.
JOB = "belong to a job that would begin anew"
MEMORY = "hold an emptyDir in memory"
LOCAL = "hold an emptyDir or hostPath"
SHUT_OFF = "can only migrate cold (shut off)"
CONTAINER = "can only migrate by a restart (containers)"
REPLICAS_TOGETHER = "replicas-together"  # pins no pod, but lets all pods of a controller end on one node
SWITCHES: dict[str, tuple[str, ...]] = {
    "jobs": (JOB,),
    "memory-volumes": (MEMORY,),
    "local-volumes": (LOCAL, MEMORY),
    "offline": (SHUT_OFF, CONTAINER),
    REPLICAS_TOGETHER: (),
}
SPREAD = "are spread over the nodes by a rule that a move might break"
UNEVEN = "are spread unevenly, and move only to repair that"
# What the check of a plan looks for: a reason to stay, and the beginning of a note.
UNREADY = "are not ready, and may not get ready elsewhere either"
STILL_ENDING = "Pods on nodes to drain have not ended yet"


def lifted_by(allow: Collection[str]) -> set[str]:
    """Return the reasons that these switches lift."""
    return {reason for name in allow for reason in SWITCHES[name]}


# --- Fields of JSON and CSV files, with errors that name the location ---

T = TypeVar("T")
MAX_ID = 500  # characters
_NUMBER = re.compile(r"[+-]?(?:[0-9]{1,20}\.?[0-9]{0,20}|\.[0-9]{1,20})(?:[eE][+-]?[0-9]{1,2})?")


class Field:
    """One value of a document and its location, which the InputError of every method names.

    Methods with `keys` read the member under this path of keys. A part of the path that is null counts as missing.
    """

    __slots__ = ("keys", "parent", "source", "value")
    joint = "."  # between the names of a value and of its member

    def __init__(self, source: str, keys: tuple[str | int, ...], value: Any, parent: "Field | None" = None) -> None:
        self.source = source
        self.keys = keys  # from the parent
        self.value = value
        self.parent = parent

    @property
    def name(self) -> str:
        """The path in the document. It is only put together for errors, which saves half the time of reading."""
        joint = "" if self.parent is None else self.parent.joint
        path = "".join(f"[{key}]" if type(key) is int else f"{joint}{key}" for key in self.keys)
        return path if self.parent is None else self.parent.name + path

    def wrong(self, expected: str) -> InputError:
        """Return the error that states what was expected here."""
        return InputError(self.source, self.name, self.value, expected)

    def _value(self, keys: tuple[str, ...]) -> Any:
        """Return the value of the member, or None if it is missing."""
        value = self.value
        for key in keys:
            if type(value) is not dict:
                known = next(i for i in range(len(keys)) if type(self._value(keys[:i])) is not dict)
                raise Field(self.source, keys[:known], self._value(keys[:known]), self).wrong("an object")
            value = value.get(key)
            if value is None:
                return None
        return value

    def find(self, *keys: str) -> "Field | None":
        """Return the member, or None if it is missing."""
        value = self.value
        for key in keys:  # as in `text`
            value = value.get(key) if type(value) is dict else self._value(keys)
            if value is None:
                return None
        return Field(self.source, keys, value, self)

    def get(self, *keys: str) -> "Field":
        """Return the member, which must be there."""
        found = self.find(*keys)
        if found is not None:
            return found
        at = self
        while (following := at.find(keys[0])) is not None:
            at, keys = following, keys[1:]
        seen = "null" if keys[0] in at.value else "nothing"
        raise InputError(self.source, f"{at.name}.{keys[0]}", seen, "this field to be there")

    def members(self, *keys: str) -> "dict[str, Field]":
        """Return all members of the object that are not null; empty if the object is missing."""
        at = self.find(*keys)
        if at is not None and type(at.value) is not dict:
            raise at.wrong("an object")
        return {} if at is None else {k: Field(at.source, (k,), v, at) for k, v in at.value.items() if v is not None}

    def each(self, *keys: str) -> "list[Field]":
        """Return the elements of the list; empty if the list is missing."""
        at = self.find(*keys)
        if at is not None and type(at.value) is not list:
            raise at.wrong("a list")
        return [] if at is None else [Field(at.source, (i,), v, at) for i, v in enumerate(at.value)]

    def text(self, *keys: str, limit: int = MAX_ID) -> str:
        """Return the value as printable text; empty if it is missing."""
        value = self.value
        for key in keys:  # as `_value`, without a call: half of all reading is this method
            value = value.get(key) if type(value) is dict else self._value(keys)
            if value is None:
                return ""
        # Not printable are also lone surrogates, which JSON allows but which cannot be written to a plan file.
        if type(value) is str and len(value) <= limit and value.isprintable():
            return value
        raise self.get(*keys).wrong(f"printable text of at most {limit} characters")

    def texts(self, *keys: str) -> dict[str, str]:
        """Return an object that maps names to texts, such as labels; empty if it is missing."""
        return {name: value.text() for name, value in self.members(*keys).items()}

    def id(self, *keys: str) -> str:
        """Return the value as a name, which must be there."""
        if text := self.text(*keys):
            return text
        raise self.get(*keys).wrong("a name that is not empty")

    def label(self, *keys: str) -> str:
        """Return a name written as text or as an integer; empty if it is missing."""
        at = self.find(*keys)
        return str(at.whole(-INT_MAX, INT_MAX)) if at is not None and type(at.value) is int else self.text(*keys)

    def flag(self, *keys: str, default: bool = False) -> bool:
        """Return the value as true or false."""
        at = self.find(*keys)
        if at is not None and type(at.value) is not bool:
            raise at.wrong("true or false")
        return default if at is None else bool(at.value)

    def decimal(self, low: float, high: float) -> Decimal:
        """Return a number in the closed range, exactly as written."""
        text = repr(self.value) if type(self.value) in (int, float) else self.value
        if type(text) is str and _NUMBER.fullmatch(text) and low <= (value := Decimal(text)) <= high:
            return value
        raise self.wrong(f"a number from {low} to {high}")

    def whole(self, low: int, high: int) -> int:
        """Return an integer in the closed range; 3.0 counts as 3."""
        if type(self.value) is int and low <= self.value <= high:
            return self.value
        value = self.decimal(low, high)
        if value % 1:
            raise self.wrong(f"a whole number from {low} to {high}")
        return int(value)

    def count(self, *keys: str, default: int = 0) -> int:
        """Return an integer from 0."""
        at = self.find(*keys)
        return default if at is None else at.whole(0, 2**53)

    def scaled(self, unit: int, *, up: bool) -> int:
        """Return a non-negative number times `unit`, rounded up or down to an integer."""
        if type(self.value) is int and 0 <= self.value * unit <= INT_MAX:
            return self.value * unit
        value = self.decimal(0, INT_MAX // unit) * unit
        return int(value.to_integral_value(ROUND_CEILING if up else ROUND_FLOOR))


class Row(Field):
    """One record of a CSV file, whose members are its cells."""

    __slots__ = ()
    joint = ", column "

    def __getitem__(self, column: str) -> str:
        """Return the cell, or an empty string if the file has no such column."""
        return str(self.value.get(column, ""))


def parsed_once(parse: Callable[[Field], T]) -> Callable[[Field], T]:
    """Return `parse`, but parse equal values only once. Most VMs and pods of a cluster are of a few kinds."""
    known: dict[bytes, T] = {}

    def shared(found: Field) -> T:
        try:
            key = encode(found.value)
        except (OverflowError, ValueError, RecursionError):  # a huge number, or text that no file may hold
            return parse(found)
        if key not in known:
            known[key] = parse(found)
        return known[key]

    return shared


def read_json(path: str | Path, content: str | bytes | None = None, read: Any = None) -> Field:
    """Parse a JSON file, or its content if it has been read already.

    `read` holds what is read of it, which saves half the time: an object's keys, each with what is read of the member;
    for a list, one element with what is read of each; None: everything; `Raw`: see `one_by_one`.
    """
    source = str(path)
    content = read_content(path) if content is None else content
    if read is not None:
        try:
            return Field(source, ("document",), decode(content, type=_form(read)))
        except (ValueError, RecursionError):
            pass  # no JSON, or a part has another form: the errors of the whole text say what is wrong
    text = decode_text(source, content) if isinstance(content, bytes) else content
    try:
        value = _parts(json.loads(text, parse_constant=_refuse_constant), read)
    except RecursionError:
        raise InputError(source, "JSON", "lists within lists", "less deep nesting") from None
    except ValueError as error:
        raise InputError(source, "JSON", str(error), "a single JSON document") from None
    return Field(source, ("document",), value)


def one_by_one(elements: Field, read: Any) -> Iterator[Field]:
    """Parse the elements of a list that was read as `[Raw]`, each when its turn comes, so that few are in memory."""
    decoder = Decoder(_form(read))
    for i, element in enumerate(elements.each()):
        try:
            value = decoder.decode(element.value) if type(element.value) is Raw else _parts(element.value, read)
        except (ValueError, RecursionError):
            value = read_json(elements.source, bytes(element.value), read).value
        yield Field(elements.source, (i,), value, elements)


def _form(read: Any) -> Any:
    """Return the type of what is read."""
    if type(read) is dict:
        return TypedDict("Object", {key: _form(part) for key, part in read.items()}, total=False) | None  # type: ignore[operator]
    return Any if read is None else Raw if read is Raw else list[_form(read[0])] | None  # type: ignore[misc]


def _parts(value: Any, read: Any) -> Any:
    """Return what is read of a value; the value itself if it has another form."""
    if type(read) is dict and type(value) is dict:
        return {key: _parts(part, read[key]) for key, part in value.items() if key in read}
    return [_parts(one, read[0]) for one in value] if type(read) is list and type(value) is list else value


def read_rows(path: str | Path, required: Sequence[str]) -> tuple[list[str], list[Row]]:
    """Read the columns and records of a CSV file with a header line, as `read_cells` does."""
    source = str(path)
    records = read_cells(source, read_text(path))
    header = next(records, (0, list[str]()))[1]
    if not header:
        raise InputError(source, "header", "nothing", "a first line with the names of the columns")
    for name in header:
        if not name or not name.isprintable() or header.count(name) > 1:
            raise InputError(source, "header", name, "a different name for each column")
    for name in required:
        if name not in header:
            raise InputError(source, "header", ", ".join(header), f"a column {name}")
    rows = []
    for line, cells in records:
        if len(cells) != len(header):
            raise InputError(source, f"line {line}", f"{len(cells)} cells", f"{len(header)}, as in the header")
        row = Row(source, (f"line {line}",), dict(zip(header, map(str, cells), strict=True)))
        for name, cell in row.value.items():
            if not cell.isprintable():
                raise row.get(name).wrong("printable text")
        rows.append(row)
    return header, rows


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number JSON knows")


def few_of(names: Sequence[str]) -> str:
    """Return the first names, and how many more there are."""
    return ", ".join(names[:5]) + (f" and {len(names) - 5} more" if len(names) > 5 else "")
