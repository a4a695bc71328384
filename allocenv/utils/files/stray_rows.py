"""Refusing the rows of a table that may or may not be data: above its header, apart at its end, or with totals.

Axes: R rows.
"""

import math
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from allocenv.utils.errors import InputError
from allocenv.utils.files.columns import Column, Table, to_number
from allocenv.utils.files.headers import Header, is_among, n_filled
from allocenv.utils.files.numbers import plain_number

TYPICAL_ROWS = 20  # so many rows at the top show which columns hold numbers
MAX_NAME_WORDS = 3  # a longer text is a title, unless the data has such texts too
MIN_ADDENDS = 3  # a number is often the sum of two others by chance, as 60 minutes are of 30 and 30
SUM_TOLERANCE = 1e-3  # a spreadsheet saves its numbers as it shows them, which is rounded
MEAN_TOLERANCE = 0.05  # a mean is often shown as a whole number

_NO_VALUE = ("n/a", "na", "nan", "all")
_is_id = is_among(["id", "name"])

_CLOCK_TIME = re.compile(r"(\d+):(\d\d)(:\d\d)?")
_SAYS_TOTAL = re.compile(r"tota|\bsum|\bsomme\b|gesamt|ergebnis|razem|итого|[計计계]", re.IGNORECASE)
_TOTAL_LABEL = re.compile(
    r"^(?:(?:grand|cluster|overall|sub)[ -]?)?"
    r"(?:total(?:s|e|t|es)?|totaal|(?-i:Sum|SUM)|summe|gesamt(?:summe|ergebnis)?|итого|[合総总總][計计]|합계)"
    r"(?: (?:capacity|g[eé]n[eé]ral|geral|complessivo|\d+ \w+))?(?: ?\(.*\))? ?:?$",
    re.IGNORECASE | re.MULTILINE,
)
_SAYS_AVERAGE = re.compile(r"(averages?|avg\.?|mean|mittelwert|durchschnitt|moyenne) ?:?", re.IGNORECASE)


class _Sums(NamedTuple):
    """How many cells of each row are the sum of the other cells in their column. All arrays are [R]."""

    of_several: NDArray[np.int32]  # at least two other cells are not 0
    of_many: NDArray[np.int32]  # at least MIN_ADDENDS are
    of_subtotals: NDArray[np.int32]  # it is half of their sum, as if each group of rows had its own total
    has_other_number: NDArray[np.bool_]  # the row also has a number that is no such sum


def validate_title(table: Table, header: Header) -> None:
    """Raise InputError if a row above the header is filled like those below it, as after sorting a sheet."""
    if not (header.title and len(table)):
        return

    columns = list(table.columns.values())
    holds_numbers = [_holds_numbers(column) for column in columns]
    fewest_cells = int(np.sum([column.is_filled() for column in columns], axis=0).min())

    for line, cells in header.title.items():
        n_cells = n_filled(cells)
        if header.empty_line > line:  # sorting leaves no empty row, so this one must look just like data
            is_filled_alike = n_cells >= max(fewest_cells, 2)
        else:
            is_comment = n_cells == 1 and cells[0].startswith("#")
            is_filled_alike = not is_comment and (
                n_cells >= fewest_cells or (n_cells > 1 and len(cells) >= len(columns))
            )

            is_filled_alike |= n_cells == 1 and not is_comment and _may_be_lone_name(cells, header, columns)

        if is_filled_alike and _fits_columns(cells, holds_numbers):
            expected = (
                f"no data above the header, which is on line {header.line}. Move this row below it. "
                "If it is a title, keep it in one cell, and leave an empty row under it"
            )
            raise InputError(table.source, f"line {line}", ", ".join(filter(None, cells)), expected)


def validate_no_footer(table: Table, data_rows: NDArray[np.int64]) -> None:
    """Raise InputError if a lone cell stands apart below rows that all have several. It may be a remark, or data."""
    is_apart = np.diff(data_rows) > 1
    if is_apart.sum() == 1:
        start = int(is_apart.argmax()) + 1
        n_cells = np.sum([column.is_filled()[data_rows] for column in table.columns.values()], axis=0)
        if (n_cells[start:] == 1).all() and (n_cells[:start] > 1).all():
            row = data_rows[start]
            found = "".join(column[row] for column in table.columns.values())
            expected = "data, and no remark below the table. Remove it, or the empty row above it if it is data"
            raise InputError(table.source, f"line {table.lines[row]}", found, expected)


def validate_no_total_label(table: Table, header: Header) -> None:
    """Raise InputError for a row that is called Total, and has no other words. Its sums may be out of date.

    A customer of that name passes, since the row has an id before it, and so does a person with abilities.
    """
    last = len(table) - 1
    for position, (name, column) in enumerate(zip(header.names, table.columns.values(), strict=True)):
        labels = set(_TOTAL_LABEL.findall("\n".join(column.values)))
        for row in np.flatnonzero(column.convert(labels.__contains__, np.bool_)).tolist() if labels else ():
            cells = _cells(table, row)
            label = cells.pop(position)
            comes_first = not any(cell and title for cell, title in zip(cells, header.names[:position], strict=False))
            has_words = any(cell[:1].isalpha() and cell.casefold() not in _NO_VALUE for cell in cells)

            if (comes_first or _is_id(name)) and not has_words and last > 0 and (row == last or not label.islower()):
                expected = "data, and no row of totals. Remove it, or rename it if it is data"
                raise InputError(table.source, f"line {table.lines[row]}", label, expected)


def validate_no_totals(table: Table) -> None:
    """Raise InputError for a row that holds the sums of the others, whatever it is called.

    In the first or last row, the sums are enough. Elsewhere, or in a table so small that they may be chance, the row
    must also call itself a total. So a machine that is as large as the others together can stand among them.
    """
    if len(table) <= 2:
        return

    sums = _count_sums(table)
    last = len(table) - 1
    for row in np.flatnonzero(sums.of_several | sums.of_subtotals).tolist():
        label = next((cell for cell in _cells(table, row) if cell and not _is_number(cell)), "")
        has_only_sums = sums.of_several[row] and not sums.has_other_number[row]
        says_total = _SAYS_TOTAL.search(label) is not None

        if row == last:
            is_unlikely = sums.of_many[row] or (len(table) == 3 and _differ_in_proportions(table))
            is_totals = says_total or sums.of_many[row] > 1 or (has_only_sums and is_unlikely)
        elif row == 0:
            is_totals = sums.of_many[row] > 1 or (says_total and sums.of_several[row])
        else:
            is_totals = says_total and sums.of_many[row]

        if is_totals:
            remedy = "rename it" if says_total else "move it among the others"
            expected = f"data, but this row holds the sums of the other rows. Remove it, or {remedy} if it is data"
            found = label or ", ".join(filter(None, _cells(table, row)))
            raise InputError(table.source, f"line {table.lines[row]}", found, expected)


def validate_no_average(table: Table) -> None:
    """Raise InputError for a last row of averages. Only its label tells it from one of several equal rows."""
    label = next(filter(None, _cells(table, len(table) - 1)), "") if len(table) > 2 else ""
    if not _SAYS_AVERAGE.fullmatch(label):
        return

    # The row above it may hold the totals.
    columns = [numbers for numbers in _amounts(table) if numbers[-1] != 0]
    are_means = [np.isclose([each[:-1].mean(), each[:-2].mean()], each[-1], MEAN_TOLERANCE).any() for each in columns]
    if are_means and all(are_means):
        expected = "data, and no row of averages. Remove it, or move it among the others if it is data"
        raise InputError(table.source, f"line {table.lines[-1]}", label, expected)


def _count_sums(table: Table) -> _Sums:
    n_rows = len(table)
    of_several, of_many, of_subtotals = np.zeros((3, n_rows), np.int32)
    sums = _Sums(of_several, of_many, of_subtotals, has_other_number=np.zeros(n_rows, np.bool_))

    for numbers in _amounts(table):
        n_addends = np.count_nonzero(numbers) - 1
        with np.errstate(over="ignore", invalid="ignore"):
            others = numbers.sum() - numbers
            tolerance = SUM_TOLERANCE * np.abs(numbers)
            is_sum = np.abs(others - numbers) < tolerance
            sums.of_subtotals[-1] += n_addends > MIN_ADDENDS and abs(others[-1] / 2 - numbers[-1]) < tolerance[-1]

        sums.of_several[is_sum] += n_addends > 1
        sums.of_many[is_sum] += n_addends >= MIN_ADDENDS
        sums.has_other_number[~is_sum & (numbers != 0)] = True
    return sums


def _differ_in_proportions(table: Table) -> bool:
    """Return whether the rows are no multiples of each other. If they are, one sum implies all the others."""
    return bool(np.linalg.matrix_rank(np.array(list(_amounts(table)))) > 1)


def _amounts(table: Table) -> Iterator[NDArray[np.float64]]:
    """Yield each column of numbers, [R], with 0 for other cells. A first one that counts the rows is left out."""
    for position, column in enumerate(table.columns.values()):
        if not _holds_numbers(column):
            continue
        numbers = np.nan_to_num(column.numbers(_number_in), posinf=0.0, neginf=0.0)
        if position > 0 or not np.array_equal(numbers, numbers[0] + np.arange(len(numbers))):
            yield numbers


def _fits_columns(cells: Sequence[str], holds_numbers: Sequence[bool]) -> bool:
    """Return whether a row lies within the table, and has a number in a column of numbers if it fills any."""
    in_number_columns = [cell for cell, is_numeric in zip(cells, holds_numbers, strict=False) if cell and is_numeric]
    return not any(cells[len(holds_numbers) :]) and (not in_number_columns or any(map(_is_number, in_number_columns)))


def _may_be_lone_name(cells: Sequence[str], header: Header, columns: Sequence[Column]) -> bool:
    """Return whether a row with one cell may be data, such as a person without abilities.

    It may if the table needs no number in a row, or if the first column is sorted together with it and the header.
    """
    names = [columns[0][row] for row in range(min(len(columns[0].codes), TYPICAL_ROWS))]
    n_words, most_words = len(cells[0].split()), max(len(name.split()) for name in names)
    if n_words == 0 or _holds_numbers(columns[0]):
        return False

    needs_number = any(_holds_numbers(column) and column.is_filled().all() for column in columns)
    if len(cells) >= len(columns) and not needs_number:
        return n_words <= max(most_words, MAX_NAME_WORDS)

    keys = [name.casefold() for name in (cells[0], header.names[0], *names)]
    return n_words <= most_words and sorted(keys) in (keys, keys[::-1])


def _holds_numbers(column: Column) -> bool:
    cells = [cell for row in range(min(len(column.codes), TYPICAL_ROWS)) if (cell := column[row])]
    return 2 * sum(map(_is_number, cells)) > len(cells)


def _cells(table: Table, row: int) -> list[str]:
    return [column[row] for column in table.columns.values()]


def _is_number(cell: str) -> bool:
    return not math.isnan(_number_in(cell))


def _number_in(cell: str) -> float:
    """Return the number in a cell, the minutes of a time such as 1:30, or NaN."""
    if ":" in cell and (time := _CLOCK_TIME.fullmatch(cell)):
        return 60 * float(time[1]) + float(time[2])
    return to_number(plain_number(cell))
