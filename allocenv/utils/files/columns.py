"""A table in memory, as columns with line numbers.

A column holds each distinct cell once. Most cells repeat, so that saves memory, and a reader converts few values.

Axes: R rows.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import count
from typing import Any

import numpy as np
from numpy.typing import DTypeLike, NDArray

from allocenv.utils.errors import InputError

EMPTY_CELLS = ("", None)
MAX_COMPARED_FRACTIONS = 10_000

# Spreadsheets write these in the user's language.
_TRUE_WORDS = ("true", "yes", "1", "1.0", "wahr", "ja", "vrai", "oui", "verdadero", "verdadeiro", "vero", "waar")
_FALSE_WORDS = ("false", "no", "0", "0.0", "falsch", "nein", "faux", "non", "falso", "onwaar")
_TRUTH_VALUES = dict.fromkeys(_TRUE_WORDS, True) | dict.fromkeys(_FALSE_WORDS, False)


def truth_value(cell: object) -> bool | None:
    """Return whether a cell means true or false, or None if it means neither."""
    return _TRUTH_VALUES.get(str(cell).lower())


def to_number(cell: Any) -> float:
    """Return the number in a cell, or NaN if it holds none."""
    try:
        return math.nan if isinstance(cell, bool) else float(cell)
    except TypeError, ValueError, OverflowError:
        return math.nan


def distinct_rows(*keys: NDArray[Any]) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Group the rows that agree in all keys, each [R]. Groups are numbered in the order of their first rows.

    Returns:
        The first row of each group, and the group of each row, [R].
    """
    # The rows of a group are often consecutive, so only the first row of each such run is sorted.
    starts = np.flatnonzero(_differs_from_previous(keys))
    order = np.lexsort([key[starts] for key in keys])
    is_first = _differs_from_previous([key[starts[order]] for key in keys])

    first_rows = starts[order[is_first]]  # the sort is stable
    by_first_row = np.argsort(first_rows)
    group_of_run = np.empty_like(order)
    group_of_run[order] = np.argsort(by_first_row)[np.cumsum(is_first) - 1]
    return first_rows[by_first_row], np.repeat(group_of_run, np.diff(starts, append=len(keys[0])))


def _differs_from_previous(keys: Sequence[NDArray[Any]]) -> NDArray[np.bool_]:
    differs = np.zeros(len(keys[0]), np.bool_)
    differs[:1] = True
    for key in keys:
        differs[1:] |= key[1:] != key[:-1]
    return differs


@dataclass(frozen=True)
class Column:
    """The cells of a column: texts or, from JSON and Parquet, any values."""

    values: list[Any]  # one may occur twice, or in no row
    codes: NDArray[np.int32]  # [R]  an index into `values`

    def __getitem__(self, row: int) -> Any:
        return self.values[self.codes[row]]

    def map(self, function: Callable[[Any], Any]) -> Column:
        """Return the column with the function applied to its cells."""
        return Column(list(map(function, self.values)), self.codes)

    def convert(self, function: Callable[[Any], Any], dtype: DTypeLike) -> NDArray[Any]:
        """Return the function's result for each cell, [R]."""
        results: NDArray[Any] = np.fromiter(map(function, self.values), dtype, len(self.values))[self.codes]
        return results

    def numbers(self, parse: Callable[[Any], float] = to_number) -> NDArray[np.float64]:
        """Return the cells as numbers, [R]. Unless they all are numbers, each goes through `parse`."""
        with suppress(TypeError, ValueError, OverflowError):
            if bool not in map(type, self.values):
                return self.convert(float, np.float64)
        return self.convert(parse, np.float64)

    def is_filled(self) -> NDArray[np.bool_]:
        """Return whether each cell has a value, [R]."""
        return self.convert(lambda cell: cell not in EMPTY_CELLS, np.bool_)

    def tolist(self) -> list[Any]:
        """Return the cells."""
        return list(map(self.values.__getitem__, self.codes.tolist()))


class ColumnBuilder:
    """Collects the cells of a column, a batch at a time, with one of the two methods."""

    def __init__(self) -> None:
        self._code_of: dict[Hashable, int] = defaultdict(count().__next__)
        self._value_of: dict[Hashable, object] = {}  # for the keys that are not their own value
        self._batches = [np.zeros(0, np.int32)]
        self._measurements: list[object] = []  # the last cells, which are not compared with others

    def add_texts(self, cells: Sequence[str]) -> None:
        """Add cells that are all texts. Comparing them ends once they prove to be ever new fractions."""
        if self._measurements or (len(self._code_of) > MAX_COMPARED_FRACTIONS and to_number(cells[0]) % 1 > 0):
            self._measurements += cells
        else:
            self._add_keys(cells)

    def add_values(self, cells: Sequence[object]) -> None:
        """Add cells of any type. Those that are no texts go by their `repr`, since Python equates 1, 1.0 and True."""
        keys = [cell if isinstance(cell, str) else (repr(cell),) for cell in cells]
        self._value_of.update((key, cell) for key, cell in zip(keys, cells, strict=True) if key is not cell)
        self._add_keys(keys)

    def build(self) -> Column:
        """Return the column."""
        values = [*map(self._value_of.get, self._code_of, self._code_of, strict=True), *self._measurements]
        return Column(
            values, np.concatenate([*self._batches, np.arange(len(self._code_of), len(values), dtype=np.int32)])
        )

    def _add_keys(self, keys: Sequence[Hashable]) -> None:
        self._batches.append(np.fromiter(map(self._code_of.__getitem__, keys), np.int32, len(keys)))


@dataclass(frozen=True)
class Table:
    """The rows of a file below its header."""

    source: str  # the file, for error messages
    columns: dict[str, Column]  # in the file's order
    lines: NDArray[np.int64]  # [R]  the line on which each row begins
    header_line: int
    separator: str = ""  # empty unless the file is CSV

    def __len__(self) -> int:
        return len(self.lines)

    def column(self, name: str | None) -> Column:
        """Return a column. If the table has none of this name, all its cells are None."""
        return self.columns[name] if name in self.columns else Column([None], np.zeros(len(self), np.int32))

    def select(self, rows: NDArray[np.bool_] | NDArray[np.int64]) -> Table:
        """Return the rows that a mask or an array of indices selects."""
        columns = {name: Column(column.values, column.codes[rows]) for name, column in self.columns.items()}
        return replace(self, columns=columns, lines=self.lines[rows])

    def records(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield the line of each row, and its cells by column. This is for readers that make an object of each row."""
        for line, *cells in zip(self.lines.tolist(), *map(Column.tolist, self.columns.values()), strict=True):
            yield line, dict(zip(self.columns, cells, strict=True))

    def error(self, row: int, name: str, expected: str) -> InputError:
        """Return the error for a cell. It names the line, the column and the value."""
        return InputError(self.source, f"line {self.lines[row]}, field {name}", self.column(name)[row], expected)

    def validate(self, name: str, is_valid: NDArray[np.bool_], expected: str) -> None:
        """Raise InputError for the first cell of a column that is not valid, given a mask [R]."""
        if not is_valid.all():
            raise self.error(int(is_valid.argmin()), name, expected)
