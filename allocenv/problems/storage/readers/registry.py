"""The registry of block trace formats, and the entry points for reading a trace file.

To add a format that is a plain table, add a line to `layouts.py`. For any other, write a `Reader`, list it in `READERS`
and teach `detection.py` to recognise it. Every error names the file, the line or record, the field, its value and what
was expected.
"""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from allocenv.problems.storage.readers.archives import validate_single_trace
from allocenv.problems.storage.readers.blktrace import files_of_recording, read_blktrace
from allocenv.problems.storage.readers.detection import detect_format
from allocenv.problems.storage.readers.event_logs import read_blkparse, read_iolog
from allocenv.problems.storage.readers.exports import read_iotrace, read_wpa
from allocenv.problems.storage.readers.headers import guess_columns
from allocenv.problems.storage.readers.joining import join_pieces
from allocenv.problems.storage.readers.layouts import LAYOUT_NAMES, read_layout
from allocenv.problems.storage.readers.raw import ErrorLog, FileContent, RawRequests, Units
from allocenv.problems.storage.readers.records import BlockIds, Vscsi, read_oracle_general, read_records, read_vscsi
from allocenv.problems.storage.readers.repeated_rows import without_repeated_rows
from allocenv.problems.storage.readers.sampling import columns_for_file
from allocenv.problems.storage.readers.text import MSR, SPC, read_columns, read_fixed_columns, read_table
from allocenv.problems.storage.readers.validation import (
    build_trace,
    clock_cautions,
    sort_cautions,
    validate_requests,
    validate_sector_alignment,
)
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.names import data_name
from allocenv.utils.notes import Note, Weight

#: (path, the maximum number of requests or None, where to report invalid lines or records) -> the file's content
type Reader = Callable[[str, int | None, ErrorLog], FileContent]

READERS: dict[str, Reader] = {
    "blkparse": read_blkparse,
    "blktrace": read_blktrace,
    "fio_iolog2": read_iolog,
    "fio_iolog3": read_iolog,
    "iotrace": read_iotrace,
    "msr": partial(read_fixed_columns, MSR),
    "oracle_general": read_oracle_general,
    "spc": partial(read_fixed_columns, SPC),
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

ONLY_READS = Note("The file does not distinguish reads from writes, so all requests count as reads.", Weight.SETTING)


class ReadOptions(NamedTuple):
    """How to read a trace file. `read_requests` describes the options."""

    format: str | None = None
    skip_bad: bool = False
    sort: bool = False
    columns: str | None = None


class TraceFile(NamedTuple):
    """The valid requests of one file in order of time, and a report of the rest."""

    path: str
    requests: RawRequests
    units: Units
    format: str
    errors: ErrorLog
    n_non_requests: int
    notes: tuple[Note, ...]

    @property
    def start_ns(self) -> int:
        """The time of the first request, which may not fit into 64 bits; 0 without a clock."""
        return 0 if self.requests.time is None else int(self.requests.time[0]) * self.units.time_ns


@dataclass(frozen=True)
class ReadResult:
    """A trace, and a report of what was skipped in its file."""

    trace: Trace
    format: str
    n_skipped: int = 0  # the invalid lines or records skipped because of `skip_bad`
    first_error: str = ""  # the message for the first of them
    n_non_requests: int = 0  # valid lines or records that are neither reads nor writes
    notes: tuple[Note, ...] = ()  # what was joined or assumed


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
    return read_pieces([os.fspath(path)], ReadOptions(format, skip_bad, sort, columns), max_requests)


def read_pieces(paths: Sequence[str], options: ReadOptions, max_requests: int | None) -> ReadResult:
    """Read the consecutive files of one trace, which is named after the first. Raises as `read_requests` does."""
    files = []
    n_left = max_requests
    for path in paths:
        files.append(read_file(path, options, n_left))
        if n_left is not None and (n_left := n_left - len(files[-1].requests.position)) == 0:
            break

    first = files[0]
    requests, units = first.requests, first.units
    notes = list(dict.fromkeys(note for file in files for note in file.notes))
    if len(files) > 1:
        units = Units()
        requests, overlap_notes = join_pieces([_on_common_clock(file, first.start_ns) for file in files])
        notes += overlap_notes
    trace = build_trace(first.path, requests, units, name=data_name(first.path))

    if first.format in TABULAR_FORMATS:
        validate_sector_alignment(first.path, requests, units)
        notes += clock_cautions(trace)
    if requests.is_write is None:
        notes.append(ONLY_READS)

    return ReadResult(
        trace=trace,
        format=first.format,
        n_skipped=sum(file.errors.n_skipped for file in files),
        first_error=next((str(file.errors.first_error) for file in files if file.errors.first_error), ""),
        n_non_requests=sum(file.n_non_requests for file in files),
        notes=tuple(notes),
    )


def read_file(path: str, options: ReadOptions, max_requests: int | None) -> TraceFile:
    """Read and validate the requests of one file. Raises as `read_requests` does."""
    if max_requests is not None and max_requests < 1:
        raise UserError(f"Expected max_requests >= 1, got {max_requests}.")
    if options.columns is not None and options.format is not None:
        raise UserError(f"--columns: cannot be combined with --format, got {options.format!r}.")

    path = files_of_recording(path)[0]
    validate_single_trace(path)
    format, reader, header_notes = _choose_reader(path, options.format, options.columns)

    errors = ErrorLog(options.skip_bad)
    content = reader(path, max_requests, errors)
    requests = validate_requests(path, content.requests, content.units, errors, options.sort)
    if len(requests.position) == 0:
        raise errors.first_error or InputError(path, "requests", 0, "at least one read or write")

    notes = (*header_notes, *content.notes, *(sort_cautions(content.requests) if options.sort else ()))
    return TraceFile(path, requests, content.units, format, errors, content.n_non_requests, notes)


def _on_common_clock(file: TraceFile, origin_ns: int) -> RawRequests:
    """Return the requests of a file that has a clock, in bytes and in nanoseconds since the origin."""
    requests, units = file.requests, file.units
    assert requests.time is not None

    time = (requests.time - requests.time[0]) * units.time_ns + (file.start_ns - origin_ns)
    offset = requests.offset * units.offset_bytes
    return requests._replace(time=time, offset=offset, size=requests.size * units.size_bytes)


def _choose_reader(path: str, format: str | None, columns: str | None) -> tuple[str, Reader, list[Note]]:
    """Return the name of the file's format, its reader, and a note if the columns were taken from its header."""
    notes = []
    if not format and columns is None:
        format = detect_format(path)
        if format == "columns":
            columns = guess_columns(path).description
            text = f"Columns taken from the header: {columns}. For other units, use --columns."
            notes.append(Note(text, Weight.SETTING))

    if columns is not None:
        columns, repeat_notes = without_repeated_rows(path, columns)
        return "columns", partial(read_columns, columns_for_file(path, columns)), notes + repeat_notes
    if format is None or format not in READERS:
        raise InputError(path, "format", format, f"one of {', '.join(READERS)}")
    return format, READERS[format], notes
