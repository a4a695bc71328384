"""The registry of block trace formats, and the entry points for reading a trace file.

To add a format that is a plain table, add a line to `layouts.py`. For any other, write a `Reader`, list it in `READERS`
and teach `detection.py` to recognise it. Every error names the file, the line or record, the field, its value and what
was expected.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias

from allocenv.problems.storage.readers.archives import validate_single_trace
from allocenv.problems.storage.readers.blktrace import files_of_recording, read_blktrace
from allocenv.problems.storage.readers.detection import detect_format
from allocenv.problems.storage.readers.event_logs import read_blkparse, read_iolog
from allocenv.problems.storage.readers.exports import read_iotrace, read_wpa
from allocenv.problems.storage.readers.headers import guess_columns
from allocenv.problems.storage.readers.layouts import LAYOUT_NAMES, read_layout
from allocenv.problems.storage.readers.raw import ErrorLog, FileContent
from allocenv.problems.storage.readers.records import BlockIds, Vscsi, read_oracle_general, read_records, read_vscsi
from allocenv.problems.storage.readers.repeated_rows import without_repeated_rows
from allocenv.problems.storage.readers.sampling import columns_for_file
from allocenv.problems.storage.readers.text import MSR, SPC, read_columns, read_table
from allocenv.problems.storage.readers.validation import (
    build_trace,
    clock_warning,
    sort_warning,
    validate_requests,
    validate_sector_alignment,
)
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.names import data_name

#: (path, the maximum number of requests or None, where to report invalid lines or records) -> the file's content
Reader: TypeAlias = Callable[[str, int | None, ErrorLog], FileContent]

READERS: dict[str, Reader] = {
    "blkparse": read_blkparse,
    "blktrace": read_blktrace,
    "fio_iolog2": read_iolog,
    "fio_iolog3": read_iolog,
    "iotrace": read_iotrace,
    "msr": partial(read_columns, MSR),
    "oracle_general": read_oracle_general,
    "spc": partial(read_columns, SPC),
    "table": read_table,
    "u32le": partial(read_records, BlockIds()),
    "vscsi": read_vscsi,
    "vscsi1": partial(read_records, Vscsi(version=1)),
    "vscsi2": partial(read_records, Vscsi(version=2)),
    "wpa": read_wpa,
    **{name: partial(read_layout, name) for name in LAYOUT_NAMES},
}

# In these formats, a column given in sectors is easily mistaken for bytes, and one unit of time for another.
TABULAR_FORMATS = ("columns", "iotrace", "msr", "spc", "table", "wpa", *LAYOUT_NAMES)


@dataclass(frozen=True)
class ReadResult:
    """A trace, and a report of what was skipped in its file."""

    trace: Trace
    format: str
    n_skipped: int = 0  # the invalid lines or records skipped because of `skip_bad`
    first_error: str = ""  # the message for the first of them
    n_non_requests: int = 0  # valid lines or records that are neither reads nor writes
    note: str = ""  # a remark to show to the user


def read_trace(path: str | os.PathLike[str], format: str | None = None, **options: Any) -> Trace:
    """Read a trace file. See `read_requests` for the options and errors."""
    return read_requests(path, format, **options).trace


def read_requests(
    path: str | os.PathLike[str],
    format: str | None = None,
    *,
    max_requests: int | None = None,
    skip_bad: bool = False,
    sort: bool = False,
    columns: str | None = None,
) -> ReadResult:
    """Read a trace file, and report what was skipped.

    Args:
        path: the file, which may be compressed with gzip, bzip2, xz or zstd, or be a tar or zip archive of one trace.
        format: a key of `READERS`; None to detect it from the file's content and name.
        max_requests: stop after this many reads and writes.
        skip_bad: skip and count invalid lines or records instead of raising an error.
        sort: sort the requests by time, for files that record them on completion.
        columns: a description of a text file's columns, in place of a format; see `columns.py`.

    Raises:
        UserError: the options are invalid.
        InputError: the file is invalid.
    """
    if max_requests is not None and max_requests < 1:
        raise UserError(f"Expected max_requests >= 1, got {max_requests}.")
    if columns is not None and format is not None:
        raise UserError(f"--columns: cannot be combined with --format, got {format!r}.")

    path = files_of_recording(os.fspath(path))[0]
    validate_single_trace(path)
    format, reader, header_note = _choose_reader(path, format, columns)

    errors = ErrorLog(skip_bad)
    content = reader(path, max_requests, errors)
    requests = validate_requests(path, content.requests, content.units, errors, sort)
    if len(requests.position) == 0 and errors.first_error is not None:
        raise errors.first_error

    trace = build_trace(path, requests, content.units, name=data_name(path))
    note = f"{header_note} {content.note}".strip()
    if sort:
        note = f"{note} {sort_warning(content.requests)}".strip()
    if format in TABULAR_FORMATS:
        validate_sector_alignment(path, requests, content.units)
        note = f"{note} {clock_warning(trace)}".strip()
    if requests.is_write is None:
        note = f"{note} The file does not distinguish reads from writes, so all requests count as reads.".strip()

    return ReadResult(
        trace=trace,
        format=format,
        n_skipped=errors.n_skipped,
        first_error=str(errors.first_error or ""),
        n_non_requests=content.n_non_requests,
        note=note,
    )


def _choose_reader(path: str, format: str | None, columns: str | None) -> tuple[str, Reader, str]:
    """Return the name of the file's format, its reader, and a note if the columns were taken from its header."""
    note = ""
    if not format and columns is None:
        format = detect_format(path)
        if format == "columns":
            columns = guess_columns(path).description
            note = f"Columns taken from the header: {columns}. For other units, use --columns."

    if columns is not None:
        columns, repeat_note = without_repeated_rows(path, columns)
        return "columns", partial(read_columns, columns_for_file(path, columns)), f"{note} {repeat_note}".strip()
    if format is None or format not in READERS:
        raise InputError(path, "format", format, f"one of {', '.join(READERS)}")
    return format, READERS[format], note
