"""Inspecting the first lines of a text trace to find its separator and header, and to check a column description."""

import math
import re
from collections.abc import Sequence
from statistics import mode
from typing import NamedTuple

from allocenv.problems.storage.readers.columns import SKIPPED, TraceColumns, parse_columns
from allocenv.problems.storage.readers.files import read_first_lines
from allocenv.problems.storage.readers.notation import parse_float, readings, with_notation
from allocenv.problems.storage.readers.parsing import OTHER_OPERATION, pack_code
from allocenv.utils.display.shell import command_line
from allocenv.utils.errors import InputError, UserError

SAMPLE_LINES = 50

TIME_OF_DAY_PATTERN = re.compile(r"\d\d?:\d\d:\d\d([.,]\d+)?(Z| ?[AP]M)?", re.IGNORECASE)
QUOTED_FIELD = r'"(?:[^"]|"")*"'


class LineSample(NamedTuple):
    """The first requests of a text trace."""

    separator: str  # a space stands for any run of spaces and tabs
    header_lines: int  # the number of lines before the first request
    rows: list[list[str]]  # the fields of each request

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
    for start, line in enumerate(lines[header_lines:], header_lines):
        if _looks_like_request(line, numeric_columns):
            sample_lines = lines[start : start + SAMPLE_LINES]
            rows = [split_fields(text) for text in sample_lines if text.strip() and not text.startswith("#")]
            return LineSample(_find_separator(line), start, rows)

    return LineSample(_find_separator(lines[0]), header_lines=0, rows=[])


def _looks_like_request(line: str, numeric_columns: Sequence[int]) -> bool:
    fields = split_fields(line)
    if numeric_columns:
        fields = [field for index, field in enumerate(fields) if index in numeric_columns]

    has_number = any(not math.isnan(parse_float(field)) for field in fields)
    return has_number and not line.startswith("#")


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
        if n_fields < n_columns or (n_fields > n_columns and not has_process_name):
            raise InputError(path, "columns", n_fields, f"{n_columns}: {description}")
        n_fields = n_columns

    columns = columns._replace(
        separator=sample.separator,
        header_lines=sample.header_lines,
        n_expected_words=n_fields if splits_at_spaces else 0,
    )
    columns = with_notation(columns, [row for row in sample.rows if len(row) == n_fields])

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


def split_fields(line: str) -> list[str]:
    """Return the fields of a line, without spaces and quotes. A quoted field may contain the separator."""
    separator = _find_separator(line)
    if '"' not in line:
        fields = line.split() if separator == " " else line.split(separator)
    elif separator == " ":
        fields = re.findall(rf"{QUOTED_FIELD}(?!\S)|\S+", line)
    else:
        field = rf"\s*{QUOTED_FIELD}\s*(?![^{separator}])|[^{separator}]*"
        fields = re.findall(rf"[{separator}]({field})", separator + line)
    return [field.strip().strip('"') for field in fields]


def _find_separator(line: str) -> str:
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
