"""Column descriptions for text traces, in the syntax of the `--columns` option.

Columns are listed from left to right, as in `time:s,op,offset:512,size`. Columns marked `-`, and any after the last
entry, are skipped.

    time:s|ms|us|ns|100ns        the arrival time; time:s also reads a time of day, such as 09:14:59.506
    time:ymd|dmy|mdy             the arrival time as a date and a time of day
    op[:CODE=read][:CODE=write]  R, Read, W or Write in any case, Linux's RA, WS, ..., or codes: op:0=read:1=write
    offset[:BYTES]               the start address; `offset:512` means that it is given in 512-byte sectors
    size[:BYTES]                 the request size, with an optional unit as for the offset
    volume                       a name or a number of a device, file or object; each has its own address space
    only:VALUE                   lines with another value are skipped; `only:D` keeps the rows of issued requests
"""

import re
from collections.abc import Mapping, Sequence
from itertools import product
from typing import NamedTuple

from allocenv.problems.storage.readers.parsing import (
    DATE_DMY,
    DATE_MDY,
    DATE_YMD,
    OTHER_OPERATION,
    UNKNOWN_OPERATION,
    pack_code,
)
from allocenv.problems.storage.readers.raw import SECTOR_BYTES, Units
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.utils.errors import UserError

SKIPPED = "-"  # the role of a column that is not read

# The power of 10 that converts a time to nanoseconds. Ticks of 100 ns are converted later, after the first timestamp
# has been subtracted, because Windows file times would overflow in nanoseconds.
TIME_SCALES = {"s": 9, "ms": 6, "us": 3, "ns": 0, "100ns": 0}
DATE_TYPES = {"ymd": DATE_YMD, "dmy": DATE_DMY, "mdy": DATE_MDY}

OPERATION_WORDS = {"r": READ, "read": READ, "w": WRITE, "write": WRITE}


def _linux_operations() -> dict[str, int]:
    """Return the operations as Linux's `blk_fill_rwbs` writes them, in lower case."""
    operations = {}

    # A flush may precede the operation. The flags after it are: force unit access, read-ahead, synchronous, metadata.
    for flags in product(("", "f"), ("", "a"), ("", "s"), ("", "m")):
        suffix = "".join(flags)
        operations[f"r{suffix}"] = READ
        operations[f"w{suffix}"] = WRITE
        operations[f"fw{suffix}"] = WRITE

    for discard_or_flush in ("d", "ds", "de", "des", "f", "fs", "ff", "ffs", "fn", "n"):
        operations[discard_or_flush] = OTHER_OPERATION
    return operations


OTHER_WORDS = ("discard", "trim", "unmap", "deallocate", "erase", "write_zeroes", "flush", "sync", "fsync", "datasync")
KNOWN_OPERATIONS = OPERATION_WORDS | _linux_operations() | dict.fromkeys(OTHER_WORDS, OTHER_OPERATION)


class TraceColumns(NamedTuple):
    """The columns of a text trace, and how its lines are laid out."""

    names: tuple[str, ...]  # shown in error messages
    roles: tuple[str, ...]  # time, op, offset, size, volume, only or SKIPPED
    time_unit: str  # a key of TIME_SCALES or DATE_TYPES
    units: Units
    operations: Mapping[int, int]  # maps a code packed by `pack_code` to its operation
    default_operation: int  # the operation for unknown codes
    required_value: str = ""  # of the column `only`
    separator: str = ","  # a space stands for any run of spaces and tabs
    reject_extra_fields: bool = False
    header_lines: int = 0  # the number of lines before the first request
    n_expected_words: int = 0  # words per line, used to detect process names that contain spaces; 0 disables this
    footer: bytes = b""  # the tracing tool's closing message, which is ignored
    is_time_of_day: bool = False  # whether the times are like 09:14:59.506
    decimal_sign: str = "."  # decides how a number such as 1,234 is read; empty if it is unknown
    thousands_sign: str = ""  # likewise
    empty_is_flush: bool = False  # whether the tool logs a flush as a request of size 0

    def is_count(self, role: str) -> bool:
        """Return whether a role's column counts bytes or sectors, so that its numbers have no fractions."""
        unit_bytes = {"offset": self.units.offset_bytes, "size": self.units.size_bytes}
        return role in unit_bytes and unit_bytes[role] <= SECTOR_BYTES


def parse_columns(description: str, names: Sequence[str] = (), reject_extra_fields: bool = False) -> TraceColumns:
    """Parse a column description.

    Args:
        description: the columns in `--columns` syntax; see the module docstring.
        names: the column names to show in error messages. Defaults to the roles.
        reject_extra_fields: whether a line with more fields than columns is invalid.

    Raises:
        UserError: the description is invalid, or lacks the offset or the size.
    """
    entries = [_parse_entry(entry.strip()) for entry in description.split(",")]
    roles = tuple(role for role, _ in entries)

    unique_roles = [role for role in roles if role not in (SKIPPED, "volume")]
    if len(set(unique_roles)) < len(unique_roles) or not {"offset", "size"} <= set(unique_roles):
        raise UserError(f"--columns: expected an offset and a size, and every role once; got {description!r}.")

    names = tuple(names) or roles
    name_by_role = dict(zip(roles, names, strict=True))
    argument_by_role = dict(entries)

    time_unit = argument_by_role.get("time", "ns")
    is_converted_to_ns = TIME_SCALES.get(time_unit) != 0
    units = Units(
        time_ns=100 if time_unit == "100ns" else 1,
        offset_bytes=int(argument_by_role["offset"] or 1),
        size_bytes=int(argument_by_role["size"] or 1),
        time_name=name_by_role.get("time", "") + (", ns" if is_converted_to_ns else ""),
        offset_name=name_by_role["offset"],
        size_name=name_by_role["size"],
    )

    operations, default_operation = _parse_operations(argument_by_role.get("op", ""))
    return TraceColumns(
        names,
        roles,
        time_unit,
        units,
        operations,
        default_operation,
        required_value=argument_by_role.get("only", ""),
        reject_extra_fields=reject_extra_fields,
    )


def _parse_entry(entry: str) -> tuple[str, str]:
    """Split an entry such as `offset:512` into its role and argument. Raises UserError if it is invalid."""
    if entry in ("", SKIPPED):
        return SKIPPED, ""
    if entry in ("op", "offset", "size", "volume"):
        return entry, ""

    role, _, argument = entry.partition(":")
    expected = "one entry per column, such as time:s,op,offset:512,size (- skips a column)"
    if role == "time":
        time_units = [*TIME_SCALES, *DATE_TYPES]
        is_valid = argument in time_units
        expected = f"a unit: time:{', time:'.join(time_units)}"
    elif role == "only":
        is_valid = argument != ""
    elif role == "op":
        is_valid = all(re.fullmatch(r".+=(read|write)", assignment) for assignment in argument.split(":"))
    else:
        is_valid = role in ("offset", "size") and re.fullmatch(r"0*[1-9][0-9]{0,9}", argument) is not None

    if not is_valid:
        raise UserError(f"--columns: expected {expected}; got {entry!r}.")
    return role, argument


def _parse_operations(assignments: str) -> tuple[dict[int, int], int]:
    """Parse assignments such as `0=read:1=write`. Return the operation for each code, and the default operation."""
    known_codes = {pack_code(code): operation for code, operation in KNOWN_OPERATIONS.items()}
    if not assignments:
        return known_codes, UNKNOWN_OPERATION

    user_codes = {}
    for assignment in assignments.split(":"):
        code, _, word = assignment.rpartition("=")
        user_codes[pack_code(code)] = OPERATION_WORDS[word]

    # If the user names only reads or only writes, every other code is the opposite.
    if WRITE not in user_codes.values():
        default_operation = WRITE
    elif READ not in user_codes.values():
        default_operation = READ
    else:
        default_operation = OTHER_OPERATION
    return known_codes | user_codes, default_operation
