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
from typing import Any, NoReturn, TypedDict

import numpy as np
from msgspec import DecodeError, Raw
from msgspec.json import Decoder, decode
from msgspec.msgpack import encode

from allocenv.problems.vm.readers.fields import CsvRow, Field
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.columns import Table
from allocenv.utils.files.io import decode_text, read_content
from allocenv.utils.files.numbers import with_plain_numbers
from allocenv.utils.files.tables import read_table, read_table_content

type Schema = Mapping[str, Schema] | Sequence[Schema] | type[Raw] | None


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
        except DecodeError, ValueError, RecursionError:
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
            except DecodeError, ValueError, RecursionError:
                value = read_json(raw_list.source, bytes(element.value), schema).value
        yield Field(raw_list.source, (i,), value, raw_list)


def memoized[T](parse: Callable[[Field], T]) -> Callable[[Field], T]:
    """Return a version of `parse` that parses equal values only once. Most VMs and pods are near-copies."""
    cache: dict[bytes, T] = {}

    def parse_once(field: Field) -> T:
        try:
            key = encode(field.value)
        except OverflowError, ValueError, RecursionError:  # a huge number, or invalid Unicode
            return parse(field)

        if key not in cache:
            cache[key] = parse(field)
        return cache[key]

    return parse_once


def read_rows(
    path: str | Path,
    required: Sequence[str],
    optional: Sequence[str],
    is_number: Callable[[str], bool],
    are_whole: bool = False,
) -> tuple[list[str], list[CsvRow]]:
    """Return the column names and the rows of a CSV file.

    `is_number` tells by its name whether a column holds numbers, and `are_whole` whether all of these are integers.

    Raises:
        InputError: a `required` column is missing, a cell is not printable, or `read_table` rejects the file.
    """
    source = str(path)
    table = read_table(source, read_table_content(path), (*required, *optional), row_length="same")
    validate_columns(table, required)
    numbers = list(filter(is_number, table.columns))
    table = with_plain_numbers(table, numbers, whole=numbers if are_whole else ())
    rows = to_rows(table)

    for name, column in table.columns.items():
        if not name.isprintable():
            raise InputError(source, "header", name, "printable text")
        for row in np.flatnonzero(~column.convert(str.isprintable, np.bool_)):
            raise rows[row].require(name).error("printable text")
    return list(table.columns), rows


def to_rows(table: Table) -> list[CsvRow]:
    """Return the rows of a table as fields."""
    return [CsvRow(table.source, (f"line {line}",), cells) for line, cells in table.records()]


def validate_columns(table: Table, required: Sequence[str]) -> None:
    """Raise InputError if a table lacks one of these columns."""
    for column in required:
        if column not in table.columns:
            raise InputError(table.source, "header", ", ".join(table.columns) or "nothing", f"a column {column}")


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
