"""Reader for text traces with one request per line, including the MSR, SPC and `table` formats."""

import os
import sys

import numpy as np

from allocenv.core import LongArray
from allocenv.problems.storage.readers.columns import DATE_TYPES, SKIPPED, TIME_SCALES, TraceColumns, parse_columns
from allocenv.problems.storage.readers.files import count_lines, read_first_lines, read_line_blocks
from allocenv.problems.storage.readers.notation import with_notation
from allocenv.problems.storage.readers.parsing import (
    AMBIGUOUS,
    COUNT,
    DATE_PARTS,
    ERROR_BEGIN,
    ERROR_CELL,
    ERROR_COLUMN,
    ERROR_END,
    ERROR_LINE,
    ERROR_RECORD_SIZE,
    ERROR_STATUS,
    EXTRA_FIELD,
    FILTER,
    MISSING_FIELD,
    NOT_A_DATE,
    NOT_A_NUMBER,
    NOT_A_TIME,
    NOT_AN_OPERATION,
    NUMBER,
    OPERATION,
    SKIP,
    TIME_OF_DAY,
    TOO_LARGE,
    VOLUME,
    LineFormat,
    parse_lines,
)
from allocenv.problems.storage.readers.raw import ErrorLog, FileContent, RawRequests, guess_block_bytes
from allocenv.problems.storage.readers.sampling import read_sample
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.headers import find_header, is_among, plain_name
from allocenv.utils.notes import Note, Weight

# The row of the parser's `values` array that holds each role
OUTPUT_ROWS = {"time": 0, "offset": 1, "size": 2, "op": 3, "volume": 4}
NO_OUTPUT_ROW = -1  # for skipped columns

HOUR_NS = 3600 * 10**9
DAY_NS = 24 * HOUR_NS

# MSR Cambridge (SNIA IOTTA 388). Both times are Windows file times, in units of 100 ns.
MSR = parse_columns(
    "time:100ns,volume,volume,op,offset,size,-",
    names=("Timestamp", "Hostname", "DiskNumber", "Type", "Offset", "Size", "ResponseTime"),
    reject_extra_fields=True,
)

# Storage Performance Council. The specification allows extra trailing fields.
SPC = parse_columns("volume,offset:512,size,op,time:s", names=("ASU", "LBA", "Size", "Opcode", "Timestamp"))


def table_columns(path: str) -> TraceColumns | None:
    """Return the columns of a `table` file, the format used in the data folder, or None if it is not one."""
    block_bytes = guess_block_bytes(path)
    entry_by_name = {
        "ts_ns": "time:ns",
        "ts_us": "time:us",
        "op": "op",
        "device": "volume",
        "offset_bytes": "offset",
        "offset_sector": "offset:512",
        "start_block": f"offset:{block_bytes}",
        "size_bytes": "size",
        "size_sectors": "size:512",
        "num_blocks": f"size:{block_bytes}",
    }
    header = find_header(read_first_lines(path), is_among(entry_by_name))
    entries = {plain_name(name): entry for name, entry in entry_by_name.items()}
    description = ",".join(entries.get(plain_name(name), SKIPPED) for name in header.names)

    try:
        columns = parse_columns(description, header.names)
    except UserError:
        return None
    return _with_layout(columns, header.separator, header.line, read_sample(path, header_lines=header.line).rows)


def read_table(path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read up to `limit` requests from a file in the `table` format."""
    columns = table_columns(path)
    if columns is None:
        expected = "column names, such as `ts_ns,op,offset_bytes,size_bytes`"
        raise InputError(path, "line 1", read_first_lines(path)[0], expected)
    return read_columns(columns, path, limit, errors)


def read_fixed_columns(columns: TraceColumns, path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Like `read_columns`, for a format such as MSR, whose files may have any separator and need no header."""
    sample = read_sample(path)
    return read_columns(_with_layout(columns, sample.separator, sample.header_lines, sample.rows), path, limit, errors)


def _with_layout(columns: TraceColumns, separator: str, header_lines: int, rows: list[list[str]]) -> TraceColumns:
    """Return a format's columns as one file has them. With commas, numbers are in the format's own notation."""
    columns = columns._replace(separator=separator, header_lines=header_lines)
    return columns if separator == "," else with_notation(columns, rows)


def read_columns(columns: TraceColumns, path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read requests from a text file with known columns.

    Args:
        columns: the file's columns and line layout.
        path: the trace file.
        limit: the maximum number of requests to read; None for all.
        errors: the log that invalid lines are reported to.
    """
    line_format = _line_format(columns)
    error_record = np.zeros(ERROR_RECORD_SIZE, np.int64)
    date_buffer = np.zeros(DATE_PARTS, np.int64)

    chunks = []
    total_non_requests = 0
    n_remaining = sys.maxsize if limit is None else limit
    for first_line, block in read_line_blocks(path, columns.header_lines):
        text = block.replace(columns.footer, b"")
        max_requests = min(n_remaining, count_lines(text))
        values = np.empty((len(OUTPUT_ROWS), max_requests), np.int64)
        line_numbers = np.empty(max_requests, np.int64)

        characters = np.frombuffer(text, np.uint8)
        n_requests, n_non_requests, n_invalid = parse_lines(
            characters, first_line, line_format, errors.skip_bad, values, line_numbers, error_record, date_buffer
        )
        if n_invalid > 0:
            errors.report(_to_input_error(path, columns, text, error_record), n_invalid)

        chunks.append(_to_requests(columns, values[:, :n_requests], line_numbers[:n_requests]))
        total_non_requests += n_non_requests
        n_remaining -= n_requests
        if n_remaining == 0:
            break

    requests = RawRequests.concatenate(chunks)
    notes = []
    if columns.is_time_of_day and requests.time is not None:
        days = _day_numbers(requests.time)
        requests = requests._replace(time=requests.time + days * DAY_NS)
        if days.any():
            remark = f"The times have no date and pass midnight, so they are read as {days.max() + 1} consecutive days."
            notes.append(Note(remark, Weight.SETTING))
    return FileContent(requests, columns.units, total_non_requests, tuple(notes))


def _day_numbers(time_of_day: LongArray) -> LongArray:
    """Return the day of each request, from 0, given the nanoseconds since midnight [T].

    A step back of over 12 hours begins a new day. Shorter ones remain, and are reported later as out of order.
    """
    steps = np.diff(time_of_day, prepend=time_of_day[:1])
    passes_midnight = steps < -12 * HOUR_NS
    is_logged_late = steps > 23 * HOUR_NS  # a request from before midnight, after one from the next day

    days: LongArray = np.cumsum(passes_midnight) - np.cumsum(is_logged_late)
    return days - int(days.min(initial=0))


def _line_format(columns: TraceColumns) -> LineFormat:
    """Convert the columns to the arrays that the compiled parser takes."""
    roles = columns.roles
    type_by_role = {
        "time": TIME_OF_DAY if columns.is_time_of_day else DATE_TYPES.get(columns.time_unit, NUMBER),
        "offset": COUNT if columns.is_count("offset") else NUMBER,
        "size": COUNT if columns.is_count("size") else NUMBER,
        "op": OPERATION,
        "volume": VOLUME,
        "only": FILTER,
        SKIPPED: SKIP,
    }
    time_scale = TIME_SCALES.get(columns.time_unit, 0)
    last_read_column = max(index for index, role in enumerate(roles) if role != SKIPPED)

    return LineFormat(
        column_types=np.array([type_by_role[role] for role in roles], np.int64),
        decimal_shifts=np.array([time_scale if role == "time" else 0 for role in roles], np.int64),
        output_rows=np.array([OUTPUT_ROWS.get(role, NO_OUTPUT_ROW) for role in roles], np.int64),
        n_required=last_read_column + 1,
        separator=ord(columns.separator),
        reject_extra_fields=columns.reject_extra_fields,
        n_expected_words=columns.n_expected_words,
        operation_codes=np.array(list(columns.operations), np.int64),
        operations=np.array([*columns.operations.values(), columns.default_operation], np.int64),
        required_value=np.array(list(os.fsencode(columns.required_value)), np.uint8),
        decimal_sign=ord(columns.decimal_sign or "\0"),
        thousands_sign=ord(columns.thousands_sign or "\0"),
        flush_column=roles.index("size") if columns.empty_is_flush else -1,
    )


def _to_requests(columns: TraceColumns, values: LongArray, line_numbers: LongArray) -> RawRequests:
    values_by_role = {role: values[row] for role, row in OUTPUT_ROWS.items() if role in columns.roles}
    return RawRequests(
        position=line_numbers,
        time=values_by_role.get("time"),
        offset=values_by_role["offset"],
        size=values_by_role["size"],
        is_write=values_by_role.get("op"),
        volume=values_by_role.get("volume"),
    )


def _to_input_error(path: str, columns: TraceColumns, text: bytes, error_record: LongArray) -> InputError:
    """Build an exception from the error record that `parse_lines` filled in for `text`."""
    names = columns.names
    expected_by_status = {
        MISSING_FIELD: f"{len(names)} fields: {', '.join(names)}",
        EXTRA_FIELD: f"{len(names)} fields",
        NOT_A_NUMBER: "a number",
        ERROR_CELL: "a value in place of the spreadsheet's error",
        TOO_LARGE: "a number below 2**63",
        AMBIGUOUS: (
            "a number with one reading, but the first lines do not show whether this one has decimals or thousands; "
            "remove the thousands separators, or write a fourth decimal"
        ),
        NOT_A_TIME: "a time of day, such as 09:14:59.506",
        NOT_AN_OPERATION: "R, Read, W or Write",
        NOT_A_DATE: "a date and a time of day, in the order given in --columns",
    }

    column = int(error_record[ERROR_COLUMN])
    column_name = names[column] if column < len(names) else "end"
    field = text[error_record[ERROR_BEGIN] : error_record[ERROR_END]].rstrip(b"\r").decode("utf-8", "replace")
    expected = expected_by_status[int(error_record[ERROR_STATUS])]
    return InputError(path, f"line {error_record[ERROR_LINE]}, {column_name}", field, expected)
