"""The types that format readers return: requests as they appear in the file, before validation."""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.storage.readers.files import uncompressed_name
from allocenv.problems.storage.simulator.trace import PAGE_BYTES
from allocenv.utils.errors import InputError
from allocenv.utils.notes import Note

SECTOR_BYTES = 512


class RawRequests(NamedTuple):
    """T requests in the file's own units."""

    position: LongArray  # [T]  the line or record number, starting at 1
    time: LongArray | None  # [T]  None if the file has no timestamps
    offset: LongArray  # [T]
    size: LongArray  # [T]
    is_write: LongArray | None  # [T]  0 or 1; None if the file does not say
    volume: Array | None  # [T]  any numbers or names; None for a single volume

    @classmethod
    def concatenate(cls, parts: list[RawRequests]) -> RawRequests:
        """Join consecutive parts of one trace."""
        columns = [None if arrays[0] is None else np.concatenate(arrays) for arrays in zip(*parts, strict=True)]
        return cls._make(columns)

    def select(self, index: BoolArray | LongArray | slice) -> RawRequests:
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
    """Raises an error for an invalid line or record or, if `skip_bad` is set, counts it instead."""

    skip_bad: bool
    n_skipped: int = 0
    first_error: InputError | None = None

    def report(self, error: InputError, count: int = 1) -> None:
        """Report `count` invalid lines or records. `error` describes the first of them."""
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
    notes: tuple[Note, ...] = ()


def guess_block_bytes(path: str) -> int:
    """Return the block size for formats that count in blocks without stating their size.

    Blocks are sectors, except in the ARC paper's OLTP trace, which counts pages.
    """
    return PAGE_BYTES if "oltp" in uncompressed_name(path).lower() else SECTOR_BYTES
