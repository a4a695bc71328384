"""Small traces, and writers for the file formats that the library only reads."""

from functools import partial

import numpy as np
from hypothesis import strategies as st

from allocenv.problems.storage.readers.blktrace import MAGIC, WRITE_FLAG
from allocenv.problems.storage.readers.raw import SECTOR_BYTES
from allocenv.problems.storage.readers.records import VSCSI_DTYPES
from allocenv.problems.storage.readers.write import UINT32_LIMIT, WRITERS, Writer, format_lines
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace

COMPRESSION_SUFFIXES = ("", ".gz", ".xz")
BLKTRACE_DTYPE = np.dtype(
    [
        ("magic", "<u4"),
        ("sequence", "<u4"),
        ("time", "<u8"),
        ("sector", "<u8"),
        ("bytes", "<u4"),
        ("action", "<u4"),
        ("pid", "<u4"),
        ("device", "<u4"),
        ("cpu", "<u4"),
        ("error", "<u2"),
        ("pdu_len", "<u2"),
    ]
)
FILE_NAMES = {
    "oracle_general": "t.oracleGeneral",
    "vscsi1": "t.vscsi1",
    "vscsi2": "t.vscsi2",
    "blktrace": "t.blktrace.0",
    "blkparse": "t.blkparse",
}

BLKTRACE_READ_FLAG = 1 << 16
QUEUE_EVENT = 1  # __BLK_TA_QUEUE
BLKTRACE_QUEUE_FLAG = 1 << 20
BLKTRACE_DEVICE = 8 << 20  # major number 8, minor number 0
SCSI_READ_10 = 0x28
SCSI_WRITE_10 = 0x2A

trace_rows = st.lists(
    st.tuples(st.integers(0, 10**12), st.integers(0, 2**35), st.integers(1, 300), st.booleans()),
    min_size=1,
    max_size=20,
)


def trace_of_rows(rows, page_bytes=PAGE_BYTES, timed=True):
    """Return a trace, given (ns since the previous request, first page, number of pages, is_write) for each request."""
    gap_ns, first_page, n_pages, is_write = (np.array(column, np.int64) for column in zip(*rows, strict=True))
    time = np.cumsum(gap_ns) if timed else None
    return Trace.from_bytes("t", time, first_page * page_bytes, n_pages * page_bytes, is_write, None, page_bytes)


def example_trace(n_requests=200):
    """Return a random trace, the same one in every call."""
    rng = np.random.default_rng(0)
    gap_ns = rng.integers(0, 10**9, n_requests)
    first_page = rng.integers(0, 5000, n_requests)
    n_pages = rng.integers(1, 9, n_requests)
    is_write = rng.integers(0, 2, n_requests)
    return trace_of_rows(zip(gap_ns, first_page, n_pages, is_write, strict=True))


def file_name(format, suffix=""):
    """Return a typical name for a file of the format."""
    return FILE_NAMES.get(format, "t.csv") + suffix


def columns_of(trace):
    """Return the lists of times, first pages, numbers of pages and write flags."""
    requests = trace.requests
    return [column.tolist() for column in (requests.time, requests.first_page, requests.n_pages, requests.is_write)]


def columns_kept(trace, format):
    """Return `columns_of(trace)`, without the details that the format cannot store."""
    writer = WRITERS[format]
    requests = trace.requests

    time = np.zeros_like(requests.time)
    if writer.time_ns:
        ticks = requests.time // writer.time_ns
        time = (ticks - ticks[0]) * writer.time_ns

    is_write = np.zeros_like(requests.is_write) if "writes" in writer.losses else requests.is_write
    return [column.tolist() for column in (time, requests.first_page, requests.n_pages, is_write)]


def _encode_blkparse(requests):
    template = "  8,0    0 %8d %5d.%09d     1  Q %3s %d + %d [trace]"
    sequence = np.arange(1, len(requests.time) + 1)
    seconds, nanoseconds = np.divmod(requests.time, 10**9)
    operations = np.where(requests.is_write, "W", "R")
    sectors = requests.offset // SECTOR_BYTES
    return format_lines(template, sequence, seconds, nanoseconds, operations, sectors, requests.size // SECTOR_BYTES)


def _encode_spc(requests):
    seconds, nanoseconds = np.divmod(requests.time, 10**9)
    operations = np.where(requests.is_write, "w", "r")
    sectors = requests.offset // SECTOR_BYTES
    return format_lines("0,%d,%d,%s,%d.%09d", sectors, requests.size, operations, seconds, nanoseconds)


def _encode_blktrace(requests):
    """Return the requests as little-endian Q records."""
    records = np.zeros(len(requests.offset), BLKTRACE_DTYPE)
    records["magic"] = MAGIC
    records["sequence"] = np.arange(1, len(records) + 1)
    records["time"] = requests.time
    records["sector"] = requests.offset // SECTOR_BYTES
    records["bytes"] = requests.size
    records["action"] = QUEUE_EVENT | BLKTRACE_QUEUE_FLAG | np.where(requests.is_write, WRITE_FLAG, BLKTRACE_READ_FLAG)
    records["device"] = BLKTRACE_DEVICE
    return records.tobytes()


def _encode_iolog2(requests):
    """Return the requests as a fio log of version 2, which has waits in place of timestamps."""
    waits_us = np.diff(requests.time, prepend=0) if requests.timed else np.zeros_like(requests.offset)

    lines = ["fio version 2 iolog", "/dev/trace add", "/dev/trace open"]
    for wait_us, offset, size, is_write in zip(
        waits_us, requests.offset, requests.size, requests.is_write, strict=True
    ):
        if wait_us > 0:
            lines.append(f"/dev/trace wait {wait_us} 0")
        lines.append(f"/dev/trace {'write' if is_write else 'read'} {offset} {size}")
    return "\n".join([*lines, "/dev/trace close", ""])


def _encode_vscsi(version, requests):
    records = np.zeros(len(requests.offset), VSCSI_DTYPES[version])
    records["sn"] = np.arange(len(records))
    records["ver"] = version << 8
    records["nSG"] = 1
    records["cmd"] = np.where(requests.is_write, SCSI_WRITE_10, SCSI_READ_10)
    records["ts"] = requests.time
    records["lbn"] = requests.offset // SECTOR_BYTES
    records["len"] = requests.size
    return records.tobytes()


# Formats that only tests write
WRITERS["blkparse"] = Writer(1, _encode_blkparse, alignment=SECTOR_BYTES)
WRITERS["blktrace"] = Writer(1, _encode_blktrace, alignment=SECTOR_BYTES, size_limit=UINT32_LIMIT)
WRITERS["fio_iolog2"] = Writer(1000, _encode_iolog2, ("times below 1 us",))
WRITERS["spc"] = Writer(1, _encode_spc, alignment=SECTOR_BYTES)
WRITERS["vscsi1"] = Writer(1000, partial(_encode_vscsi, 1), ("times below 1 us",), SECTOR_BYTES, UINT32_LIMIT)
WRITERS["vscsi2"] = Writer(1000, partial(_encode_vscsi, 2), ("times below 1 us",), SECTOR_BYTES, UINT32_LIMIT)
