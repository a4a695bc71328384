"""Converts the lines of a table of entities or tasks into the objects that a JSON mission would have.

Lists are separated by semicolons (`0;240`). Amounts are in the columns `ability_NAME`, `need_NAME` and `level_NAME`.
"""

import re
from collections.abc import Mapping
from typing import Any

from allocenv.problems.task.readers.fields import ALIASES, Field
from allocenv.problems.task.readers.values import parse_amount, parse_amounts, parse_names, parse_text
from allocenv.utils.errors import InputError
from allocenv.utils.tables import read_records, separator_of, with_decimal_point

MAX_RECORDS = 100_000

_AMOUNT_COLUMN = re.compile(
    r"(?:needs?|abilit(?:y|ies)|skills?|(?P<level>levels?))[_ -]+(?P<ability>.+)", re.IGNORECASE
)


def read_table(source: str, text: str, fields: Mapping[str, Field]) -> dict[str, dict[str, Any]]:
    """Return an object for each line of the table, keyed by its location, such as `line 2`.

    Raises:
        InputError: the table is malformed, empty or too long.
    """
    has_decimal_comma = separator_of(text) != ","
    objects = {}
    for line, cells in read_records(source, text, as_written=True):
        where = f"line {line}"
        objects[where] = _line_to_object(source, where, cells, fields, has_decimal_comma)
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


def _line_to_object(
    source: str, where: str, cells: Mapping[str, str], fields: Mapping[str, Field], has_decimal_comma: bool
) -> dict[str, Any]:
    amount_field = "abilities" if "abilities" in fields else "needs"
    content: dict[str, Any] = {}

    for column, cell in cells.items():
        number = with_decimal_point(cell) if has_decimal_comma else cell

        amount_column = _AMOUNT_COLUMN.fullmatch(column)
        if amount_column:
            if cell or amount_field == "abilities":  # an entity with empty cells has nothing; a task gets the default
                name = "levels" if amount_column["level"] else amount_field
                amounts = content.setdefault(name, {})
                if not isinstance(amounts, dict):
                    raise InputError(source, "line 1, column", column, f"either such columns or `{name}`, not both")
                amounts[amount_column["ability"]] = parse_amount(source, f"{where}, {column}", number or 0)
            continue

        field = fields.get(ALIASES.get(column.lower(), column.lower()))
        name = column if field is None else column.lower()
        if name in content:
            raise InputError(source, "line 1, column", column, "each column once")
        if not cell:
            continue

        if field is None or field.parse is parse_text:
            content[name] = cell
        elif field.parse in (parse_names, parse_amounts):
            content[name] = [part.strip() for part in cell.split(";") if part.strip()]
        else:
            content[name] = number
    return content
