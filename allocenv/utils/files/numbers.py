"""Numbers as spreadsheets write them: with a decimal comma, or with marks between the thousands."""

import re
from collections.abc import Iterable
from dataclasses import replace

from allocenv.utils.files.columns import Table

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


def with_plain_numbers(table: Table, names: Iterable[str]) -> Table:
    """Return the table with `plain_number` applied to those of these columns that it has.

    Raises:
        InputError: the mark in a number such as 1,200 may separate thousands.
    """
    if not table.separator:  # JSON and Parquet have one notation
        return table

    columns = dict(table.columns)
    for name in filter(columns.__contains__, names):
        if table.separator != "," or _UNUSUAL_MARK.search(";".join(columns[name].values)):
            _validate_one_reading(table, name)
            columns[name] = columns[name].map(plain_number)
    return replace(table, columns=columns)


def _validate_one_reading(table: Table, name: str) -> None:
    column = table.columns[name]
    doubtful = list(filter(None, map(_THOUSANDS_OR_DECIMALS.fullmatch, column.values)))
    decimal_mark = _decimal_mark(table) if doubtful else ""

    for match in doubtful:
        if match["mark"] != decimal_mark:
            readings = f"{match.string.replace(match['mark'], '')} or {match.string}0"
            is_other_cell = column.convert(match.string.__ne__, bool)
            table.validate(name, is_other_cell, f"a number that has only one reading: write {readings}")


def _decimal_mark(table: Table) -> str:
    """Return the decimal mark that numbers such as 7,5 show, or else the one that goes with the separator."""
    for mark, pattern in ((",", _DECIMAL_COMMA), (".", _DECIMAL_POINT)):
        for column in table.columns.values():
            if not all(map(_THOUSANDS_OR_DECIMALS.fullmatch, filter(pattern.fullmatch, column.values))):
                return mark
    return "," if table.separator == ";" else "."
