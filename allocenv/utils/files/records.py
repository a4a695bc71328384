"""Files of records in any of the usual formats: CSV, JSON Lines, a JSON list or Parquet."""

import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice

import numpy as np

from allocenv.utils.code.imports import require
from allocenv.utils.errors import InputError
from allocenv.utils.files.columns import ColumnBuilder, Table
from allocenv.utils.files.headers import match_names
from allocenv.utils.files.io import decode_text, open_text
from allocenv.utils.files.tables import BATCH_ROWS, HEAD_CHARACTERS, read_table, read_table_content
from allocenv.utils.limits import TABLE_ROWS, validate_size

PARQUET_MAGIC = b"PAR1"

type Records = Iterable[tuple[int, Mapping[str, object]]]  # (line number, values by name)

_JSON_LIST = re.compile(r"\[\s*[\[\]{\"\d]")  # unlike a title such as [Draft]


def read_tables(source: str, fields: Collection[str], may_be_unfinished: bool = False) -> list[Table]:
    """Return the records of a file. Its first bytes determine the format, not its name.

    JSON records may differ in their keys. There is a table for each set of keys, and none for a file without records.

    Args:
        source: the file.
        fields: the names that the reader knows; their columns get this spelling.
        may_be_unfinished: see `read_json_lines`.

    Raises:
        InputError: the file is unreadable or malformed, or has too many rows.
    """
    content = read_table_content(source)
    if content.startswith(PARQUET_MAGIC):
        table = _read_parquet(source, content, fields)
    else:
        with open_text(source, content) as text:
            head = text.read(HEAD_CHARACTERS).lstrip()

        if head.startswith("{"):
            return to_tables(source, _json_objects(source, content, head, may_be_unfinished), fields)
        if _JSON_LIST.match(head):
            return to_tables(source, _json_list(source, content), fields)
        table = read_table(source, content, fields)
    return [table] if len(table) else []


def read_json_lines(
    source: str, content: bytes, may_be_unfinished: bool = False
) -> Iterator[tuple[int, dict[str, object]]]:
    """Yield the line number and the object of each line. Raises InputError for a line that holds no JSON object.

    With `may_be_unfinished`, an unfinished last line is skipped, such as a running or killed writer leaves.
    """
    with open_text(source, content) as text:
        for number, line in enumerate(text, start=1):
            if line.isspace():
                continue

            try:
                values = json.loads(line)
            except ValueError, RecursionError:
                if may_be_unfinished and line.startswith("{") and not line.endswith("\n"):
                    return
                values = None

            if not isinstance(values, dict):
                raise InputError(source, f"line {number}", line.removesuffix("\n"), "one JSON object per line")
            yield number, values


def to_tables(source: str, records: Records, fields: Collection[str]) -> list[Table]:
    """Return a table for each set of keys that the records have, in the order of their first lines."""
    builders: dict[tuple[str, ...], tuple[list[int], list[ColumnBuilder]]] = {}
    records = iter(records)
    while batch := list(islice(records, BATCH_ROWS)):
        rows_by_keys: dict[tuple[str, ...], list[tuple[object, ...]]] = {}
        for line, values in batch:
            rows_by_keys.setdefault(tuple(values), []).append((line, *values.values()))

        for keys, rows in rows_by_keys.items():
            if keys not in builders:
                builders[keys] = [], [ColumnBuilder() for _ in keys]
            lines, columns = builders[keys]
            batch_lines, *batch_columns = zip(*rows, strict=True)
            lines += batch_lines
            for column, cells in zip(columns, batch_columns, strict=True):
                column.add_values(cells)

    return [_build(source, keys, lines, columns, fields) for keys, (lines, columns) in builders.items()]


def validate_not_nested(table: Table) -> None:
    """Raise InputError if a table is one JSON object with its rows inside. Call this if it lacks a column."""
    for name, column in table.columns.items() if len(table) == 1 else ():
        value = column[0]
        items = list(value.values()) if isinstance(value, dict) else value
        if isinstance(items, list) and any(isinstance(item, dict | list) for item in items):
            statement = f"its rows are nested in a JSON object, under {name!r}"
            raise InputError.saying(table.source, f"{statement}. Save them as CSV, or as JSON Lines")


def _build(
    source: str, names: Iterable[str], lines: list[int], builders: list[ColumnBuilder], fields: Collection[str]
) -> Table:
    first_line = lines[0] if lines else 1
    names = match_names(source, first_line, list(names), fields)
    columns = {name: builder.build() for name, builder in zip(names, builders, strict=True)}
    return Table(source, columns, np.array(lines, np.int64), first_line)


def _json_objects(source: str, content: bytes, head: str, may_be_unfinished: bool) -> Records:
    """Return the records of JSON Lines, or the single one of an object that is spread over several lines."""
    if not head.partition("\n")[0].rstrip().endswith("}") and "\n" in head:
        with suppress(json.JSONDecodeError, RecursionError):
            return [(1, json.loads(decode_text(source, content)))]
    return read_json_lines(source, content, may_be_unfinished)


def _json_list(source: str, content: bytes) -> Records:
    """Yield the entries of a JSON list, numbered as if each had a line of its own."""
    text = decode_text(source, content)
    try:
        entries = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InputError(source, "content", str(error), "a JSON list") from None

    for line, entry in enumerate(entries, 1):
        if not isinstance(entry, dict):
            raise InputError(source, f"line {line}", entry, "a JSON object")
        yield line, entry


def _read_parquet(source: str, content: bytes, fields: Collection[str]) -> Table:
    require("pyarrow", extra="parquet", purpose=f"{source}: a Parquet file")
    from pyarrow import ArrowException, BufferReader
    from pyarrow.parquet import ParquetFile

    try:
        file = ParquetFile(BufferReader(content))
        validate_size(source, file.metadata.num_rows, TABLE_ROWS)

        builders = [ColumnBuilder() for _ in file.schema_arrow.names]
        n_rows = 0
        for batch in file.iter_batches(BATCH_ROWS, use_threads=False):
            n_rows += batch.num_rows
            for builder, cells in zip(builders, batch.columns, strict=True):
                builder.add_values(cells.to_pylist())
    except (ArrowException, OSError) as error:
        raise InputError(source, "content", str(error), "a Parquet file") from None
    return _build(source, file.schema_arrow.names, list(range(1, n_rows + 1)), builders, fields)
