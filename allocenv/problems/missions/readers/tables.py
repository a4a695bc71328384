"""Converts the lines of a table of entities or tasks into the objects that a JSON mission would have.

Lists are separated by semicolons (`0;240`). Amounts are in the columns `ability_NAME`, `need_NAME` and `level_NAME`.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from allocenv.problems.missions.readers.fields import ENTITY_FIELDS, LONLAT_ALIASES, TASK_FIELDS, FieldSpec
from allocenv.problems.missions.readers.values import parse_amount, parse_amounts, parse_names, parse_text, parse_window
from allocenv.utils.errors import InputError
from allocenv.utils.files.compressed import COMPRESSION_SUFFIXES
from allocenv.utils.files.io import read_text
from allocenv.utils.files.tables import read_cells, read_records, separator_of, with_decimal_point

MAX_RECORDS = 100_000
TABLE_SUFFIXES = (".csv", ".tsv", ".txt")

_NUMBER = re.compile(r"[\d.,]+")
_AMOUNT_COLUMN = re.compile(
    r"(?:needs?|abilit(?:y|ies)|skills?|(?P<level>levels?))[_ -]+(?P<ability>.+)", re.IGNORECASE
)


class TableKind(NamedTuple):
    """What distinguishes a table of entities from a table of tasks."""

    fields: Mapping[str, FieldSpec]
    amount_field: str  # the field that collects columns such as `ability_NAME` or `need_NAME`
    empty_amount_is_zero: bool  # otherwise empty cells are skipped, so that the field's default can apply


ENTITY_TABLE = TableKind(ENTITY_FIELDS, amount_field="abilities", empty_amount_is_zero=True)
TASK_TABLE = TableKind(TASK_FIELDS, amount_field="needs", empty_amount_is_zero=False)


def is_table(path: Path) -> bool:
    """Return whether a file has the suffix of a table, and does not hold a JSON mission all the same."""
    uncompressed = path.with_suffix("") if path.suffix.lower() in COMPRESSION_SUFFIXES else path
    if uncompressed.suffix.lower() not in TABLE_SUFFIXES:
        return False
    return not (path.is_file() and read_text(path).lstrip().startswith("{"))


def read_table(source: str, text: str, kind: TableKind) -> dict[str, dict[str, Any]]:
    """Return an object for each line of the table, keyed by its location, such as `line 2`.

    Raises:
        InputError: the table is malformed, empty or too long.
    """
    header_line, _ = next(read_cells(source, text), (1, []))
    parser = _LineParser(source, kind, header_line, has_decimal_comma=separator_of(text) != ",")

    objects = {}
    for line, cells in read_records(source, text, as_written=True):
        where = f"line {line}"
        objects[where] = parser.parse(where, cells)
        if len(objects) > MAX_RECORDS:
            raise InputError(source, where, f"more than {MAX_RECORDS} rows", f"at most {MAX_RECORDS}")

    if not objects:
        raise InputError(source, "rows", 0, "at least one")
    return objects


def output_separator(text: str) -> str:
    """Return a plan.csv separator that suits the spreadsheet program that wrote this table."""
    separator = separator_of(text)
    if separator != "\t":
        return separator

    # Spreadsheets do not split a .csv at tabs. Where the decimal mark is a comma, they split it at semicolons.
    return ";" if re.search(r"\d,\d", text) else ","


@dataclass(frozen=True)
class _LineParser:
    """Converts the lines of one table into objects."""

    source: str
    kind: TableKind
    header_line: int
    has_decimal_comma: bool

    def parse(self, where: str, cells: Mapping[str, str]) -> dict[str, Any]:
        """Return the object for one line, given its cells by column name."""
        content: dict[str, Any] = {}
        for column, cell in cells.items():
            amount_column = _AMOUNT_COLUMN.fullmatch(column)
            if amount_column:
                self._add_amount(content, where, amount_column, cell)
            else:
                self._add_field(content, column, cell)
        return content

    def _add_amount(self, content: dict[str, Any], where: str, amount_column: re.Match[str], cell: str) -> None:
        """Add the cell of a column such as `need_electric` to the abilities, needs or levels in `content`."""
        if not cell and not self.kind.empty_amount_is_zero:
            return

        column = amount_column.string
        ability = amount_column["ability"]
        field_name = "levels" if amount_column["level"] else self.kind.amount_field
        amounts = content.setdefault(field_name, {})
        if not isinstance(amounts, dict):
            raise self._header_error(column, f"either such columns or `{field_name}`, not both")
        if ability in amounts:
            raise self._header_error(column, f"only one column for {ability!r} in `{field_name}`")

        amounts[ability] = parse_amount(self.source, f"{where}, {column}", self._normalise_decimal(cell) or 0)

    def _add_field(self, content: dict[str, Any], column: str, cell: str) -> None:
        """Add the cell of any other column to `content`, unless it is empty."""
        lowercase_name = column.lower()
        field = self.kind.fields.get(LONLAT_ALIASES.get(lowercase_name, lowercase_name))
        name = column if field is None else lowercase_name  # unknown columns keep their capitalisation
        if name in content:
            raise self._header_error(column, "each column once")

        if cell:
            content[name] = self._cell_value(cell, field)

    def _cell_value(self, cell: str, field: FieldSpec | None) -> str | list[str]:
        """Return the cell in the form that the field's parser expects."""
        if field is None or field.parse is parse_text:
            return cell
        if field.parse is parse_names:
            return _split_list(cell)
        if field.parse is parse_amounts:
            return [self._normalise_decimal(item) for item in _split_list(cell)]
        if field.parse is parse_window:
            return _NUMBER.sub(lambda number: self._normalise_decimal(number[0]), cell)
        return self._normalise_decimal(cell)

    def _normalise_decimal(self, text: str) -> str:
        return with_decimal_point(text) if self.has_decimal_comma else text

    def _header_error(self, column: str, expected: str) -> InputError:
        return InputError(self.source, f"line {self.header_line}, column", column, expected)


def _split_list(cell: str) -> list[str]:
    return [item.strip() for item in cell.split(";") if item.strip()]
