"""Reader of tables as people export them: CSV with commas, semicolons or tabs, in the encodings of spreadsheets."""

import csv
import re
from collections import Counter
from collections.abc import Iterator
from io import StringIO
from unicodedata import normalize

from allocenv.utils.errors import InputError

_NAMED = re.compile(r'"?sep=(.)')  # Excel's way to name the separator
_QUOTED = re.compile(r'"[^"]*"')
_DECIMAL_COMMA = re.compile(r"([+-]?(?:\d+|\d{1,3}(?:\.\d{3})+)),(\d+)")


def separator_of(text: str) -> str:
    """Return what separates the cells of a table: what its first line tells or has."""
    if named := _NAMED.match(text):
        return named[1]
    first = _QUOTED.sub("", text[: 1 << 16]).lstrip("\r\n ").partition("\n")[0]
    return next((mark for mark in "\t;" if mark in first), ",")


def read_cells(source: str, text: str, as_written: bool = False) -> Iterator[tuple[int, list[str]]]:
    """Yield the number of the line and the cells of each record. Empty lines are skipped.

    Cells have no blanks around them, and letters are composed (NFC). Where commas do not separate, numbers may have
    decimal commas, and are given with a point, unless `as_written`.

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
            if any(cells) and not (line == 1 and _NAMED.match(text)):
                yield line, cells
            line = reader.line_num + 1
    except csv.Error as error:
        raise InputError(source, f"line {line}", str(error), "a line of CSV") from None


def read_records(source: str, text: str, as_written: bool = False) -> Iterator[tuple[int, dict[str, str]]]:
    """Yield the number of the line and the cells by column of each record below the header, as `read_cells` does.

    Columns without a name are left out.

    Raises:
        InputError: two columns have the same name, or a line has more or fewer cells than the header.
    """
    records = read_cells(source, text, as_written)
    start, header = next(records, (1, []))
    for name, times in Counter(header).items():
        if name and times > 1:
            raise InputError(source, f"line {start}, column", name, "each column once")
    for line, cells in records:
        if len(cells) < len(header) or any(cells[len(header) :]):
            raise InputError(source, f"line {line}", f"{len(cells)} cells", f"{len(header)}, as in the header")
        yield line, {name: cell for name, cell in zip(header, cells, strict=False) if name}


def with_decimal_point(cell: str) -> str:
    """Return a number with a decimal comma as one with a point; other text unchanged."""
    found = _DECIMAL_COMMA.fullmatch(cell)
    return f"{found[1].replace('.', '')}.{found[2]}" if found else cell
