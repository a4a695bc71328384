"""Numbers as spreadsheets write them: with a decimal comma, or with marks between the thousands."""

import re
from collections.abc import Container, Iterable
from dataclasses import replace

from allocenv.utils.files.columns import Column, Table

_DECIMAL_COMMA = re.compile(r"([+-]?(?:\d+|\d{1,3}(?:[.'\s]\d{3})+)),(\d+(?:[eE][+-]?\d+)?)")
_DECIMAL_POINT = re.compile(r"[+-]?\d*\.\d+")
_GROUPED = re.compile(r"[+-]?[1-9]\d{0,2}(?P<mark>[.,'\N{RIGHT SINGLE QUOTATION MARK}\s])\d{3}(\1\d{3})*(\.\d+)?")
_THOUSANDS_OR_DECIMALS = re.compile(r"[+-]?[1-9]\d{0,2}(?P<mark>[.,])\d{3}")
_UNUSUAL_MARK = re.compile(r"\d[,'\N{RIGHT SINGLE QUOTATION MARK}\s]\d|\.\d{3}\.")


def plain_number(cell: str) -> str:
    """Return a number with a decimal point and without other marks; 1,200 becomes 1.200. Other text is unchanged."""
    if not _UNUSUAL_MARK.search(cell):
        return cell
    if match := _DECIMAL_COMMA.fullmatch(cell):
        return re.sub(r"[.'\s]", "", match[1]) + f".{match[2]}"
    if match := _GROUPED.fullmatch(cell):
        return cell.replace(match["mark"], "")
    return cell


def with_plain_numbers(table: Table, names: Iterable[str], whole: Container[str] = ()) -> Table:
    """Return the table with `plain_number` applied to those of the named columns that it has.

    Args:
        table: the table.
        names: the columns that hold numbers.
        whole: those of them that hold integers. There, 1,234 has only one reading.

    Raises:
        InputError: the mark in a number such as 1,200 may separate thousands.
    """
    if not table.separator:  # JSON and Parquet have one notation
        return table

    # Only these show the decimal mark: the 3.1 in a column of names is no number.
    numbers = replace(table, columns={name: table.columns[name] for name in names if name in table.columns})
    columns = dict(table.columns)
    for name in numbers.columns:
        text = "".join(columns[name].values)
        if table.separator != "," or not text.isascii() or any(mark in text for mark in ", '"):
            columns[name] = _with_one_reading(numbers, name, name in whole).map(plain_number)
    return replace(table, columns=columns)


def _with_one_reading(table: Table, name: str, is_whole: bool) -> Column:
    """Return a column in which a number such as 1,200 has decimals. Raises InputError if that is in doubt."""
    column = table.columns[name]
    matches = list(filter(None, map(_THOUSANDS_OR_DECIMALS.fullmatch, column.values)))
    decimal_mark = _decimal_mark(table) if matches else ""
    integers = {
        match.string: match.string.replace(match["mark"], "") for match in matches if match["mark"] != decimal_mark
    }

    if integers and not (is_whole and any(int(integer) % 1000 for integer in integers.values())):
        row = int(column.convert(integers.__contains__, bool).argmax())
        raise table.error(
            row, name, f"a number that has only one reading: write {integers[column[row]]} or {column[row]}0"
        )
    return column.map(lambda cell: integers.get(cell, cell))


def _decimal_mark(table: Table) -> str:
    """Return the decimal mark that numbers such as 7,5 show, or else the one that goes with the separator.

    It is empty between tabs or bars, which every locale uses.
    """
    for mark, pattern in ((",", _DECIMAL_COMMA), (".", _DECIMAL_POINT)):
        for column in table.columns.values():
            if not all(map(_THOUSANDS_OR_DECIMALS.fullmatch, filter(pattern.fullmatch, column.values))):
                return mark
    return {";": ",", ",": "."}.get(table.separator, "")
