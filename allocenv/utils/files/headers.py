"""Finding the header of a table below any title, and with it the separator. Matching its names to a reader's fields."""

import csv
import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

from allocenv.utils.errors import InputError

SEPARATORS = (",", ";", "\t", "|")
MAX_TOP_ROWS = 50  # the header is among this many rows that are not empty

_SEPARATOR_LINE = re.compile(r'"?sep=(.)')  # Excel's separator declaration
_WORD_BREAKS = re.compile(r"(?<=.)[\s_-]+(?=.)|[()\[\]]")


class Header(NamedTuple):
    """The header of a table."""

    line: int  # from 1
    separator: str
    names: list[str]  # as they are written; none if the text is empty
    title: dict[int, list[str]]  # the rows above it that are not empty, by line
    empty_line: int = 0  # the last empty row above it; 0 if there is none


def plain_name(name: str) -> str:
    """Return what the spellings of a name have in common, such as `memory_gib`, `Memory (GiB)` and `MEMORY-GIB`."""
    return _WORD_BREAKS.sub("", name.strip().casefold())


def is_among(fields: Iterable[str]) -> Callable[[str], bool]:
    """Return a function that tells whether a name is one of these fields, in any spelling."""
    plain_fields = set(map(plain_name, fields))
    return lambda name: plain_name(name) in plain_fields


def match_names(source: str, line: int, names: Sequence[str], fields: Iterable[str]) -> list[str]:
    """Return the names of a header, with those of `fields` spelt as they are there.

    If the header has a field's exact name, other spellings remain separate columns.

    Raises:
        InputError: two columns have the same name.
    """
    spellings = {plain_name(field): field for field in fields if field not in names}
    exact_names = set(fields)
    matched = [name if name in exact_names else spellings.get(plain_name(name), name) for name in names]

    for name, count in Counter(matched).items():
        if name and count > 1:
            raise InputError(source, f"line {line}, column", name, "each column once")
    return matched


def find_header(lines: Sequence[str], is_field: Callable[[str], bool]) -> Header:
    """Return the header among the first lines of a table, whatever separates its cells.

    It is the first row that names two fields. Failing that, it is a row that has only narrower ones above it,
    preferably with one field, or else with several cells.
    """
    declared = _SEPARATOR_LINE.match(lines[0]) if lines else None
    separators = (declared[1],) if declared else SEPARATORS
    readings = {separator: _split_rows(lines, separator) for separator in separators}

    # With the wrong separator, a line within a quoted cell looks like a row.
    row_starts = sorted(set.intersection(*(set(rows) for rows in readings.values())))
    row_starts = [line for line in row_starts if all(any(rows[line]) for rows in readings.values())]
    row_starts = row_starts[bool(declared) :][:MAX_TOP_ROWS]

    best = Header(1, separators[0], [], {})
    best_rank = (-1, False, 0, 0)
    for index, line in enumerate(row_starts):
        for separator, rows in readings.items():
            title = {above: rows[above] for above in row_starts[:index]}
            names = rows[line]
            n_fields = sum(map(is_field, set(filter(None, names))))
            n_names = n_filled(names)

            rank = (n_fields, n_fields == 0 and n_names > 1, -line, len(names))
            is_below_title = all(n_filled(cells) < max(n_names, 1 + n_fields) for cells in title.values())
            if rank > best_rank and (n_fields > 1 or is_below_title):
                best, best_rank = Header(line, separator, names, title), rank
        if best_rank[0] > 1:
            break

    empty_lines = [line for line, cells in readings[best.separator].items() if line < best.line and not any(cells)]
    return best._replace(empty_line=max(empty_lines, default=0))


def split_line(line: str, separator: str) -> list[str]:
    """Return the cells of one line, without spaces and quotes. A quoted cell may contain the separator."""
    return _split_rows([line], separator).get(1, [])


def n_filled(cells: Iterable[str]) -> int:
    """Return the number of cells that are not empty."""
    return sum(map(bool, cells))


def _split_rows(lines: Sequence[str], separator: str) -> dict[int, list[str]]:
    """Return the cells of each row by its first line. Misplaced quotes are tolerated, since a title may have them."""
    reader = csv.reader(lines, delimiter=separator, skipinitialspace=True)
    rows = {}
    line = 1
    with suppress(csv.Error):  # the rest is no CSV, which is reported when it is read
        for cells in reader:
            rows[line] = [cell.strip() for cell in cells]
            line = reader.line_num + 1
    return rows
