"""Inspecting the first lines of a text trace to find its separator and header, and to check a column description."""

import math
import re
from collections.abc import Sequence
from itertools import islice
from statistics import mode
from typing import NamedTuple

from allocenv.problems.storage.readers.columns import SKIPPED, TraceColumns, parse_columns
from allocenv.problems.storage.readers.files import read_first_lines
from allocenv.problems.storage.readers.notation import parse_float, readings, with_notation
from allocenv.problems.storage.readers.parsing import OTHER_OPERATION, pack_code
from allocenv.utils.display.shell import command_line
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.headers import n_filled, split_line

SAMPLE_LINES = 50
MAX_TITLE_FIELDS = 2  # as in `Week,12`

TIME_OF_DAY_PATTERN = re.compile(r"\d\d?:\d\d:\d\d([.,]\d+)?(Z| ?[AP]M)?", re.IGNORECASE)
# An empty row, or a comment. A cell such as #N/A or #REF! is none.
IGNORED_LINE = re.compile(r'[\s",;|]*$|#(?!(N[A-Z/]{1,2}|[A-Z/0]+[!?])([\s,;|]|$))')
QUOTED_FIELD = r'"(?:[^"]|"")*"'


class LineSample(NamedTuple):
    """The first requests of a text trace."""

    separator: str  # a space stands for any run of spaces and tabs
    header_lines: int  # the number of lines before the first request
    rows: list[list[str]]  # the fields of each request
    names: list[str]  # the fields of the last line above them that has any

    @property
    def n_fields(self) -> int:
        """The most common number of fields in a row."""
        return mode(len(row) for row in self.rows)


def read_sample(path: str, numeric_columns: Sequence[int] = (), header_lines: int = 0) -> LineSample:
    """Sample the first requests of a file. The sample has no rows if no line looks like a request.

    The first request is the first line after `header_lines` with a number in one of the `numeric_columns`, or in any
    column if none is given.
    """
    lines = read_first_lines(path)
    indices = [index for index in range(header_lines, len(lines)) if not IGNORED_LINE.match(lines[index])]
    separator = _choose_separator([lines[index] for index in indices], numeric_columns)

    for position, start in enumerate(indices):
        if _has_number(split_fields(lines[start], separator), numeric_columns):
            rows = [split_fields(lines[index], separator) for index in indices[position : position + SAMPLE_LINES]]
            is_title = n_filled(rows[0]) <= MAX_TITLE_FIELDS < n_filled(rows[-1]) and not readings(rows[0][0])
            if not is_title:
                rows_above = (split_fields(line, separator) for line in reversed(lines[:start]))
                return LineSample(separator, start, rows, names=next(filter(any, rows_above), []))

    return LineSample(separator, header_lines=0, rows=[], names=[])


def _has_number(fields: Sequence[str], columns: Sequence[int]) -> bool:
    """Return whether one of these columns holds a number, or any column if none is given."""
    numbers = (parse_float(field) for index, field in enumerate(fields) if index in columns or not columns)
    return not all(map(math.isnan, numbers))


def columns_for_file(
    path: str, description: str, header_lines: int = 0, require_all_columns: bool = False
) -> TraceColumns:
    """Parse a column description, and complete it with the separator, header and notation found in the file.

    Args:
        path: the trace file.
        description: the columns in `--columns` syntax.
        header_lines: the number of lines that are known to precede the first request.
        require_all_columns: whether to reject a file that has more or fewer columns than the description.

    Raises:
        UserError: the description is invalid, lacks the offset or the size, or does not fit the file.
    """
    columns = parse_columns(description)
    numeric_columns = [columns.roles.index("offset"), columns.roles.index("size")]

    sample = read_sample(path, numeric_columns, header_lines)
    if not sample.rows:
        raise InputError(path, "first lines", read_first_lines(path)[0], f"requests with the columns {description}")
    if "only" in columns.roles:
        sample = _with_required_value(path, columns, sample)
    if "op:" in description:
        _validate_codes(path, description, columns, sample)

    n_fields = sample.n_fields
    splits_at_spaces = sample.separator == " "
    if require_all_columns:
        n_columns = len(columns.roles)
        has_process_name = splits_at_spaces and SKIPPED in columns.roles[: min(numeric_columns)]  # may contain spaces
        has_surplus = n_fields > n_columns and any(any(row[n_columns:]) for row in sample.rows)
        if n_fields < n_columns or (has_surplus and not has_process_name):
            raise InputError(path, "columns", n_fields, f"{n_columns}: {description}")
        n_fields = n_columns

    columns = columns._replace(
        separator=sample.separator,
        header_lines=sample.header_lines,
        n_expected_words=n_fields if splits_at_spaces else 0,
    )
    columns = with_notation(
        columns, [row for row in sample.rows if len(row) == n_fields or (len(row) > n_fields and not row[-1])]
    )

    if "time" in columns.roles and columns.time_unit == "ns":
        _validate_whole_nanoseconds(path, description, columns, sample)
    if columns.time_unit == "s":
        index = columns.roles.index("time")
        times = [row[index] for row in sample.rows if index < len(row)]
        columns = columns._replace(is_time_of_day=holds_times_of_day(times))
    return columns


def holds_times_of_day(column: Sequence[str]) -> bool:
    """Return whether most fields are like 09:14:59.506."""
    return sum(TIME_OF_DAY_PATTERN.fullmatch(field) is not None for field in column) > len(column) / 2


def split_fields(line: str, separator: str) -> list[str]:
    """Return the fields of a line, without spaces and quotes. A quoted field may contain the separator."""
    if separator != " ":
        return split_line(line, separator)
    return [field.strip('"') for field in re.findall(rf"{QUOTED_FIELD}(?!\S)|\S+", line)]


def _choose_separator(lines: Sequence[str], numeric_columns: Sequence[int]) -> str:
    """Return the separator of most of the lines that look like requests."""
    if _are_tab_separated(lines[:SAMPLE_LINES], numeric_columns):
        return "\t"

    readable = ((line, _separator_of(line)) for line in lines)
    votes = (separator for line, separator in readable if _has_number(split_fields(line, separator), numeric_columns))
    return mode([*islice(votes, SAMPLE_LINES)][::-1] or [","])  # in a tie, the first line may be a title


def _are_tab_separated(lines: Sequence[str], numeric_columns: Sequence[int]) -> bool:
    """Return whether tabs alone divide the lines into the expected columns, rather than align them as spaces do."""
    rows = [split_line(line, "\t") for line in lines if "\t" in line]
    if 2 * len(rows) < len(lines) or not rows:
        return False

    width = mode(map(len, reversed(rows)))
    regular_rows = [row for row in rows if len(row) == width]
    columns = list(zip(*regular_rows, strict=True))
    is_filled = [any(column) for column in columns]

    has_gaps = is_filled != sorted(is_filled, reverse=True) or len(regular_rows) < 0.9 * len(rows) - 1
    has_numbers = all(index < width and any(map(readings, columns[index])) for index in numeric_columns)
    holds_several_fields = any(readings(re.split("[ ,;|]", field)[0]) and not readings(field) for field in rows[-1])
    return has_numbers and not has_gaps and not holds_several_fields


def _separator_of(line: str) -> str:
    """Return the separator that one request suggests; a space if it has only spaces and tabs."""
    line = re.sub(QUOTED_FIELD, "quoted", line)
    separator = max(";|,", key=line.count)
    if separator not in line:
        return " "
    if separator != ",":
        return separator

    # Between other separators, commas may be part of numbers: the device `253,2`, decimals or thousands.
    for other_separator, fields in ((";", line.split(";")), ("|", line.split("|")), (" ", line.split())):
        if len(fields) > 2 and all(_is_number_or_time(field.strip()) for field in fields if "," in field):
            return other_separator
    return separator


def _is_number_or_time(field: str) -> bool:
    return bool(readings(field) or TIME_OF_DAY_PATTERN.fullmatch(field))


def _validate_codes(path: str, description: str, columns: TraceColumns, sample: LineSample) -> None:
    """Raise UserError if the user's read and write codes do not match the sampled rows."""
    index = columns.roles.index("op")
    codes = {pack_code(row[index]): row[index] for row in sample.rows if index < len(row)}
    unknown_codes = codes.keys() - columns.operations.keys()

    # With `op:0=read`, every other code counts as a write. That is wrong if there is a third code, such as a trim.
    unknown_are_requests = columns.default_operation != OTHER_OPERATION
    if len(unknown_codes) > 1 and (unknown_are_requests or len(unknown_codes) == len(codes)):
        examples = ", ".join(sorted(codes.values())[:5])
        raise UserError(
            f"{path}: expected read and write codes that occur in column {index + 1}, {examples}; "
            f"got the columns {description}."
        )


def _with_required_value(path: str, columns: TraceColumns, sample: LineSample) -> LineSample:
    """Return the sample without the rows that the column `only` excludes, which may have other fields."""
    index = columns.roles.index("only")
    rows = [row for row in sample.rows if row[index : index + 1] == [columns.required_value]]
    return sample._replace(rows=rows or sample.rows)  # the value may first occur later in the file


def _validate_whole_nanoseconds(path: str, description: str, columns: TraceColumns, sample: LineSample) -> None:
    """Raise InputError if most times have decimals. No tracer measures that finely, so their unit is a larger one."""
    index = columns.roles.index("time")
    fields = [row[index].removesuffix(":") for row in sample.rows if index < len(row)]
    numbers = [parse_float(field, columns.decimal_sign) for field in fields]
    times = [time for time in numbers if math.isfinite(time)]

    fractional_times = [time for time in times if not time.is_integer()]
    if len(fractional_times) > len(times) / 2:
        other_columns = description.replace("time:ns", "time:ms")
        expected = (
            "whole nanoseconds; if these are milliseconds, as in the traces of DiskSim and SSDsim, "
            f"use --columns {command_line(other_columns)} (or time:us, time:s)"
        )
        raise InputError(path, "time of most requests", fractional_times[0], expected)
