"""`read_table`, which turns the text of any CSV file into columns. docs/reference/files.md states its rules."""

import csv
import os
import re
from codecs import BOM_UTF8
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import reduce
from itertools import chain, islice, repeat
from operator import iadd
from typing import Literal
from unicodedata import normalize

import numpy as np
from numpy.typing import NDArray

from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import InputError, UserError, one_line
from allocenv.utils.files.columns import Column, ColumnBuilder, Table
from allocenv.utils.files.headers import Header, find_header, is_among, match_names, plain_name
from allocenv.utils.files.io import not_unicode, open_text, read_content
from allocenv.utils.files.stray_rows import (
    validate_no_average,
    validate_no_footer,
    validate_no_total_label,
    validate_no_totals,
    validate_title,
)
from allocenv.utils.limits import FILE_BYTES, TABLE_ROWS, validate_size

HEAD_CHARACTERS = 1 << 16  # the header begins within these
BATCH_ROWS = 256  # few enough to stay in the processor's cache

#: How many cells a row may have, compared with the header. Surplus cells are always empty.
#: With `same`, either all rows have them or none. Where the last columns are optional, such a cell is often the only
#: sign that a stray comma has shifted a row.
RowLength = Literal["same", "at_least", "any"]

type _Batch = tuple[NDArray[np.int64], list[list[str]]]  # the first line and the cells of each row

_UNNAMED = re.compile(r"(Unnamed: \d+)?")  # pandas gives that name to a column without one


def read_table(
    source: str,
    content: bytes,
    fields: Collection[str],
    is_field: Callable[[str], bool] | None = None,
    row_length: RowLength = "at_least",
    ignores_others: bool = False,
) -> Table:
    """Return the columns of a CSV file, with their cells as text, stripped and in Unicode's form NFC.

    A title, empty rows, repetitions of the header, empty columns without a name and pandas' index are left out.

    Args:
        source: the file name, for error messages.
        content: the file's content, from `read_table_content`.
        fields: the names that the reader knows. They mark the header, and their columns get this spelling.
        is_field: tells whether a name marks the header, for a reader that knows more names than it can list.
        row_length: see `RowLength`.
        ignores_others: whether to leave out all columns but the `fields`, and any repetition of one.

    Raises:
        InputError: the content is no text; a quotation mark is misplaced; two columns have the
            same name, or one has cells but no name; a row has too many or too few cells, holds totals, or stands
            above the header.
    """
    header = read_header(source, content, is_field or is_among(fields))
    if not header.names:
        return Table(source, {}, np.zeros(0, np.int64), header.line, header.separator)

    with open_text(source, content, newline="") as text:
        batches = _split_rows(source, islice(text, header.line - 1, None), header)
        _, (names,) = next(batches)
        header = header._replace(names=_cleaned(names))
        table = _collect(source, header, batches, row_length)

    validate_title(table, header)
    validate_no_totals(table)
    validate_no_average(table)
    validate_no_total_label(table, header)
    if header.title:
        warn_once(f"{one_line(source)}: the header is on line {header.line}; what is above it is skipped.")
    return _with_names(table, header.names, fields, ignores_others)


def read_header(source: str, content: bytes, is_field: Callable[[str], bool]) -> Header:
    """Return the header that `read_table` finds, without reading the rest. Raises InputError if there is no text."""
    with open_text(source, content, newline="") as text:
        lines = text.readlines(HEAD_CHARACTERS)
    if lines and "\0" in lines[0]:  # binary data, or UTF-16 without its byte order mark
        raise not_unicode(source, line=1, found=b"\0")
    return find_header([line[:HEAD_CHARACTERS] for line in lines], is_field)


def read_table_content(path: str | os.PathLike[str]) -> bytes:
    """Return the content of a file of records, as `read_content` does. Raises InputError once it has too many rows."""
    return read_content(path, _RowCounter(os.fspath(path)).add)


class _RowCounter:
    """Counts the rows of CSV or JSON Lines, a block at a time. In CSV, a line break within quotes does not end one."""

    def __init__(self, source: str) -> None:
        self.source = source
        self.start = b""
        self.n_breaks = 0
        self.is_in_quotes = False

    def add(self, block: bytes) -> None:
        self.start = self.start or block[:HEAD_CHARACTERS].removeprefix(BOM_UTF8).lstrip()
        if self.start.startswith(b"["):  # a JSON list, whose lines are no rows
            return

        characters = np.frombuffer(block, np.uint8)
        is_break = characters == ord("\n")
        if not self.start.startswith(b"{") and (self.is_in_quotes or b'"' in block):
            is_quoted = np.logical_xor.accumulate(characters == ord('"')) ^ self.is_in_quotes
            is_break &= ~is_quoted
            self.is_in_quotes = bool(is_quoted[-1])

        self.n_breaks += int(np.count_nonzero(is_break))
        validate_size(self.source, self.n_breaks - 1, TABLE_ROWS, is_partial=True)


def _cleaned(cells: Iterable[str]) -> list[str]:
    cells = list(map(str.strip, cells))
    if all(map(str.isascii, cells)):
        return cells
    return [normalize("NFC", cell.removeprefix("\ufeff")) for cell in cells]  # joined files keep their byte order marks


def _split_rows(source: str, lines: Iterable[str], header: Header) -> Iterator[_Batch]:
    """Yield the header as a batch of its own, and then the other rows, given the lines from the header on."""
    csv.field_size_limit(max(csv.field_size_limit(), FILE_BYTES.maximum))  # the module has one limit for all readers
    reader = csv.reader(lines, delimiter=header.separator, skipinitialspace=True, strict=True)

    for n_rows in chain([1], repeat(BATCH_ROWS)):
        first_line = header.line + reader.line_num
        rows: list[list[str]] = []
        try:
            rows.extend(islice(reader, n_rows))
        except csv.Error as error:
            line = _first_lines(rows, first_line)[-1]
            raise InputError(source, f"line {line}", str(error), "a line of CSV; check its quotation marks") from None

        if not rows:
            return
        has_line_breaks = header.line + reader.line_num > first_line + len(rows)
        yield _first_lines(rows, first_line)[:-1] if has_line_breaks else first_line + np.arange(len(rows)), rows


def _first_lines(rows: Sequence[list[str]], first_line: int) -> NDArray[np.int64]:
    """Return the line on which each row begins, followed by the line after the last row."""
    n_lines = [1 + text.count("\n") + text.count("\r") - text.count("\r\n") for text in map(",".join, rows)]
    return np.cumsum([first_line, *n_lines])


def _collect(source: str, header: Header, batches: Iterable[_Batch], row_length: RowLength) -> Table:
    """Return the rows that hold data, in columns that are named by their position, from 1."""
    width = len(header.names)
    builders = [ColumnBuilder() for _ in range(width)]
    lines = [np.zeros(0, np.int64)]
    first_lines: dict[int, int] = {}  # by the number of cells

    for batch_lines, rows in batches:
        if set(map(len, rows)) == {width}:
            first_lines.setdefault(width, batch_lines[0])
        else:
            for line, row in zip(batch_lines.tolist(), rows, strict=True):
                _fit_row(source, line, row, header, row_length, first_lines)

        lines.append(batch_lines)
        cells: list[str] = reduce(iadd, rows, [])
        for index, builder in enumerate(builders):
            builder.add_texts(cells[index::width])

    if row_length == "same" and len(first_lines) > 1 and max(first_lines) > width:
        raise _length_error(source, first_lines[max(first_lines)], max(first_lines), width)

    raw_columns = enumerate(map(ColumnBuilder.build, builders), 1)
    columns = {str(position): Column(_cleaned(raw.values), raw.codes) for position, raw in raw_columns}
    table = Table(source, columns, np.concatenate(lines), header.line, header.separator)
    is_data = ~_rows_equal_to(table, [""] * width) & ~_rows_equal_to(table, header.names)
    if is_data.all():
        return table

    validate_no_footer(table, np.flatnonzero(is_data))
    return table.select(is_data)


def _fit_row(
    source: str, line: int, cells: list[str], header: Header, row_length: RowLength, first_lines: dict[int, int]
) -> None:
    """Give a row as many cells as the header has, in place. Raises InputError if that would add or drop data."""
    width = len(header.names)
    if any(map(str.strip, cells)):
        is_short = row_length != "any" and any(header.names[len(cells) :])
        if is_short or any(map(str.strip, cells[width:])):
            raise _length_error(source, line, len(cells), width)
        first_lines.setdefault(len(cells), line)

    cells[width:] = []
    cells += [""] * (width - len(cells))


def _length_error(source: str, line: int, n_cells: int, width: int) -> InputError:
    return InputError(source, f"line {line}", f"{n_cells} cells", f"{width}, as in the header")


def _rows_equal_to(table: Table, cells: Sequence[str]) -> NDArray[np.bool_]:
    is_equal = np.ones(len(table), np.bool_)
    for column, cell in zip(table.columns.values(), cells, strict=True):
        if is_equal.any():
            is_equal &= column.convert(cell.__eq__, np.bool_) if cell in column.values else False
    return is_equal


def _with_names(table: Table, names: Sequence[str], fields: Collection[str], ignores_others: bool) -> Table:
    """Return the table with its columns under their names. Raises InputError if one that has data has no name."""
    if ignores_others:
        plain_names = list(map(plain_name, names))
        positions = {field: plain_names.index(plain_name(field)) + 1 for field in filter(is_among(names), fields)}
        return replace(table, columns={field: table.columns[str(position)] for field, position in positions.items()})

    names = ["" if _UNNAMED.fullmatch(name) else name for name in names]
    names = match_names(table.source, table.header_line, names, fields)

    columns: dict[str, Column] = {}
    for name, (position, column) in zip(names, table.columns.items(), strict=True):
        if name:
            columns[name] = column
        elif columns or not column.convert(str.isdecimal, np.bool_).all():  # an index comes first, and counts
            expected = f"an empty cell, since the header on line {table.header_line} has no name for this column"
            table.validate(position, ~column.is_filled(), expected)
    return replace(table, columns=columns)


def parse_columns(text: str | None, fields: Sequence[str], example: str) -> dict[str, str]:
    """Parse `--columns` into a mapping from our fields to a file's columns. The `example` shows users a valid text.

    Raises:
        UserError: the text is malformed, names an unknown field, or gives a field two columns.
    """
    column_of: dict[str, str] = {}
    for assignment in text.split(",") if text else ():
        field, _, column = assignment.strip().partition("=")
        if field not in fields or not column:
            raise UserError(
                f"--columns: expected FIELD=COLUMN, such as {example}, with FIELD one of "
                f"{', '.join(fields)}; got {one_line(assignment.strip(), 60)!r}."
            )
        if column_of.setdefault(field, column) != column:
            both = one_line(f"{column_of[field]} and {column}", 100)
            raise UserError(f"--columns: {field} is given twice, as {both}. Leave one of them out.")
    return column_of
