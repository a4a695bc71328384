"""The notation of numbers in a text trace: which of the point and the comma is its decimal sign.

A number such as 1,234 has two readings, so the other numbers of the file have to decide.
"""

import math
import re
from collections.abc import Sequence

from allocenv.problems.storage.readers.columns import TraceColumns

OTHER_SIGN = {".": ",", ",": "."}
NUMERIC_ROLES = ("time", "offset", "size")

HEXADECIMAL = re.compile(r"0[xX][0-9a-fA-F]{1,16}")
UNGROUPED_THOUSANDS = re.compile(r"[0-9]{4,}")

# Numbers with thousands separators, by their decimal sign
GROUPED = {
    ".": re.compile(r"[1-9][0-9]{0,2}([,' ]|[^\x00-\x7f])[0-9]{3}(\1[0-9]{3})*(\.[0-9]*)?"),
    ",": re.compile(r"[1-9][0-9]{0,2}([.' ]|[^\x00-\x7f])[0-9]{3}(\1[0-9]{3})*(,[0-9]*)?"),
}


def readings(field: str) -> dict[str, float]:
    """Return the value of a field for each decimal sign with which it is a number."""
    if field.isdecimal():
        return dict.fromkeys(OTHER_SIGN, float(field))
    if HEXADECIMAL.fullmatch(field):
        return dict.fromkeys(OTHER_SIGN, float(int(field, 16)))

    values = {}
    for sign, other_sign in OTHER_SIGN.items():
        grouped = GROUPED[sign].fullmatch(field)
        digits = field.replace(grouped[1], "") if grouped else field
        if other_sign in digits:
            continue

        try:
            values[sign] = float(digits.replace(sign, "."))
        except ValueError:
            continue
    return values


def parse_float(field: str, decimal_sign: str = ".") -> float:
    """Parse a number, with the given decimal sign if it has two readings. Return NaN if the field is not a number."""
    values = readings(field)
    return values.get(decimal_sign, next(iter(values.values()), math.nan))


def with_notation(columns: TraceColumns, rows: Sequence[Sequence[str]]) -> TraceColumns:
    """Return the columns with the decimal and thousands signs that the rows show. A sign in doubt is left empty."""
    fields = [(role, field) for row in rows for role, field in zip(columns.roles, row, strict=False)]
    numbers = [(role, field, readings(field)) for role, field in fields if role in NUMERIC_ROLES]

    # Numbers such as 0,5 and 1.048.576 have only one reading. So has 4,096 where it counts bytes or sectors.
    decimal_signs = {sign for _, _, values in numbers if len(values) == 1 for sign in values}
    if not decimal_signs:
        counts = [values for role, _, values in numbers if columns.is_count(role) and len(values) == 2]
        decimal_signs = {OTHER_SIGN[sign] for values in counts for sign in values if not values[sign].is_integer()}

    if len(decimal_signs) == 1:
        sign = decimal_signs.pop()
        return columns._replace(decimal_sign=sign, thousands_sign=OTHER_SIGN[sign])
    if decimal_signs:
        return columns._replace(decimal_sign="")

    # A file that writes 4096 has no thousands separators. Quotes around a comma suggest a spreadsheet, however, in
    # which each column has its own notation.
    is_ungrouped = any(UNGROUPED_THOUSANDS.fullmatch(field) for _, field, _ in numbers)
    has_commas = any("," in field for _, field, _ in numbers)
    if is_ungrouped and has_commas and columns.separator != ",":
        return columns._replace(decimal_sign=",")

    # Semicolons separate the fields where the point may separate thousands.
    return columns._replace(decimal_sign="." if is_ungrouped or columns.separator != ";" else "")
