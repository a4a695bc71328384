"""Reader for blktrace's binary files.

A file is a sequence of events in either byte order, each 48 bytes long plus a payload. Requests are the Q (queued)
events that read or write data; in a file without any, they are later events. Each CPU writes its own buffer, so events
are out of order; like blkparse, this reader sorts them by time. Unless its output is piped, blktrace writes those
buffers to one file per CPU, `sda.blktrace.0` and so on. Any one of these files stands for all of them.

Source: linux/blktrace_api.h.
"""

import os
import re
import struct
from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.problems.storage.readers.files import read_blocks, read_head
from allocenv.problems.storage.readers.raw import SECTOR_BYTES, ErrorLog, FileContent, RawRequests, Units
from allocenv.utils.errors import InputError
from allocenv.utils.notes import Note, Weight

UNITS = Units(offset_bytes=SECTOR_BYTES, position_name="record", offset_name="sector", size_name="bytes")

MAGIC = 0x65617407  # BLK_IO_TRACE_MAGIC | BLK_IO_TRACE_VERSION
MAGIC_BYTES = 4

# The low half of `action` is the type of the event, and the high half holds the flags BLK_TC_*.
EVENT_TYPE_MASK = 0xFFFF
EVENT_LETTERS = {1: b"Q", 7: b"D", 8: b"C"}  # __BLK_TA_QUEUE, __BLK_TA_ISSUE and __BLK_TA_COMPLETE
WRITE_FLAG = 1 << 17
NOTIFY_FLAG = 1 << 26
DISCARD_FLAG = 1 << 29

#: The events of a request in their order, each with the notes for a file in which it is the earliest.
REQUEST_EVENTS: dict[bytes, tuple[Note, ...]] = {
    b"Q": (),
    b"D": (Note("The file has no queued requests (Q), so those issued to the device (D) are read.", Weight.SETTING),),
    b"C": (
        Note(
            "The file has only completed requests (C), so their times stand for those of their arrivals.",
            Weight.SETTING,
        ),
    ),
}

_CPU_FILE = re.compile(r"(?P<device>.+)\.blktrace\.(?P<cpu>[0-9]+)(?P<compression>\.[a-z0-9]+)?")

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
    def letter(self) -> bytes | None:
        """Which of the `REQUEST_EVENTS` this is; None unless it reads or writes data."""
        moves_data = not self.action & (DISCARD_FLAG | NOTIFY_FLAG) and self.n_bytes > 0
        return EVENT_LETTERS.get(self.action & EVENT_TYPE_MASK) if moves_data else None


def earliest_event(letters: Container[bytes]) -> bytes:
    """Return the one of the `REQUEST_EVENTS` that stands for the requests of a file with these events."""
    return next((letter for letter in REQUEST_EVENTS if letter in letters), b"Q")


def detect_byte_order(head: bytes) -> str | None:
    """Return the byte order, `<` or `>`, of a blktrace file that begins with these bytes; None for any other file."""
    if head.startswith(MAGIC.to_bytes(MAGIC_BYTES, "little")):
        return "<"
    if head.startswith(MAGIC.to_bytes(MAGIC_BYTES, "big")):
        return ">"
    return None


def files_of_recording(path: str) -> list[str]:
    """Return the files of all CPUs that have recorded anything, given one of them. Any other path stands alone."""
    own_name = _CPU_FILE.fullmatch(Path(path).name)
    if own_name is None or not os.path.isfile(path):
        return [path]

    file_by_cpu = {}
    for file in Path(path).parent.iterdir():
        name = _CPU_FILE.fullmatch(file.name)
        is_sibling = name and name.group("device", "compression") == own_name.group("device", "compression")
        if name and is_sibling and read_head(str(file), MAGIC_BYTES):
            file_by_cpu[int(name["cpu"])] = str(file)
    return [file_by_cpu[cpu] for cpu in sorted(file_by_cpu)] or [path]


def one_per_recording(paths: Sequence[str]) -> list[str]:
    """Return the paths, with only one for all the files of a recording's CPUs."""
    return list(dict.fromkeys(files_of_recording(path)[0] for path in paths))


def cpu_file_cautions(paths: Sequence[str]) -> list[Note]:
    """Return a caution for each recording of which these paths name only the files of some CPUs."""
    named_files = {Path(path) for path in paths}

    texts = []
    for path in one_per_recording(paths):
        own_name = _CPU_FILE.fullmatch(Path(path).name)
        if own_name is None or not os.path.isfile(path):
            continue

        read_files = [Path(file) for file in files_of_recording(path)]
        subject = f"blktrace has written a file for each CPU of {own_name['device']}"
        if added := [file for file in read_files if file not in named_files]:
            texts.append(f"{subject}, so those beside the one that you named are read too, such as {added[0].name}.")
        if left_out := _files_of_other_cpus(read_files):
            texts.append(
                f"{subject}, but {left_out[0].name} is not merged with {read_files[0].name}. Compress all alike."
            )
    return [Note(text, Weight.CAUTION) for text in texts]


def _files_of_other_cpus(read_files: Sequence[Path]) -> list[Path]:
    """Return the files of a recording's further CPUs, which are not merged since they have another compression."""
    read_names = [name for file in read_files if (name := _CPU_FILE.fullmatch(file.name))]
    read_cpus = {name["cpu"] for name in read_names}

    others = []
    for file in sorted(read_files[0].parent.iterdir()):
        name = _CPU_FILE.fullmatch(file.name)
        is_other_cpu = name and name["device"] == read_names[0]["device"] and name["cpu"] not in read_cpus
        if is_other_cpu and read_head(str(file), MAGIC_BYTES):
            others.append(file)
    return others


def read_blktrace(path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read the earliest `limit` reads and writes."""
    files = files_of_recording(path)
    events = chain.from_iterable(_read_events(file, errors) for file in files)

    rows_by_letter: defaultdict[bytes, list[tuple[int, ...]]] = defaultdict(list)
    n_events = 0
    for n_events, event in enumerate(events, 1):
        letter = event.letter
        if letter == b"Q" or (letter and b"Q" not in rows_by_letter):  # later events would triple the memory
            is_write = bool(event.action & WRITE_FLAG)
            rows_by_letter[letter].append((n_events, event.time, event.sector, event.n_bytes, is_write, event.device))

    letter = earliest_event(rows_by_letter)
    rows = rows_by_letter[letter]

    table = np.array(rows, np.uint64).reshape(-1, len(RawRequests._fields))
    by_time = np.argsort(table[:, RawRequests._fields.index("time")], kind="stable")
    requests = RawRequests._make(table[by_time[:limit]].T.astype(np.int64))

    merge_notes = [Note(f"Merged the files of {len(files)} CPUs.", Weight.SETTING)] if len(files) > 1 else []
    return FileContent(requests, UNITS, n_events - len(rows), (*merge_notes, *REQUEST_EVENTS[letter]))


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
