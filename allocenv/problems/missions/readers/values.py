"""Parsers for the values of a mission file's fields.

Each parser takes the file name, the value's location in the file, and the raw value from JSON or a table. It returns
the parsed value, or raises InputError.
"""

import math
import re
from collections.abc import Callable
from typing import Literal

from allocenv.utils.errors import InputError

type Parser = Callable[[str, str, object], object]

MAX_NUMBER = 1e9  # the largest cost, value, duration or coordinate
MAX_TIMESTAMP = 1e13  # times above MAX_NUMBER are Unix timestamps, in seconds or milliseconds

_CLOCK_TIME = re.compile(
    r"(?P<hours>\d{1,2}):(?P<minutes>[0-5]\d)(?::(?P<seconds>[0-5]\d))?"
    r"(?: ?(?P<half>[AaPp])[Mm])?"
)
_WINDOW_SEPARATOR = re.compile(r"[;\N{EN DASH}-]")


class PositionalAmounts(dict[str, float]):
    """Amounts that were given as a list. Their positions, from 1, serve as the names of the abilities."""


def is_clock_time(value: object) -> bool:
    """Return whether a time, or a window, is written with hours and minutes."""
    return ":" in str(value)


def parse_number(source: str, where: str, value: object) -> float:
    """Return a finite number, which may be given as text."""
    number = _to_float(value)
    if not math.isfinite(number):
        raise InputError(source, where, value, "a finite number")
    if abs(number) > MAX_NUMBER:
        raise InputError(source, where, value, "at most 1e9")
    return number


def parse_amount(source: str, where: str, value: object) -> float:
    """Return a non-negative number."""
    number = parse_number(source, where, value)
    if number < 0:
        raise InputError(source, where, value, "a number of at least 0")
    return number


def parse_count(source: str, where: str, value: object) -> int:
    """Return a non-negative integer."""
    if isinstance(value, str) and not value.isdecimal():
        raise InputError(source, where, value, "a whole number")

    number = parse_amount(source, where, value)
    if not number.is_integer():
        raise InputError(source, where, value, "a whole number")
    return int(number)


def parse_time(source: str, where: str, value: object) -> float:
    """Return a point in time: anything that `parse_duration` accepts, or a Unix timestamp."""
    if MAX_NUMBER < _to_float(value) <= MAX_TIMESTAMP:
        return _to_float(value)
    return parse_duration(source, where, value)


def parse_duration(source: str, where: str, value: object) -> float:
    """Return a non-negative number, or a clock time converted to minutes since midnight."""
    if not is_clock_time(value):
        return parse_amount(source, where, value)

    clock = _CLOCK_TIME.fullmatch(value) if isinstance(value, str) else None
    if clock is None:
        raise InputError(source, where, value, "a time such as 08:30 or 2:30 PM")

    hours = int(clock["hours"])
    if clock["half"]:
        is_afternoon = clock["half"] in "pP"
        hours = hours % 12 + (12 if is_afternoon else 0)
    return 60.0 * hours + int(clock["minutes"]) + int(clock["seconds"] or 0) / 60


def parse_window(source: str, where: str, value: object) -> tuple[float, float]:
    """Return the start and end of a window: a list of two times, or a string such as `0;240` or `08:00-12:00`."""
    if isinstance(value, list) and len(value) == 1:  # a list of one window
        return parse_window(source, where, value[0])

    ends = _WINDOW_SEPARATOR.split(value) if isinstance(value, str) else value
    if isinstance(ends, list) and (len(ends) > 2 or any(_is_window(end) for end in ends)):
        raise InputError(source, where, value, "one window, from and to: several are not supported")
    if not isinstance(ends, list) or len(ends) != 2:
        raise InputError(source, where, value, "two times, such as 0;240 or 08:00-12:00")

    start, end = (parse_time(source, where, time.strip() if isinstance(time, str) else time) for time in ends)
    if start <= end:
        return start, end

    if not is_clock_time(value):
        raise InputError(source, where, value, "two times, the earlier one first")

    # Do not assume an overnight window: it would be unclear which day 01:00 means elsewhere in the file.
    hours, minutes = divmod(round(end), 60)
    expected = (
        f"the earlier time first. For a night, keep counting after midnight: {hours + 24}:{minutes:02d} here, and "
        "likewise all other times of the next day, such as 25:00 for 01:00"
    )
    raise InputError(source, where, value, expected)


def parse_text(source: str, where: str, value: object) -> str:
    """Return a name, which may be given as a number."""
    if not isinstance(value, str | int | float) or isinstance(value, bool) or value == "":
        raise InputError(source, where, value, "a name")
    return str(value)


def parse_names(source: str, where: str, value: object) -> list[str]:
    """Return a list of names, which may be given as a single name."""
    names = value if isinstance(value, list) else [value]
    return [parse_text(source, where, name) for name in names]


def parse_amounts(source: str, where: str, value: object) -> dict[str, float]:
    """Return the amount of each ability: from an object, a list of numbers, or names, which count 1 each."""
    names = [value] if isinstance(value, str) else value
    if isinstance(names, list) and names and all(_is_name(name) for name in names):
        return dict.fromkeys(names, 1.0)

    if isinstance(value, list) and value:
        amounts = PositionalAmounts()
        for index, amount in enumerate(value):
            amounts[str(index + 1)] = parse_amount(source, f"{where}[{index}]", amount)
        return amounts

    if isinstance(value, dict) and value:
        return {name: parse_amount(source, f"{where}, {name}", amount) for name, amount in value.items()}

    raise InputError(source, where, value, 'amounts of abilities: {"NAME": 1}, a list of numbers or names')


def parse_matrix(source: str, where: str, value: object) -> list[list[float]]:
    """Return a square matrix of travel times, with null converted to inf."""
    if not isinstance(value, list) or not value or not all(isinstance(row, list) for row in value):
        raise InputError(source, where, value, "a list of rows of travel times")
    for i, row in enumerate(value):
        if len(row) != len(value):
            raise InputError(source, f"{where}[{i}]", f"{len(row)} numbers", f"{len(value)}, the number of rows")

    matrix = []
    for i, row in enumerate(value):
        matrix.append([_parse_travel_time(source, f"{where}[{i}][{j}]", time) for j, time in enumerate(row)])
    return matrix


def parse_bool(source: str, where: str, value: object) -> bool:
    """Return true or false."""
    if not isinstance(value, bool):
        raise InputError(source, where, value, "true or false")
    return value


def parse_coordinates(source: str, where: str, value: object) -> str:
    """Return the name of a coordinate system."""
    if value not in ("plane", "lonlat"):
        raise InputError(source, where, value, "`plane` or `lonlat`")
    return str(value)


def parse_objective(source: str, where: str, value: object) -> Literal["finish", "travel"]:
    """Return the name of an objective."""
    if value == "finish":
        return "finish"
    if value == "travel":
        return "travel"
    raise InputError(source, where, value, "`finish` or `travel`")


def _parse_travel_time(source: str, where: str, value: object) -> float:
    return math.inf if value in (None, math.inf) else parse_amount(source, where, value)


def _to_float(value: object) -> float:
    """Convert a number or numeric string to a float, and anything else to NaN."""
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        return math.nan
    try:
        return float(value)
    except ValueError, OverflowError:
        return math.nan


def _is_name(value: object) -> bool:
    return isinstance(value, str) and value != "" and not math.isfinite(_to_float(value))


def _is_window(value: object) -> bool:
    return isinstance(value, list) or (isinstance(value, str) and "-" in value[1:])
