"""Parsing of JSON and CSV files into fields.

A large cluster dump is hundreds of megabytes, most of which no reader needs. A *schema* selects the parts to parse,
which halves the parsing time. It is one of:

- None: the whole value;
- a dict: these members of an object, each with its own schema;
- a list of one schema: that schema for every element of a list;
- `Raw`: the value stays unparsed, for `parse_elements`.
"""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NoReturn, TypeAlias, TypedDict, TypeVar

from msgspec import DecodeError, Raw
from msgspec.json import Decoder, decode
from msgspec.msgpack import encode

from allocenv.problems.vm.readers.fields import CsvRow, Field
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.io import decode_text, read_content, read_text
from allocenv.utils.files.tables import read_cells, read_records

T = TypeVar("T")
Schema: TypeAlias = "Mapping[str, Schema] | Sequence[Schema] | type[Raw] | None"


def read_json(
    path: str | Path, content: str | bytes | None = None, schema: Schema = None, remedy_for_several: str = ""
) -> Field:
    """Parse a JSON file.

    Args:
        content: the file's content, if it has already been read.
        schema: the parts to parse; see the module docstring.
        remedy_for_several: what to tell a user whose file holds more than one document.

    Raises:
        InputError: the file cannot be read, or is not a single JSON document.
    """
    source = str(path)
    if content is None:
        content = read_content(path)

    if schema is not None:
        try:
            return Field(source, ("document",), decode(content, type=_msgspec_type(schema)))
        except (DecodeError, ValueError, RecursionError):
            pass  # the plain parser and the methods of Field give better messages

    text = decode_text(source, content) if isinstance(content, bytes) else content
    try:
        value = _select(json.loads(text, parse_constant=_reject_constant), schema)
    except RecursionError:
        raise InputError(source, "JSON", "lists within lists", "less deep nesting") from None
    except json.JSONDecodeError as error:
        place = f"line {error.lineno}, column {error.colno}"
        if error.pos >= len(text.rstrip()) or error.msg.startswith("Unterminated"):
            raise InputError(source, place, "the end of the file", "the rest of the JSON; export it again") from None
        if error.msg == "Extra data" and remedy_for_several:
            raise InputError.saying(
                source, f"{place}: the file goes on after its first JSON document. {remedy_for_several}"
            ) from None
        raise InputError(source, place, text[error.pos :], f"a single JSON document ({error.msg})") from None
    except ValueError as error:
        raise InputError(source, "JSON", str(error), "a single JSON document") from None
    return Field(source, ("document",), value)


def parse_elements(raw_list: Field, schema: Schema) -> Iterator[Field]:
    """Parse the elements of a list that was read as `[Raw]`, one at a time to save memory."""
    decoder = Decoder(_msgspec_type(schema))
    for i, element in enumerate(raw_list.elements()):
        if type(element.value) is not Raw:  # the plain parser has read the file
            value = _select(element.value, schema)
        else:
            try:
                value = decoder.decode(element.value)
            except (DecodeError, ValueError, RecursionError):
                value = read_json(raw_list.source, bytes(element.value), schema).value
        yield Field(raw_list.source, (i,), value, raw_list)


def memoized(parse: Callable[[Field], T]) -> Callable[[Field], T]:
    """Return a version of `parse` that parses equal values only once. Most VMs and pods are near-copies."""
    cache: dict[bytes, T] = {}

    def parse_once(field: Field) -> T:
        try:
            key = encode(field.value)
        except (OverflowError, ValueError, RecursionError):  # a huge number, or invalid Unicode
            return parse(field)

        if key not in cache:
            cache[key] = parse(field)
        return cache[key]

    return parse_once


def read_rows(path: str | Path, required: Sequence[str]) -> tuple[list[str], list[CsvRow]]:
    """Return the header and the records of a CSV file.

    Raises:
        InputError: a `required` column is missing, a cell is not printable, or `read_records` rejects the file.
    """
    source = str(path)
    text = read_text(path)
    header = read_header(source, text)
    _validate_header(source, header, required)

    # `read_records` ignores surplus cells that are empty. Here most last columns are optional, so such a cell is often
    # the only sign that a stray comma has shifted the line.
    for line, all_cells in read_cells(source, text):
        if len(all_cells) > len(header):
            raise InputError(source, f"line {line}", f"{len(all_cells)} cells", f"{len(header)}, as in the header")

    rows = []
    for line, cells in read_records(source, text):
        row = CsvRow(source, (f"line {line}",), cells)
        for column, cell in cells.items():
            if not cell.isprintable():
                raise row.require(column).error("printable text")
        rows.append(row)
    return header, rows


def read_header(source: str, text: str) -> list[str]:
    """Return the column names of CSV text; empty if the text is."""
    for _, cells in read_cells(source, text):
        return cells
    return []


def _validate_header(source: str, header: Sequence[str], required: Sequence[str]) -> None:
    if not header:
        raise InputError(source, "header", "nothing", "a first line with the column names")

    for column in header:
        if not column or not column.isprintable() or header.count(column) > 1:
            raise InputError(source, "header", column, "a different name for each column")

    for column in required:
        if column not in header:
            raise InputError(source, "header", ", ".join(header), f"a column {column}")


def _msgspec_type(schema: Schema) -> Any:
    """Return the type that makes msgspec parse only the parts that the schema names."""
    if isinstance(schema, dict):
        members = {key: _msgspec_type(member) for key, member in schema.items()}
        return TypedDict("Object", members, total=False) | None  # type: ignore[operator]
    if isinstance(schema, list):
        return list[_msgspec_type(schema[0])] | None  # type: ignore[misc]
    return Raw if schema is Raw else Any


def _select(value: object, schema: Schema) -> object:
    """Return the parts of a parsed value that the schema names; the value itself if it has another structure."""
    if isinstance(schema, dict) and isinstance(value, dict):
        return {key: _select(member, schema[key]) for key, member in value.items() if key in schema}
    if isinstance(schema, list) and isinstance(value, list):
        return [_select(element, schema[0]) for element in value]
    return value


def _reject_constant(name: str) -> NoReturn:
    raise UserError(f"{name} is not a valid number in JSON")
