"""Binary traces with fixed-size records: libCacheSim's oracleGeneral, VMware's vscsi, and plain block ids.

Source: the headers of libCacheSim's readers.
"""

from abc import ABC, abstractmethod
from typing import Any

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.storage.readers.files import BLOCK_BYTES, read_blocks, read_head
from allocenv.problems.storage.readers.raw import (
    SECTOR_BYTES,
    ErrorLog,
    FileContent,
    RawRequests,
    Units,
    guess_block_bytes,
)
from allocenv.problems.storage.simulator.trace import PAGE_BYTES
from allocenv.utils.errors import InputError

ORACLE_DTYPE = np.dtype([("clock_time", "<u4"), ("obj_id", "<u8"), ("obj_size", "<u4"), ("next_access_vtime", "<i8")])
NO_NEXT_ACCESS = -1

_COMMAND_FIELDS = [("cmd", "<u2"), ("ver", "<u2")]
_LENGTH_FIELDS = [("sn", "<u4"), ("len", "<u4"), ("nSG", "<u4")]
_ADDRESS_FIELDS = [("lbn", "<u8"), ("ts", "<u8")]
VSCSI_DTYPES = {
    1: np.dtype([*_LENGTH_FIELDS, *_COMMAND_FIELDS, *_ADDRESS_FIELDS]),
    2: np.dtype([*_COMMAND_FIELDS, *_LENGTH_FIELDS, *_ADDRESS_FIELDS, ("rt", "<u8")]),
}
VSCSI_SAMPLE_RECORDS = 8  # the number of leading records that must agree on the version

# Opcodes of the 6-, 10-, 12- and 16-byte SCSI commands
SCSI_READS = (0x08, 0x28, 0xA8, 0x88)
SCSI_WRITES = (0x0A, 0x2A, 0xAA, 0x8A)


class RecordFormat(ABC):
    """A binary format with fixed-size records.

    Fields are converted to int64. Numbers above 2**63 - 1 become negative, which the validation reports later.
    """

    dtype: np.dtype[Any]
    units: Units

    @abstractmethod
    def to_requests(self, records: Array, positions: LongArray) -> RawRequests:
        """Convert records to requests. `positions` holds their record numbers in the file."""

    def is_request(self, records: Array) -> BoolArray:
        """Return which records are reads or writes."""
        return np.ones(len(records), np.bool_)

    def find_invalid(self, records: Array) -> tuple[BoolArray, str, str]:
        """Return a mask of the invalid records, the name of the offending field, and its expected value."""
        return np.zeros(len(records), np.bool_), "", ""


class OracleGeneral(RecordFormat):
    """libCacheSim's format, which has no operations. An object's id is its first block."""

    def __init__(self, block_bytes: int) -> None:
        self.dtype = ORACLE_DTYPE
        self.units = Units(
            time_ns=10**9,
            offset_bytes=block_bytes,
            position_name="record",
            time_name="clock_time",
            offset_name="obj_id",
            size_name="obj_size",
        )

    def to_requests(self, records: Array, positions: LongArray) -> RawRequests:
        return RawRequests(
            position=positions,
            time=records["clock_time"].astype(np.int64),
            offset=records["obj_id"].astype(np.int64),
            size=records["obj_size"].astype(np.int64),
            is_write=None,
            volume=None,
        )

    def find_invalid(self, records: Array) -> tuple[BoolArray, str, str]:
        return records["next_access_vtime"] < NO_NEXT_ACCESS, "next_access_vtime", "-1 (never) or above"


class Vscsi(RecordFormat):
    """VMware's format, version 1 or 2. SCSI commands other than reads and writes are skipped."""

    def __init__(self, version: int) -> None:
        self.version = version
        self.dtype = VSCSI_DTYPES[version]
        self.units = Units(
            time_ns=1000,
            offset_bytes=SECTOR_BYTES,
            position_name="record",
            time_name="ts",
            offset_name="lbn",
            size_name="len",
        )

    def to_requests(self, records: Array, positions: LongArray) -> RawRequests:
        return RawRequests(
            position=positions,
            time=records["ts"].astype(np.int64),
            offset=records["lbn"].astype(np.int64),
            size=records["len"].astype(np.int64),
            is_write=np.isin(records["cmd"], SCSI_WRITES).astype(np.int64),
            volume=None,
        )

    def is_request(self, records: Array) -> BoolArray:
        return np.isin(records["cmd"], SCSI_READS + SCSI_WRITES)

    def find_invalid(self, records: Array) -> tuple[BoolArray, str, str]:
        return records["ver"] >> 8 != self.version, "ver", f"{self.version} in its high byte"


class BlockIds(RecordFormat):
    """Little-endian 32-bit page ids, without sizes, times or operations."""

    def __init__(self) -> None:
        self.dtype = np.dtype("<u4")
        self.units = Units(
            offset_bytes=PAGE_BYTES, size_bytes=PAGE_BYTES, position_name="record", offset_name="block id"
        )

    def to_requests(self, records: Array, positions: LongArray) -> RawRequests:
        sizes = np.ones(len(records), np.int64)
        return RawRequests(
            positions, time=None, offset=records.astype(np.int64), size=sizes, is_write=None, volume=None
        )


def read_records(record_format: RecordFormat, path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read up to `limit` requests from a file of records."""
    record_bytes = record_format.dtype.itemsize
    parts = []
    n_records = 0
    n_requests = 0
    n_non_requests = 0
    partial_record = b""

    for block in read_blocks(path, BLOCK_BYTES // record_bytes * record_bytes):
        data = partial_record + block
        records = np.frombuffer(data, record_format.dtype, len(data) // record_bytes)
        partial_record = data[records.nbytes :]
        positions = np.arange(len(records)) + n_records + 1
        n_records += len(records)

        is_invalid, field, expected = record_format.find_invalid(records)
        if is_invalid.any():
            first_invalid = int(is_invalid.argmax())
            error = InputError(
                path, f"record {positions[first_invalid]}, {field}", int(records[field][first_invalid]), expected
            )
            errors.report(error, int(is_invalid.sum()))

        is_request = record_format.is_request(records) & ~is_invalid
        parts.append(record_format.to_requests(records[is_request], positions[is_request]))
        n_requests += int(is_request.sum())
        n_non_requests += int((~is_request & ~is_invalid).sum())

        if limit is not None and n_requests >= limit:
            requests = RawRequests.concatenate(parts).select(slice(limit))
            return FileContent(requests, record_format.units, n_non_requests)

    if partial_record:
        expected = f"a whole record of {record_bytes} bytes"
        errors.report(InputError(path, f"record {n_records + 1}", f"{len(partial_record)} bytes", expected))
    if not parts:
        raise InputError(path, "size", "0 bytes", f"records of {record_bytes} bytes")
    return FileContent(RawRequests.concatenate(parts), record_format.units, n_non_requests)


def read_oracle_general(path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read a trace in libCacheSim's format."""
    return read_records(OracleGeneral(guess_block_bytes(path)), path, limit, errors)


def read_vscsi(path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read a vscsi trace of either version."""
    version = detect_vscsi_version(read_head(path))
    if version is None:
        raise InputError(path, "record 1, ver", "another number", "1 or 2 in its high byte")
    return read_records(Vscsi(version), path, limit, errors)


def detect_vscsi_version(head: bytes) -> int | None:
    """Return the version of a vscsi trace that begins with these bytes; None if they fit neither."""
    for version in (2, 1):
        record_format = Vscsi(version)
        n_records = min(len(head) // record_format.dtype.itemsize, VSCSI_SAMPLE_RECORDS)
        is_invalid, _, _ = record_format.find_invalid(np.frombuffer(head, record_format.dtype, n_records))
        if n_records > 0 and not is_invalid.any():
            return version
    return None
