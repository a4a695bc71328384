"""Traces that are no columns of text: binary ones, and the events of blkparse and fio.

Sources: the headers of libCacheSim's readers (oracleGeneral, vscsi); linux/blktrace_api.h; blkparse(1); fio's
documentation, "Trace file format".
"""

import re
import struct
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.storage.readers.text import (
    BLOCK_BYTES,
    SECTOR,
    Bad,
    Found,
    Raw,
    Units,
    blocks,
    head,
    joined,
    whole_lines,
)
from allocenv.problems.storage.trace import PAGE_BYTES
from allocenv.utils.errors import InputError


class Records(NamedTuple):
    """Format of records of a fixed size."""

    dtype: np.dtype[Any]
    units: Units
    columns: Callable[[Array], tuple[Array | None, Array, Array, Array | None]]  # time, offset, size, write
    checked: str = ""  # a field that tells whether a record is sound
    is_sound: Callable[[Array], BoolArray] | None = None
    expected: str = ""
    is_request: Callable[[Array], BoolArray] | None = None  # None: all are


ORACLE: np.dtype[Any] = np.dtype(
    [("clock_time", "<u4"), ("obj_id", "<u8"), ("obj_size", "<u4"), ("next_access_vtime", "<i8")]
)
_SERIAL, _LENGTH = ("sn", "<u4"), (("len", "<u4"), ("nSG", "<u4"))
_COMMAND, _PLACE = (("cmd", "<u2"), ("ver", "<u2")), (("lbn", "<u8"), ("ts", "<u8"))
VSCSI: dict[str, np.dtype[Any]] = {
    "vscsi1": np.dtype([_SERIAL, *_LENGTH, *_COMMAND, *_PLACE]),
    "vscsi2": np.dtype([*_COMMAND, _SERIAL, *_LENGTH, *_PLACE, ("rt", "<u8")]),
}
READS, WRITES = (0x08, 0x28, 0xA8, 0x88), (0x0A, 0x2A, 0xAA, 0x8A)  # SCSI: 6, 10, 12 and 16 bytes


def oracle_general(block_bytes: int) -> Records:
    """Return libCacheSim's format, without operations; an object's id is its first block."""
    return Records(
        ORACLE,
        Units(10**9, block_bytes, 1, "record", "clock_time", "obj_id", "obj_size"),
        lambda r: (r["clock_time"], r["obj_id"], r["obj_size"], None),
        "next_access_vtime",
        lambda value: value >= -1,
        "-1 (never) or above",
    )


def vscsi(version: str) -> Records:
    """Return a version of VMware's format, of which other SCSI commands are skipped."""
    return Records(
        VSCSI[version],
        Units(1000, SECTOR, 1, "record", "ts", "lbn", "len"),
        lambda r: (r["ts"], r["lbn"], r["len"], np.isin(r["cmd"], WRITES)),
        "ver",
        lambda value: value >> 8 == int(version[-1]),
        f"{version[-1]} in its high byte",
        lambda r: np.isin(r["cmd"], READS + WRITES),
    )


# Little-endian block ids, one page each, without sizes, times or operations.
U32LE = Records(
    np.dtype("<u4"),
    Units(1, PAGE_BYTES, PAGE_BYTES, "record", offset="block id"),
    lambda r: (None, r, np.ones(len(r), np.int64), None),
)


def vscsi_version(first: bytes) -> str | None:
    """Return the version of the first records from the high byte of `ver`; None: neither."""
    for name, dtype in reversed(VSCSI.items()):
        records = np.frombuffer(first, dtype, min(len(first) // dtype.itemsize, 8))
        if len(records) and (records["ver"] >> 8 == int(name[-1])).all():
            return name
    return None


def read_records(path: str, form: Records, limit: int | None, skip_bad: bool) -> Found:
    """Read the requests of a file of records.

    Raises:
        InputError: a bad record, or a partial one at the end, unless `skip_bad` is set.
    """
    parts, bad, others, done, rows, left = [], Bad(), 0, 0, 0, b""
    size = form.dtype.itemsize
    for block in blocks(path, BLOCK_BYTES // size * size):
        data = left + block
        records = np.frombuffer(data, form.dtype, len(data) // size)
        left = data[len(records) * size :]
        taken = np.ones(len(records), np.bool_) if form.is_request is None else form.is_request(records)
        if form.is_sound is not None and not (sound := form.is_sound(records[form.checked])).all():
            row = int(sound.argmin())
            where = f"record {done + row + 1}, {form.checked}"
            error = InputError(path, where, int(records[form.checked][row]), form.expected)
            if not skip_bad:
                raise error
            bad, taken = bad.with_more(int((~sound).sum()), error), taken & sound
            others -= int((~sound).sum())
        time, offset, length, write = form.columns(records[taken])
        clock, kind = None if time is None else _long(time), None if write is None else _long(write)
        parts.append(Raw(np.flatnonzero(taken) + done + 1, clock, _long(offset), _long(length), kind, None))
        others, done, rows = others + int((~taken).sum()), done + len(records), rows + int(taken.sum())
        if limit is not None and rows >= limit:
            return Found(joined(parts).rows(slice(0, limit)), bad, others)
    if left:
        cut = InputError(path, f"record {done + 1}", f"{len(left)} bytes", f"a whole record of {size}")
        if not skip_bad:
            raise cut
        bad = bad.with_more(1, cut)
    if not parts:
        raise InputError(path, "size", "0 bytes", f"records of {size} bytes")
    return Found(joined(parts), bad, others)


def _long(column: Array) -> LongArray:
    """Convert a column to int64. Numbers above 2**63 - 1 become negative, which later checks report if it matters."""
    result: LongArray = column.astype(np.int64)
    return result


def oracle_bytes(time: Array, offset: Array, size: Array, block_bytes: int) -> bytes:
    """Encode requests as oracleGeneral, with `time` in seconds.

    Each record holds the index of the next request that begins at the same block, or -1.
    """
    records = np.zeros(len(offset), ORACLE)
    records["clock_time"], records["obj_id"], records["obj_size"] = time, offset // block_bytes, size
    order = np.argsort(offset, kind="stable")
    same = offset[order][1:] == offset[order][:-1]
    records["next_access_vtime"] = -1
    records["next_access_vtime"][order[:-1][same]] = order[1:][same]
    return records.tobytes()


# blktrace (linux/blktrace_api.h): records in either byte order, 48 bytes and a note of `pdu_len` bytes. The requests
# are the events Q (queued) with data to read or write. Each processor writes its own buffer, so the records of a file
# are not in order; they are sorted by time, as blkparse does.
BLKTRACE_UNITS = Units(1, SECTOR, 1, "record", "time", "sector", "bytes")
FIELDS = "IIQQIIIIIHH"  # magic, sequence, time, sector, bytes, action, pid, device, cpu, error, pdu_len
MAGIC = 0x65617407  # BLK_IO_TRACE_MAGIC | BLK_IO_TRACE_VERSION
QUEUE = 1  # __BLK_TA_QUEUE, in the low half of `action`
WRITE, DISCARD, NOTIFY = 1 << 17, 1 << 29, 1 << 26  # BLK_TC_*, in the high half


def byte_order(first: bytes) -> str:
    """Return the byte order of a blktrace file with these first bytes, `<` or `>`; empty: it is none."""
    return {MAGIC.to_bytes(4, "little"): "<", MAGIC.to_bytes(4, "big"): ">"}.get(first[:4], "")


def read_blktrace(path: str, limit: int | None, skip_bad: bool) -> Found:
    """Read the queued reads and writes.

    Raises:
        InputError: a record does not begin with the magic number, or the last one is incomplete.
    """
    first = head(path, 4)
    if not byte_order(first):
        raise InputError(path, "record 1, magic", first, f"{MAGIC:#x} in either byte order")
    record = struct.Struct(byte_order(first) + FIELDS)
    rows, bad, others, number, data, lost = [], Bad(), 0, 0, b"", False
    for block in blocks(path):
        data, at = data + block, 0
        while at + record.size <= len(data):
            magic, _, time, sector, size, action, _, device, _, _, note = record.unpack_from(data, at)
            if magic != MAGIC:
                error = InputError(path, f"record {number + 1}, magic", data[at : at + 4], f"{MAGIC:#x}")
                if not skip_bad:
                    raise error
                bad, lost = bad.with_more(not lost, error), True
                following = data.find(first, at + 1)
                at = following if following > 0 else len(data) - len(first) + 1
                continue
            if at + record.size + note > len(data):
                break
            at, number, lost = at + record.size + note, number + 1, False
            if action & 0xFFFF == QUEUE and not action & (DISCARD | NOTIFY) and size:
                rows.append((number, time, sector, size, action & WRITE != 0, device))
            else:
                others += 1
        data = data[at:]
    if data:
        cut = InputError(path, f"record {number + 1}", f"{len(data)} bytes", f"a whole record of {record.size}")
        if not skip_bad:
            raise cut
        bad = bad.with_more(not lost, cut)
    rows.sort(key=lambda row: row[1])
    c = np.array(rows[:limit], np.uint64).reshape(-1, 6).T.astype(np.int64)
    return Found(Raw(c[0], c[1], c[2], c[3], c[4], c[5]), bad, others)


# The lines of blkparse's default output, `%D %2c %8s %5T.%9t %5p %2a %3d` and `sector + sectors [process]`, are events.
# The requests are the events Q (queued: the request as made, before merges) or else D (issued to the device). Discards
# and flushes are not among them. An event A (`A  W 8 + 8 <- (253,0) 0`) hands a request on from a stacked device.
_EVENT = rb"\s*(\d+,\d+)\s+\S+\s+\S+\s+(\d{1,9})\.(\d{9})\s+\S+\s+([QDA])\s+((?!\w*D)\w*[RW]\w*)\s+"


BLKPARSE = (
    re.compile(_EVENT + rb"(\d{1,16}) \+ (\d{1,9})(?: <- \((\d+,\d+)\)|\s|$)"),
    re.compile(_EVENT + rb"[^\s\[]"),
)


# fio's iolog. Version 2 has lines `file action offset length`, and `file wait us [0]`, relative to the previous wait; a
# file without waits has no clock. In version 3 (fio 3.31) each line begins with a time in microseconds.
_LINE = rb"\s*(?:(\d{1,18})\s+)?(\S+)\s+(read|write|wait)\s"


IOLOG = re.compile(_LINE + rb"+(\d{1,18})(?:\s+(\d{1,18}))?\s*$"), re.compile(_LINE)


Event = tuple[bytes, ...]


def read_blkparse(path: str, limit: int | None, skip_bad: bool) -> Found:
    """Read the queued requests, or those issued to the device if none was queued; see `read_columns`."""
    events, bad, others = _events(path, *BLKPARSE, "sector + sectors", skip_bad)
    queued = [event for event in events if event[4] == b"Q"]
    note = "" if queued else "No requests were noted as queued (Q), so those issued to the device (D) are read."
    stacked, passed = {event[1] for event in queued}, Counter[Event]()
    once = []
    for event in events if queued else ():
        place = (event[1], *event[6:8])  # device, sector, sectors
        if event[4] == b"A":
            passed[place] += event[8] in stacked
        elif event[4] == b"Q" and passed[place]:
            passed[place] -= 1
        elif event[4] == b"Q":
            once.append(event)
    if len(once) < len(queued):
        note = f"{len(queued) - len(once):,} requests that a stacked device handed on to another one are read once."
    issued = [event for event in events if event[4] == b"D"]
    some = [event for event in once or issued if int(event[7])]  # flushes have no length
    rows = [(int(n), int(s + ns), int(at), int(size), b"W" in op) for n, _, s, ns, _, op, at, size, _ in some[:limit]]
    return Found(_raw(rows, [event[1] for event in some[:limit]]), bad, others + len(events) - len(some), note)


def read_iolog(path: str, limit: int | None, skip_bad: bool) -> Found:
    """Read an iolog of either version; see `read_columns`."""
    events, bad, others = _events(path, *IOLOG, "offset and length", skip_bad)
    rows, names, clock = [], [], 0
    for number, time, name, action, at, size in events:
        if action == b"wait":
            clock += int(at)
        else:
            rows.append((int(number), int(time or clock), int(at), int(size or 0), action == b"write"))
            names.append(name)
    raw = _raw(rows[:limit], names[:limit])
    timed = clock > 0 or any(event[1] for event in events[:1])
    return Found(raw if timed else raw._replace(time=None), bad, others)


def _events(
    path: str, request: re.Pattern[bytes], meant: re.Pattern[bytes], expected: str, skip_bad: bool
) -> tuple[list[Event], Bad, int]:
    """Return line number and groups of every line that matches `request`; others are bad if they match `meant`."""
    cursor, found, bad, others, done = np.zeros(9, np.int64), [], Bad(), 0, 0
    for text in whole_lines(path, cursor, 0):
        lines = text.split(b"\n")[:-1]
        for number, line in enumerate(lines, done + 1):
            if match := request.match(line):
                found.append((b"%d" % number, *match.groups()))
            elif meant.match(line):
                error = InputError(path, f"line {number}", line.decode("utf-8", "replace"), expected)
                if not skip_bad:
                    raise error
                bad = bad.with_more(1, error)
            else:
                others += bool(line.strip()) and not line.startswith(b"fio version")
        done += len(lines)
    return found, bad, others


def _raw(rows: Sequence[tuple[int, ...]], names: list[bytes]) -> Raw:
    """Return the requests of rows (line, time, offset, size, write)."""
    number, time, offset, size, write = np.array(rows, np.int64).reshape(-1, 5).T
    return Raw(number, time, offset, size, write, np.array(names))


BLKPARSE_UNITS = Units(1, SECTOR, SECTOR, time="time, ns", offset="sector", size="sectors")


IOLOG_UNITS = Units(1000, time="timestamp", size="length")
