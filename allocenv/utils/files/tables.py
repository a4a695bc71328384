"""Readers of records: CSV as spreadsheets export it, with commas, semicolons or tabs; and JSON Lines."""

import csv
import json
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from io import StringIO
from unicodedata import normalize

from allocenv.utils.errors import InputError, UserError, one_line

MAX_HEADER_LENGTH = 1 << 16

_SEPARATOR_LINE = re.compile(r'"?sep=(.)')  # Excel's separator declaration
_QUOTED = re.compile(r'"[^"]*"')
_DECIMAL_COMMA = re.compile(r"([+-]?(?:\d+|\d{1,3}(?:\.\d{3})+)),(\d+)")
_THOUSANDS_OR_DECIMALS = re.compile(r"[+-]?[1-9]\d{0,2}(?P<mark>[.,])\d{3}")


def separator_of(text: str) -> str:
    """Return the character that separates the cells of a table, judging by its first line."""
    declared = _SEPARATOR_LINE.match(text)
    if declared:
        return declared[1]

    unquoted = _QUOTED.sub("", text[:MAX_HEADER_LENGTH])
    first_line = unquoted.lstrip("\r\n ").partition("\n")[0]
    for separator in ("\t", ";"):
        if separator in first_line:
            return separator
    return ","


def read_cells(source: str, text: str, as_written: bool = False) -> Iterator[tuple[int, list[str]]]:
    """Yield (line number, cells) for each non-empty record. Cells are stripped and normalised to Unicode NFC.

    Args:
        source: the file name, for error messages.
        text: the file's content.
        as_written: whether to keep decimal commas. By default they become points, unless the separator is a comma.

    Raises:
        InputError: a quotation mark is missing or misplaced.
    """
    text = normalize("NFC", text)
    separator = separator_of(text)
    reader = csv.reader(StringIO(text, newline=""), delimiter=separator, skipinitialspace=True, strict=True)

    line = 1
    try:
        for cells in reader:
            cells = [cell.strip() for cell in cells]
            if separator != "," and not as_written:
                cells = [with_decimal_point(cell) for cell in cells]

            declares_separator = line == 1 and _SEPARATOR_LINE.match(text)
            if any(cells) and not declares_separator:
                yield line, cells
            line = reader.line_num + 1
    except csv.Error as error:
        raise InputError(source, f"line {line}", str(error), "a line of CSV") from None


def read_records(source: str, text: str, as_written: bool = False) -> Iterator[tuple[int, dict[str, str]]]:
    """Like `read_cells`, but yield each record below the header as a mapping from column name to cell.

    Columns without a name are left out.

    Raises:
        InputError: two columns have the same name, or a line has more or fewer cells than the header, or a
            number such as 1,200 could be read in two ways.
    """
    if separator_of(text) != ",":
        _validate_unambiguous_numbers(source, text)

    records = read_cells(source, text, as_written)
    header_line, header = next(records, (1, []))
    for name, count in Counter(header).items():
        if name and count > 1:
            raise InputError(source, f"line {header_line}, column", name, "each column once")

    for line, cells in records:
        if len(cells) < len(header) or any(cells[len(header) :]):
            raise InputError(source, f"line {line}", f"{len(cells)} cells", f"{len(header)}, as in the header")
        yield line, {name: cell for name, cell in zip(header, cells, strict=False) if name}


def with_decimal_point(cell: str) -> str:
    """Convert a decimal comma in a number to a decimal point. Other text is returned unchanged."""
    match = _DECIMAL_COMMA.fullmatch(cell)
    if match is None:
        return cell

    integer_part = match[1].replace(".", "")  # drop thousands separators
    return f"{integer_part}.{match[2]}"


def _validate_unambiguous_numbers(source: str, text: str) -> None:
    """Raise InputError if a number would be read as a decimal, but its mark may separate thousands.

    A table uses decimal commas if one of its numbers can only be read that way, such as 7,5. Then 1.200 is suspect.
    Otherwise 1,200 is suspect, except between semicolons, which spreadsheets use when the comma is the decimal mark.
    """
    cells = [(line, cell) for line, record in read_cells(source, text, as_written=True) for cell in record]
    uses_decimal_commas = any(
        _DECIMAL_COMMA.fullmatch(cell) and not _THOUSANDS_OR_DECIMALS.fullmatch(cell) for _, cell in cells
    )
    if not uses_decimal_commas and separator_of(text) == ";":
        return

    suspect_mark = "." if uses_decimal_commas else ","
    for line, cell in cells:
        match = _THOUSANDS_OR_DECIMALS.fullmatch(cell)
        if match and match["mark"] == suspect_mark:
            readings = f"{cell.replace(suspect_mark, '')} or {cell}0"
            raise InputError(source, f"line {line}", cell, f"a number that has only one reading: write {readings}")


def read_json_lines(source: str, text: str, may_be_unfinished: bool = False) -> Iterator[tuple[int, dict[str, object]]]:
    """Yield the line number and the object of each line. Raises InputError for a line that holds no JSON object.

    With `may_be_unfinished`, an unfinished last line is skipped, such as a running or killed writer leaves.
    """
    lines = text.split("\n")  # `splitlines` would also split at characters that JSON allows within strings
    for number, line in enumerate(lines, start=1):
        if not line.strip():
            continue

        try:
            fields = json.loads(line)
        except (ValueError, RecursionError):
            if may_be_unfinished and number == len(lines) and line.startswith("{"):
                return
            fields = None

        if not isinstance(fields, dict):
            raise InputError(source, f"line {number}", line, "one JSON object per line")
        yield number, fields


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
