"""What the first lines of a text trace show: its separator, its header, and whether a description fits it."""

import math
import re
from collections.abc import Sequence
from statistics import mode
from typing import NamedTuple

from allocenv.problems.storage.readers.columns import SKIPPED, Columns, parse_columns
from allocenv.problems.storage.readers.files import read_first_lines
from allocenv.problems.storage.readers.parsing import OTHER_OPERATION, pack_code
from allocenv.utils.errors import InputError

SAMPLE_LINES = 50


class Sample(NamedTuple):
    """The first requests of a text trace."""

    separator: str  # a space stands for any run of spaces and tabs
    header_lines: int  # before the first request
    rows: list[list[str]]  # the fields of each request

    @property
    def n_fields(self) -> int:
        """The number of fields that most rows have."""
        return mode(len(row) for row in self.rows)


def read_sample(path: str, numeric_columns: Sequence[int] = (), header_lines: int = 0) -> Sample:
    """Return the first requests of a file; none if no line looks like one.

    The first request is the first line after `header_lines` with a number in one of the `numeric_columns`, or in any
    column if none is given.
    """
    lines = read_first_lines(path)
    for start, line in enumerate(lines[header_lines:], header_lines):
        fields = split_fields(line)
        if numeric_columns:
            fields = [field for index, field in enumerate(fields) if index in numeric_columns]

        has_number = any(not math.isnan(number_in(field)) for field in fields)
        if has_number and not line.startswith("#"):
            following = lines[start : start + SAMPLE_LINES]
            rows = [split_fields(text) for text in following if text.strip() and not text.startswith("#")]
            return Sample(_find_separator(line), start, rows)

    return Sample(_find_separator(lines[0]), header_lines=0, rows=[])


def columns_for_file(path: str, description: str, header_lines: int = 0, complete: bool = False) -> Columns:
    """Return the described columns, with the separator and the header that the file has.

    Args:
        path: the trace.
        description: in the syntax of `--columns`.
        header_lines: the number of lines that are known to precede the first request.
        complete: whether the description lists every column of the file.

    Raises:
        ValueError: the description is invalid, lacks the offset or the size, or does not fit the file.
    """
    columns = parse_columns(description)
    numeric_columns = [columns.roles.index("offset"), columns.roles.index("size")]

    sample = read_sample(path, numeric_columns, header_lines)
    if not sample.rows:
        raise InputError(path, "first lines", read_first_lines(path)[0], f"requests with the columns {description}")
    if "op:" in description:
        _validate_codes(path, description, columns, sample)

    n_fields = sample.n_fields
    splits_at_spaces = sample.separator == " "
    if complete:
        n_columns = len(columns.roles)
        has_process_name = splits_at_spaces and SKIPPED in columns.roles[: min(numeric_columns)]  # may contain spaces
        if n_fields < n_columns or (n_fields > n_columns and not has_process_name):
            raise InputError(path, "columns", n_fields, f"{n_columns}: {description}")
        n_fields = n_columns

    return columns._replace(
        separator=sample.separator, header_lines=sample.header_lines, n_words=n_fields if splits_at_spaces else 0
    )


def split_fields(line: str) -> list[str]:
    """Return the fields of a line, without spaces and quotes."""
    separator = _find_separator(line)
    fields = line.split() if separator == " " else line.split(separator)
    return [field.strip().strip('"') for field in fields]


def number_in(field: str) -> float:
    """Return the number in a field, which may have a decimal comma; NaN if there is none."""
    try:
        return float(field.replace(",", "."))
    except ValueError:
        return math.nan


def _find_separator(line: str) -> str:
    separator = max(";|,", key=line.count)
    if separator not in line:
        return " "

    # Between spaces, commas may be part of numbers: the device `253,2`, or a decimal comma.
    words = line.split()
    commas_are_in_numbers = all(re.fullmatch(r"\d+,\d+", word) for word in words if "," in word)
    if separator == "," and len(words) > 2 and commas_are_in_numbers:
        return " "
    return separator


def _validate_codes(path: str, description: str, columns: Columns, sample: Sample) -> None:
    """Raise ValueError if the user's codes of reads and writes do not fit the first rows."""
    index = columns.roles.index("op")
    codes = {pack_code(row[index]): row[index] for row in sample.rows if index < len(row)}
    unnamed = codes.keys() - columns.operations.keys()

    # With `op:0=read`, any other code is a write, which is wrong if there is a third one, such as that of a trim.
    unnamed_are_requests = columns.default_operation != OTHER_OPERATION
    if len(unnamed) > 1 and (unnamed_are_requests or len(unnamed) == len(codes)):
        examples = ", ".join(sorted(codes.values())[:5])
        raise ValueError(
            f"{path}: expected the codes of reads and of writes among those of column {index + 1}, {examples}; "
            f"got the columns {description}."
        )
