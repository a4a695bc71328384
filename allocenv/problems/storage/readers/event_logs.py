"""Readers for text logs in which only some lines are requests: the output of blkparse, and fio's iologs.

Sources: blkparse(1); fio's documentation, "Trace file format".
"""

import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from allocenv.problems.storage.readers.blktrace import REQUEST_EVENTS, earliest_event
from allocenv.problems.storage.readers.files import read_line_blocks
from allocenv.problems.storage.readers.raw import SECTOR_BYTES, ErrorLog, FileContent, RawRequests, Units
from allocenv.utils.errors import InputError
from allocenv.utils.notes import Note, Weight


class LinePattern(NamedTuple):
    """The patterns that match a log's request lines."""

    valid: re.Pattern[bytes]
    prefix: re.Pattern[bytes]  # a line that matches this, but not `valid`, is an error
    expected: str  # what the error message says is missing from such a line


class Request(NamedTuple):
    """A request in the log's own units."""

    line: int
    time: int
    offset: int
    size: int
    is_write: bool
    volume: bytes


# blkparse. Its default output is `%D %2c %8s %5T.%9t %5p %2a %3d`, followed by `sector + sectors [process]`.

BLKPARSE_UNITS = Units(
    offset_bytes=SECTOR_BYTES, size_bytes=SECTOR_BYTES, time_name="time, ns", offset_name="sector", size_name="sectors"
)

QUEUED = b"Q"  # the request as it was made, before merges
REMAPPED = b"A"  # forwarded by a stacked device: `A  W 8 + 8 <- (253,0) 0`

_BLKPARSE_PREFIX = (
    rb"\s*(\d+,\d+)"  # device
    rb"\s+\S+\s+\S+"  # CPU and sequence number
    rb"\s+(\d{1,9})\.(\d{9})"  # seconds and nanoseconds
    rb"\s+\S+"  # process id
    rb"\s+([QDCA])"  # action
    rb"\s+((?!\w*D)\w*[RW]\w*)\s+"  # the flags of a read or a write, but not of a discard
)
# These endings are no requests (`process_default` in blkparse_fmt.c). A command to the disk, such as a SMART query, has
# `bytes [process]` or `bytes (command) [process]`. A flush has `[process]`, or with -t `(elapsed) [process]`.
_NO_REQUEST = rb"(?:\d+ )?(?:\([0-9a-f. ]*\) )?\["
BLKPARSE_LINE = LinePattern(
    valid=re.compile(_BLKPARSE_PREFIX + rb"(\d{1,16}) \+ (\d{1,9})(?: <- \((\d+,\d+)\)|\s|$)"),
    # The completion of a flush has a sector but no length, and is no fault.
    prefix=re.compile(_BLKPARSE_PREFIX.replace(b"[QDCA]", b"[QDA]") + rb"(?!%s)\S" % _NO_REQUEST),
    expected="sector + sectors",
)


class BlkparseEvent(NamedTuple):
    """A line of blkparse's output."""

    action: bytes
    request: Request
    origin: bytes | None  # the device from which the request was remapped


def read_blkparse(path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read up to `limit` queued (Q) requests. If there are none, read the issued (D) or completed (C) ones."""
    matches, n_other_lines = _match_lines(path, BLKPARSE_LINE, errors)

    events = []
    for line, (device, seconds, nanoseconds, action, flags, sector, n_sectors, origin) in matches:
        request = Request(line, int(seconds + nanoseconds), int(sector), int(n_sectors), b"W" in flags, device)
        events.append(BlkparseEvent(action, request, origin))

    action = earliest_event({event.action for event in events if event.request.size > 0})
    notes = REQUEST_EVENTS[action]
    requests = [event.request for event in events if event.action == action]

    if action == QUEUED:
        n_queued = len(requests)
        requests = _unique_queued_requests(events)
        if len(requests) < n_queued:
            text = f"{n_queued - len(requests):,} requests forwarded by a stacked device are read once, not twice."
            notes = (Note(text, Weight.SETTING),)
    requests = [request for request in requests if request.size > 0]  # flushes have no length

    n_non_requests = n_other_lines + len(events) - len(requests)
    return FileContent(_to_arrays(requests[:limit]), BLKPARSE_UNITS, n_non_requests, notes)


def _unique_queued_requests(events: Sequence[BlkparseEvent]) -> list[Request]:
    """Return the queued requests, dropping duplicates that were forwarded from another traced device."""
    traced_devices = {event.request.volume for event in events if event.action == QUEUED}
    expected_repeats = Counter[tuple[bytes, int, int]]()

    requests = []
    for action, request, origin in events:
        location = (request.volume, request.offset, request.size)
        if action == REMAPPED and origin in traced_devices:
            expected_repeats[location] += 1
        elif action == QUEUED and expected_repeats[location] > 0:
            expected_repeats[location] -= 1
        elif action == QUEUED:
            requests.append(request)
    return requests


# fio's iolog. Version 2 has lines `file action offset length`, and `file wait us [0]`, relative to the previous wait.
# Without waits it has no clock. In version 3 (fio 3.31), each line begins with a time in microseconds.

IOLOG_UNITS = Units(time_ns=1000, time_name="timestamp", size_name="length")

_IOLOG_PREFIX = rb"\s*(?:(\d{1,18})\s+)?(\S+)\s+(read|write|wait)\s"
IOLOG_LINE = LinePattern(
    valid=re.compile(_IOLOG_PREFIX + rb"+(\d{1,18})(?:\s+(\d{1,18}))?\s*$"),
    prefix=re.compile(_IOLOG_PREFIX),
    expected="offset and length",
)


def read_iolog(path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read up to `limit` requests from an iolog of either version."""
    matches, n_other_lines = _match_lines(path, IOLOG_LINE, errors)

    requests = []
    waited_us = 0
    for line, (timestamp, file_name, action, offset, length) in matches:
        if action == b"wait":
            waited_us += int(offset)
        else:
            time = int(timestamp or waited_us)
            requests.append(Request(line, time, int(offset), int(length or 0), action == b"write", file_name))

    arrays = _to_arrays(requests[:limit])
    has_timestamps = any(timestamp for _, (timestamp, *_) in matches[:1])
    if waited_us == 0 and not has_timestamps:
        arrays = arrays._replace(time=None)
    return FileContent(arrays, IOLOG_UNITS, n_other_lines)


def _match_lines(path: str, pattern: LinePattern, errors: ErrorLog) -> tuple[list[tuple[int, tuple[bytes, ...]]], int]:
    """Return (line number, regex groups) for each valid line, and the number of other non-empty lines."""
    matches = []
    n_other_lines = 0
    for first_line, block in read_line_blocks(path, header_lines=0):
        for line, text in enumerate(block.split(b"\n")[:-1], first_line):
            if match := pattern.valid.match(text):
                matches.append((line, match.groups()))
            elif pattern.prefix.match(text):
                errors.report(InputError(path, f"line {line}", text.decode("utf-8", "replace"), pattern.expected))
            elif text.strip() and not text.startswith(b"fio version"):
                n_other_lines += 1
    return matches, n_other_lines


def _to_arrays(requests: Sequence[Request]) -> RawRequests:
    return RawRequests(
        position=np.array([request.line for request in requests], np.int64),
        time=np.array([request.time for request in requests], np.int64),
        offset=np.array([request.offset for request in requests], np.int64),
        size=np.array([request.size for request in requests], np.int64),
        is_write=np.array([request.is_write for request in requests], np.int64),
        volume=np.array([request.volume for request in requests]),
    )
