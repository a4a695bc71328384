"""Small traces, and files of every format made of them."""

from functools import partial

import numpy as np
from hypothesis import strategies as st

from allocenv.problems.storage.readers.blktrace import MAGIC, QUEUE_EVENT, WRITE_FLAG
from allocenv.problems.storage.readers.raw import SECTOR_BYTES
from allocenv.problems.storage.readers.records import VSCSI_DTYPES
from allocenv.problems.storage.readers.write import UINT32_LIMIT, WRITERS, Writer, format_lines
from allocenv.problems.storage.simulator.trace import Trace

ENDS = ("", ".gz", ".xz")
BLKTRACE = np.dtype(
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
NAMES = {
    "oracle_general": "t.oracleGeneral",
    "vscsi1": "t.vscsi1",
    "vscsi2": "t.vscsi2",
    "blktrace": "t.blktrace.0",
    "blkparse": "t.blkparse",
}

pages = st.lists(
    st.tuples(st.integers(0, 10**12), st.integers(0, 2**35), st.integers(1, 300), st.booleans()),
    min_size=1,
    max_size=20,
)


def trace_of(rows, page_bytes=4096, timed=True):
    """A trace of rows (ns since the row before, page, pages, write)."""
    gap, page, count, write = (np.array(column, np.int64) for column in zip(*rows, strict=True))
    time = np.cumsum(gap) if timed else None
    return Trace.from_bytes("t", time, page * page_bytes, count * page_bytes, write, None, page_bytes)


def example(n=200, seed=0):
    """A trace of n requests."""
    rng = np.random.default_rng(seed)
    rows = np.stack(
        [rng.integers(0, 10**9, n), rng.integers(0, 5000, n), rng.integers(1, 9, n), rng.integers(0, 2, n)], 1
    )
    return trace_of(rows)


def file_name(format, end=""):
    """A name that a file of the format has."""
    return NAMES.get(format, "t.csv") + end


def as_kept(trace, format):
    """Time, first page, pages and write as a file of the format can hold them."""
    unit, losses, r = WRITERS[format].time_ns, WRITERS[format].losses, trace.requests
    time = (r.time // unit - r.time[0] // unit) * unit if unit else 0 * r.time
    write = np.zeros_like(r.is_write) if "writes" in losses else r.is_write
    return time.tolist(), r.first_page.tolist(), r.n_pages.tolist(), write.tolist()


def as_read(trace):
    """The same of a trace that was read."""
    r = trace.requests
    return r.time.tolist(), r.first_page.tolist(), r.n_pages.tolist(), r.is_write.tolist()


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


def blktrace_bytes(time, offset, size, write):
    """Requests as little-endian Q records."""
    records = np.zeros(len(offset), BLKTRACE)
    records["magic"], records["sequence"] = MAGIC, np.arange(1, len(offset) + 1)
    records["time"], records["sector"], records["bytes"] = time, offset // SECTOR_BYTES, size
    records["action"] = QUEUE_EVENT | (1 << 20) | np.where(write, WRITE_FLAG, 1 << 16)
    records["device"] = 8 << 20
    return records.tobytes()


def iolog2_text(time, offset, size, write):
    """Requests as version 2; `time` in microseconds."""
    lines = ["fio version 2 iolog", "/dev/trace add", "/dev/trace open"]
    before = 0
    times = [0] * len(offset) if time is None else time.tolist()
    for t, o, s, w in zip(times, offset.tolist(), size.tolist(), write.tolist(), strict=True):
        if t > before:
            lines.append(f"/dev/trace wait {t - before} 0")
            before = t
        lines.append(f"/dev/trace {'write' if w else 'read'} {o} {s}")
    return "\n".join([*lines, "/dev/trace close", ""])


def vscsi_bytes(time, offset, size, write, version):
    """Requests, `time` in microseconds, as READ(10) and WRITE(10)."""
    records = np.zeros(len(offset), VSCSI_DTYPES[int(version[-1])])
    records["sn"] = np.arange(len(offset))
    records["ver"], records["nSG"] = int(version[-1]) << 8, 1
    records["cmd"] = np.where(write, 0x2A, 0x28)
    records["ts"], records["lbn"], records["len"] = time, offset // SECTOR_BYTES, size
    return records.tobytes()


def _encode_blktrace(requests):
    return blktrace_bytes(requests.time, requests.offset, requests.size, requests.is_write)


def _encode_iolog2(requests):
    return iolog2_text(requests.time if requests.timed else None, requests.offset, requests.size, requests.is_write)


def _encode_vscsi(version, requests):
    return vscsi_bytes(requests.time, requests.offset, requests.size, requests.is_write, version)


# Formats that only tests write
WRITERS["blkparse"] = Writer(1, _encode_blkparse, alignment=SECTOR_BYTES)
WRITERS["blktrace"] = Writer(1, _encode_blktrace, alignment=SECTOR_BYTES, size_limit=UINT32_LIMIT)
WRITERS["fio_iolog2"] = Writer(1000, _encode_iolog2, ("times below 1 us",))
WRITERS["spc"] = Writer(1, _encode_spc, alignment=SECTOR_BYTES)
for name in ("vscsi1", "vscsi2"):
    WRITERS[name] = Writer(1000, partial(_encode_vscsi, name), ("times below 1 us",), SECTOR_BYTES, UINT32_LIMIT)
