"""Writers of traces for other tools (fio, libCacheSim, readers of MSR's format).

Files are written atomically, and compressed according to their name. A trace stores pages, so offsets and sizes are
whole pages, and volumes follow one another in a single address space.
"""

import os
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.storage.readers.formats import oracle_bytes
from allocenv.problems.storage.readers.text import SECTOR
from allocenv.problems.storage.trace import Trace
from allocenv.utils.io import compress, write_atomically

EPOCH_100NS = 128_166_372_000_000_000  # start of MSR's traces, 22 February 2007
LIMIT_32 = 2**32


class Columns(NamedTuple):
    """Columns of the requests, with offsets and sizes in bytes."""

    time: LongArray  # [T] in the format's unit
    offset: LongArray  # [T]
    size: LongArray  # [T]
    write: BoolArray  # [T]
    timed: bool


class Writer(NamedTuple):
    """Writer of a format, with the information that the format cannot hold."""

    time_ns: int  # unit of time; 0: no clock
    content: Callable[[Columns], bytes | str]
    losses: tuple[str, ...] = ()
    multiple: int = 1  # offsets and sizes must be multiples of this many bytes
    size_limit: int = 2**63
    time_limit: int = 2**63


def write_trace(trace: Trace, path: str | os.PathLike[str], format: str) -> tuple[str, ...]:
    """Write the trace; return the information in it that the format cannot hold .

    Raises:
        ValueError: an unknown format, or numbers in the trace that the format cannot hold.
    """
    expect_format(format, "format")
    writer, r = WRITERS[format], trace.requests
    if int(r.address[-1]) >= (2**63 - 2**31) // trace.page_bytes:
        raise ValueError("Expected a trace that ends below 2**63 bytes: its volumes are too many or too large.")
    if trace.page_bytes % writer.multiple:
        raise ValueError(f"Expected pages of a multiple of {writer.multiple} bytes, got {trace.page_bytes}.")
    unit = max(writer.time_ns, 1)
    columns = Columns(
        r.time // unit, r.address[r.first_page] * trace.page_bytes, r.n_pages.astype(np.int64) * trace.page_bytes, r.is_write,
        trace.timed,
    )  # fmt: skip
    if int(columns.size.max()) >= writer.size_limit or int(columns.time[-1]) >= writer.time_limit:
        raise ValueError(f"Expected sizes and times that {format} can hold, below {writer.size_limit}.")
    content = writer.content(columns)
    write_packed(os.fspath(path), content.encode() if isinstance(content, str) else content)
    lost = {"clock": trace.timed, "writes": bool(r.is_write.any())}
    return tuple(name for name in writer.losses if lost.get(name, trace.timed))


def expect_format(name: str, option: str) -> None:
    """Raise ValueError for a format that cannot be written."""
    if name not in WRITERS:
        raise ValueError(f"{option}: expected a format among {', '.join(WRITERS)}, got {name!r}.")


def lines(pattern: str, *columns: Array | list[str], header: str = "") -> str:
    lists = [c if isinstance(c, list) else c.tolist() for c in columns]
    return header + "".join(map((pattern + "\n").__mod__, zip(*lists, strict=True)))


def named(write: BoolArray, read_name: str, write_name: str) -> list[str]:
    return [write_name if w else read_name for w in write.tolist()]


def _msr(c: Columns) -> str:
    return lines("%d,trace,0,%s,%d,%d,0", c.time + EPOCH_100NS, named(c.write, "Read", "Write"), c.offset, c.size)


def _iolog3(c: Columns) -> str:
    header = "fio version 3 iolog\n0 /dev/trace add\n0 /dev/trace open\n"
    text = lines("%d /dev/trace %s %d %d", c.time, named(c.write, "read", "write"), c.offset, c.size, header=header)
    return f"{text}{c.time[-1]} /dev/trace close\n"


def _table(c: Columns) -> str:
    op = named(c.write, "R", "W")
    if not c.timed:
        return lines("%s,%d,%d", op, c.offset, c.size, header="op,offset_bytes,size_bytes\n")
    return lines("%d,%s,%d,%d", c.time, op, c.offset, c.size, header="ts_ns,op,offset_bytes,size_bytes\n")


WRITERS: dict[str, Writer] = {
    "fio_iolog3": Writer(1000, _iolog3, ("times below 1 us",)),
    "msr": Writer(100, _msr, ("times below 100 ns",)),
    "oracle_general": Writer(
        10**9, lambda c: oracle_bytes(c.time, c.offset, c.size, SECTOR), ("times below 1 s", "writes"), SECTOR,
        LIMIT_32, LIMIT_32,
    ),
    "table": Writer(1, _table),
}  # fmt: skip


def write_packed(path: str, content: bytes) -> None:
    """Write the file atomically, compressed according to its name: .gz, .xz, .zst, or not at all."""
    if path.endswith(".zst"):
        import zstandard

        write_atomically(path, zstandard.ZstdCompressor().compress(content))
    else:
        write_atomically(path, compress(path, content))
