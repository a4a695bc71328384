"""What the reader of a format returns: requests as the file states them, before validation."""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.storage.readers.files import uncompressed_name
from allocenv.problems.storage.trace import PAGE_BYTES
from allocenv.utils.errors import InputError

SECTOR_BYTES = 512


class RawRequests(NamedTuple):
    """T requests in the file's own units."""

    position: LongArray  # [T]  the number of the line or record, from 1
    time: LongArray | None  # [T]  None if the file has no timestamps
    offset: LongArray  # [T]
    size: LongArray  # [T]
    is_write: LongArray | None  # [T]  0 or 1; None if the file does not say
    volume: Array | None  # [T]  any numbers or names; None for a single volume

    @classmethod
    def concatenate(cls, parts: "list[RawRequests]") -> "RawRequests":
        """Return the requests of several parts of one file."""
        columns = [None if arrays[0] is None else np.concatenate(arrays) for arrays in zip(*parts, strict=True)]
        return cls._make(columns)

    def select(self, index: BoolArray | LongArray | slice) -> "RawRequests":
        """Return the requests that a mask, an array of indices or a slice selects."""
        return RawRequests._make(None if column is None else column[index] for column in self)


class Units(NamedTuple):
    """The units of a format's fields, and their names for error messages."""

    time_ns: int = 1
    offset_bytes: int = 1
    size_bytes: int = 1
    position_name: str = "line"  # or "record"
    time_name: str = "time"
    offset_name: str = "offset"
    size_name: str = "size"


@dataclass
class ErrorLog:
    """Handles the invalid lines or records of a file: it raises their errors, or with `skip_bad` counts them."""

    skip_bad: bool
    n_skipped: int = 0
    first_error: InputError | None = None

    def report(self, error: InputError, count: int = 1) -> None:
        """Raise the error, or count it for `count` lines or records, of which it describes the first."""
        if not self.skip_bad:
            raise error

        self.n_skipped += count
        if self.first_error is None:
            self.first_error = error


class FileContent(NamedTuple):
    """The content of a trace file."""

    requests: RawRequests
    units: Units
    n_non_requests: int  # valid lines or records that are neither reads nor writes: comments, flushes, other events
    note: str = ""  # for the user


def block_bytes_of(path: str) -> int:
    """Return the size of a block, for formats that count in blocks of unstated size.

    Blocks are sectors, except in the trace OLTP of the ARC paper, which counts pages.
    """
    return PAGE_BYTES if "oltp" in uncompressed_name(path).lower() else SECTOR_BYTES
