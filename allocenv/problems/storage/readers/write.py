"""Writing traces for other tools: fio, libCacheSim, and anything that reads the MSR format.

A trace stores pages, so the offsets and sizes written are whole pages. Its volumes follow one another in a single
address space.
"""

import os
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.storage.readers.raw import SECTOR_BYTES
from allocenv.problems.storage.readers.records import NO_NEXT_ACCESS, ORACLE_DTYPE
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.errors import UserError
from allocenv.utils.files.compressed import compress
from allocenv.utils.files.io import write_atomically

MSR_START_TIME = 128_166_372_000_000_000  # the start of the MSR traces, 22 February 2007, as a Windows file time
UINT32_LIMIT = 2**32
INT64_LIMIT = 2**63
OFFSET_LIMIT = INT64_LIMIT - 2**31  # leaves room for the size of the last request


class ByteRequests(NamedTuple):
    """T requests with offsets and sizes in bytes."""

    time: LongArray  # [T]  in the format's unit
    offset: LongArray  # [T]
    size: LongArray  # [T]
    is_write: BoolArray  # [T]
    timed: bool


class Writer(NamedTuple):
    """The encoder of a format, and the format's limits."""

    time_ns: int  # the format's time unit, in nanoseconds
    encode: Callable[[ByteRequests], bytes | str]
    losses: tuple[str, ...] = ()  # what the format cannot hold: "writes", or the lost time resolution
    alignment: int = 1  # offsets and sizes must be multiples of this many bytes
    size_limit: int = INT64_LIMIT
    time_limit: int = INT64_LIMIT


def write_trace(trace: Trace, path: str | os.PathLike[str], format: str) -> tuple[str, ...]:
    """Write a trace atomically, and return the information in it that the format cannot hold.

    The file is compressed if its name ends with .gz, .xz or .zst.

    Raises:
        UserError: the format is unknown, or the trace has numbers that the format cannot hold.
    """
    validate_format(format, "format")
    writer = WRITERS[format]
    requests = trace.requests

    if int(requests.address[-1]) >= OFFSET_LIMIT // trace.page_bytes:
        raise UserError("Expected a trace that ends below 2**63 bytes: its volumes are too many or too large.")
    if trace.page_bytes % writer.alignment:
        raise UserError(f"Expected pages of a multiple of {writer.alignment} bytes, got {trace.page_bytes}.")

    byte_requests = ByteRequests(
        time=requests.time // writer.time_ns,
        offset=requests.address[requests.first_page] * trace.page_bytes,
        size=requests.n_pages.astype(np.int64) * trace.page_bytes,
        is_write=requests.is_write,
        timed=trace.timed,
    )
    if int(byte_requests.size.max()) >= writer.size_limit or int(byte_requests.time[-1]) >= writer.time_limit:
        raise UserError(f"Expected sizes and times that {format} can hold, below {writer.size_limit}.")

    content = writer.encode(byte_requests)
    data = content.encode() if isinstance(content, str) else content
    write_atomically(path, compress(os.fspath(path), data))

    has_writes = bool(requests.is_write.any())
    lost_information = []
    for loss in writer.losses:
        applies_to_trace = has_writes if loss == "writes" else trace.timed
        if applies_to_trace:
            lost_information.append(loss)
    return tuple(lost_information)


def validate_format(name: str, option: str) -> None:
    """Raise UserError, mentioning `option`, unless the format `name` can be written."""
    if name not in WRITERS:
        raise UserError(f"{option}: expected one of {', '.join(WRITERS)}, got {name!r}.")


def format_lines(template: str, *columns: Array) -> str:
    """Return one line for each row of the columns, formatted with the % operator."""
    line = template + "\n"
    rows = zip(*(column.tolist() for column in columns), strict=True)
    return "".join(line % row for row in rows)


def _encode_msr(requests: ByteRequests) -> str:
    operations = np.where(requests.is_write, "Write", "Read")
    time = requests.time + MSR_START_TIME
    return format_lines("%d,trace,0,%s,%d,%d,0", time, operations, requests.offset, requests.size)


def _encode_iolog3(requests: ByteRequests) -> str:
    operations = np.where(requests.is_write, "write", "read")
    header = "fio version 3 iolog\n0 /dev/trace add\n0 /dev/trace open\n"
    body = format_lines("%d /dev/trace %s %d %d", requests.time, operations, requests.offset, requests.size)
    footer = f"{requests.time[-1]} /dev/trace close\n"
    return header + body + footer


def _encode_table(requests: ByteRequests) -> str:
    columns = (np.where(requests.is_write, "W", "R"), requests.offset, requests.size)
    if requests.timed:
        return "ts_ns,op,offset_bytes,size_bytes\n" + format_lines("%d,%s,%d,%d", requests.time, *columns)
    return "op,offset_bytes,size_bytes\n" + format_lines("%s,%d,%d", *columns)


def _encode_oracle_general(requests: ByteRequests) -> bytes:
    records = np.zeros(len(requests.offset), ORACLE_DTYPE)
    records["clock_time"] = requests.time
    records["obj_id"] = requests.offset // SECTOR_BYTES
    records["obj_size"] = requests.size

    # Each record holds the index of the next request with the same offset.
    order = np.argsort(requests.offset, kind="stable")
    is_repeated = np.diff(requests.offset[order]) == 0
    records["next_access_vtime"] = NO_NEXT_ACCESS
    records["next_access_vtime"][order[:-1][is_repeated]] = order[1:][is_repeated]
    return records.tobytes()


WRITERS = {
    "fio_iolog3": Writer(time_ns=1000, encode=_encode_iolog3, losses=("times below 1 us",)),
    "msr": Writer(time_ns=100, encode=_encode_msr, losses=("times below 100 ns",)),
    "oracle_general": Writer(
        time_ns=10**9,
        encode=_encode_oracle_general,
        losses=("times below 1 s", "writes"),
        alignment=SECTOR_BYTES,
        size_limit=UINT32_LIMIT,
        time_limit=UINT32_LIMIT,
    ),
    "table": Writer(time_ns=1, encode=_encode_table),
}
