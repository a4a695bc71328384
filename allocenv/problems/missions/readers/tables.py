"""Converts the lines of a table of entities or tasks into the objects that a JSON mission would have.

Lists are separated by semicolons (`0;240`). Amounts are in the columns `ability_NAME`, `need_NAME` and `level_NAME`.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from allocenv.problems.missions.readers.fields import ENTITY_FIELDS, LONLAT_ALIASES, TASK_FIELDS, FieldSpec
from allocenv.problems.missions.readers.values import parse_amount, parse_amounts, parse_names, parse_text, parse_window
from allocenv.utils.errors import InputError
from allocenv.utils.files.columns import Table
from allocenv.utils.files.compressed import COMPRESSION_SUFFIXES
from allocenv.utils.files.headers import is_among
from allocenv.utils.files.io import open_text, read_text
from allocenv.utils.files.numbers import plain_number, with_plain_numbers
from allocenv.utils.files.tables import HEAD_CHARACTERS, read_table, read_table_content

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
    if not path.is_file():
        return True
    with open_text(str(path), read_table_content(path)) as text:
        return not text.read(HEAD_CHARACTERS).lstrip().startswith("{")


def read_mission_table(source: str, kind: TableKind, carry: Sequence[str]) -> Table:
    """Return the table in a file, with plain numbers. Raises InputError if it is malformed or empty."""
    fields = (*carry, *kind.fields, *LONLAT_ALIASES)
    is_listed = is_among(fields)

    def is_field(name: str) -> bool:
        return is_listed(name) or _AMOUNT_COLUMN.fullmatch(name) is not None

    table = read_table(source, read_table_content(source), fields, is_field)
    if len(table) == 0:
        raise InputError(source, "rows", 0, "at least one")

    # Between commas, "1,5" in a list may be two numbers.
    others = (parse_text, parse_names, *((parse_amounts, parse_window) if table.separator == "," else ()))
    numbers = [name for name, field in kind.fields.items() if field.parse not in others]
    return with_plain_numbers(table, [*numbers, *LONLAT_ALIASES, *filter(_AMOUNT_COLUMN.fullmatch, table.columns)])


def to_objects(table: Table, kind: TableKind) -> dict[str, dict[str, Any]]:
    """Return an object for each row of the table, keyed by its location, such as `line 2`. Raises InputError."""
    parser = _LineParser(table.source, kind, table.header_line, has_decimal_comma=table.separator != ",")
    return {f"line {line}": parser.parse(f"line {line}", cells) for line, cells in table.records()}


def output_separator(table: Table) -> str:
    """Return a plan.csv separator that suits the spreadsheet program that wrote this table."""
    if table.separator in (",", ";"):
        return table.separator

    # Spreadsheets do not split a .csv at tabs. Where the decimal mark is a comma, they split it at semicolons.
    return ";" if re.search(r"\d,\d", read_text(table.source)) else ","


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
                self._add_field(content, where, column, cell)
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

        amounts[ability] = parse_amount(self.source, f"{where}, {column}", cell or 0)

    def _add_field(self, content: dict[str, Any], where: str, column: str, cell: str) -> None:
        """Add the cell of any other column to `content`, unless it is empty."""
        if column in content:
            raise self._header_error(column, "each column once")
        if not cell:
            return

        field = self.kind.fields.get(LONLAT_ALIASES.get(column, column))
        content[column] = self._cell_value(cell, field)
        if field is not None and field.parse is parse_amounts and any("," in item for item in content[column]):
            expected = "names without commas, separated by semicolons"  # it may be one name, or two
            raise InputError(self.source, f"{where}, {column}", cell, expected)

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
        return cell

    def _normalise_decimal(self, text: str) -> str:
        return plain_number(text) if self.has_decimal_comma else text

    def _header_error(self, column: str, expected: str) -> InputError:
        return InputError(self.source, f"line {self.header_line}, column", column, expected)


def _split_list(cell: str) -> list[str]:
    return [item.strip() for item in cell.split(";") if item.strip()]
