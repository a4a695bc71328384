"""Reader for blktrace's binary files.

A file is a sequence of events in either byte order, each 48 bytes long plus a payload. Requests are the Q (queued)
events that read or write data. Each CPU writes its own buffer, so events are out of order; like blkparse, this reader
sorts them by time.

Source: linux/blktrace_api.h.
"""

import struct
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from allocenv.problems.storage.readers.files import read_blocks, read_head
from allocenv.problems.storage.readers.raw import SECTOR_BYTES, ErrorLog, FileContent, RawRequests, Units
from allocenv.utils.errors import InputError

UNITS = Units(offset_bytes=SECTOR_BYTES, position_name="record", offset_name="sector", size_name="bytes")

MAGIC = 0x65617407  # BLK_IO_TRACE_MAGIC | BLK_IO_TRACE_VERSION
MAGIC_BYTES = 4

# The low half of `action` is the type of the event, and the high half holds the flags BLK_TC_*.
EVENT_TYPE_MASK = 0xFFFF
QUEUE_EVENT = 1  # __BLK_TA_QUEUE
WRITE_FLAG = 1 << 17
NOTIFY_FLAG = 1 << 26
DISCARD_FLAG = 1 << 29

EVENT_LAYOUT = "IIQQIIIIIHH"  # the `struct` format of `Event`


class Event(NamedTuple):
    """The fields of `struct blk_io_trace`."""

    magic: int
    sequence: int
    time: int
    sector: int
    n_bytes: int
    action: int
    pid: int
    device: int
    cpu: int
    error: int
    payload_bytes: int

    @property
    def is_request(self) -> bool:
        is_queued = self.action & EVENT_TYPE_MASK == QUEUE_EVENT
        return is_queued and not self.action & (DISCARD_FLAG | NOTIFY_FLAG) and self.n_bytes > 0


def detect_byte_order(head: bytes) -> str | None:
    """Return the byte order, `<` or `>`, of a blktrace file that begins with these bytes; None for any other file."""
    if head.startswith(MAGIC.to_bytes(MAGIC_BYTES, "little")):
        return "<"
    if head.startswith(MAGIC.to_bytes(MAGIC_BYTES, "big")):
        return ">"
    return None


def read_blktrace(path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read the earliest `limit` queued reads and writes."""
    rows = []
    n_non_requests = 0
    for position, event in enumerate(_read_events(path, errors), 1):
        if event.is_request:
            is_write = bool(event.action & WRITE_FLAG)
            rows.append((position, event.time, event.sector, event.n_bytes, is_write, event.device))
        else:
            n_non_requests += 1

    table = np.array(rows, np.uint64).reshape(-1, len(RawRequests._fields))
    by_time = np.argsort(table[:, RawRequests._fields.index("time")], kind="stable")
    requests = RawRequests._make(table[by_time[:limit]].T.astype(np.int64))
    return FileContent(requests, UNITS, n_non_requests)


def _next_possible_event(data: bytes, start: int, magic: bytes) -> int:
    """Return the position of the next magic number after `start`, or of the last bytes, which may begin one."""
    next_magic = data.find(magic, start + 1)
    return next_magic if next_magic >= 0 else len(data) - MAGIC_BYTES + 1


def _read_events(path: str, errors: ErrorLog) -> Iterator[Event]:
    """Yield the events in file order. Corrupt data is skipped up to the next magic number and counts as one error."""
    magic = read_head(path, MAGIC_BYTES)
    byte_order = detect_byte_order(magic)
    if byte_order is None:
        raise InputError(path, "record 1, magic", magic, f"{MAGIC:#x} in either byte order")
    layout = struct.Struct(byte_order + EVENT_LAYOUT)

    n_events = 0
    in_corrupt_data = False
    data = b""
    for block in read_blocks(path):
        data += block
        start = 0
        while start + layout.size <= len(data):
            event = Event._make(layout.unpack_from(data, start))
            if event.magic != MAGIC:
                if not in_corrupt_data:
                    actual_magic = data[start : start + MAGIC_BYTES]
                    errors.report(InputError(path, f"record {n_events + 1}, magic", actual_magic, f"{MAGIC:#x}"))
                in_corrupt_data = True
                start = _next_possible_event(data, start, magic)
                continue

            end = start + layout.size + event.payload_bytes
            if end > len(data):  # the payload continues in the next block
                break

            yield event
            n_events += 1
            in_corrupt_data = False
            start = end
        data = data[start:]

    if data and not in_corrupt_data:
        expected = f"a whole record of {layout.size} bytes"
        errors.report(InputError(path, f"record {n_events + 1}", f"{len(data)} bytes", expected))
