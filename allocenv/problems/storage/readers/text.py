"""Files of traces, packed or not, and text traces in columns, which one kernel reads.

Columns are described from the left, in the words of the option `--columns`: `time:s,op,offset:512,size`. Columns marked
`-` and those after the last entry are skipped.

    time:s|ms|us|ns|100ns        arrival of the request; time:ymd, time:dmy or time:mdy: date and time of day
    op[:CODE=read][:CODE=write]  R, Read, W, Write in any case, Linux's RA, WS, .., or codes such as op:0=read:1=write
    offset[:BYTES]               of the first byte; `offset:512`: in sectors of 512 bytes
    size[:BYTES]
    volume                       a name or number; volumes have separate address spaces

Source: the README files of the trace sets.
"""

import gzip
import lzma
import math
import os
import re
import zlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import product
from typing import IO, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.jit import inlined, kernel
from allocenv.utils.errors import InputError

BLOCK_BYTES = 1 << 22
HEAD_BYTES = 1 << 14
_GZIP, _XZ, _ZSTD = b"\x1f\x8b", b"\xfd7zXZ\x00", b"\x28\xb5\x2f\xfd"


def blocks(path: str, size: int = BLOCK_BYTES) -> Iterator[bytes]:
    """Yield the decompressed content in blocks; gzip, xz and zstd are detected from the first bytes, not the name.

    Raises:
        InputError: the file is missing, unreadable, or its compressed data is truncated or damaged.
    """
    with _opened(path) as file, _named_errors(path):
        while block := file.read(size):
            yield block


def head(path: str, size: int = HEAD_BYTES) -> bytes:
    """Return the first `size` decompressed bytes."""
    return next(blocks(path, size), b"")


def bare_name(path: str) -> str:
    """Return the file's name without the suffix of its compression."""
    name = os.path.basename(path)
    for end in (".gz", ".xz", ".zst"):
        name = name.removesuffix(end)
    return name


@contextmanager
def _opened(path: str) -> Iterator[IO[bytes]]:
    with _named_errors(path), open(path, "rb") as raw:
        first = raw.peek(8)
        if first.startswith(_GZIP):
            with gzip.GzipFile(fileobj=raw) as unzipped:
                yield unzipped  # type: ignore[misc]
        elif first.startswith(_XZ):
            with lzma.LZMAFile(raw) as unpacked:
                yield unpacked  # type: ignore[misc]
        elif first.startswith(_ZSTD):
            yield _Zstd(raw)  # type: ignore[misc]
        else:
            yield raw


class _Zstd:
    """Reader of a zstd file with one or more frames, which raises EOFError if the file ends inside one, like gzip's."""

    def __init__(self, file: IO[bytes]) -> None:
        import zstandard

        self._file, self._new = file, zstandard.ZstdDecompressor().decompressobj
        self._frame, self._ready, self._inside = self._new(), b"", False

    def read(self, size: int) -> bytes:
        while len(self._ready) < size:
            packed = self._file.read(1 << 16)
            if not packed:
                if self._inside:
                    raise EOFError("the file ends inside a zstd frame")
                break
            while packed:
                self._ready += self._frame.decompress(packed)
                packed, self._inside = b"", True
                if self._frame.eof:
                    packed, self._frame, self._inside = self._frame.unused_data, self._new(), False
        block, self._ready = self._ready[:size], self._ready[size:]
        return block


@contextmanager
def _named_errors(path: str) -> Iterator[None]:
    try:
        yield
    except InputError:
        raise
    except Exception as error:
        if isinstance(error, EOFError | gzip.BadGzipFile | zlib.error | lzma.LZMAError) or (
            type(error).__name__ == "ZstdError"
        ):
            raise InputError(path, "packed data", str(error), "a whole, undamaged gzip, xz or zstd file") from None
        if not isinstance(error, OSError | ValueError):
            raise
        reason = getattr(error, "strerror", None) or str(error)
        raise InputError(path, "file", reason, "a file that can be read") from None


SECTOR = 512


class Raw(NamedTuple):
    """Requests as stored in a file, before any check; numbers are in the file's units."""

    number: LongArray  # [T] line or record, from 1
    time: LongArray | None  # [T]
    offset: LongArray  # [T]
    size: LongArray  # [T]
    write: LongArray | None  # [T] 0 read, 1 write; None: reads only
    volume: Array | None  # [T] any numbers or names

    def rows(self, which: BoolArray | LongArray | slice) -> "Raw":
        """Return the selected rows."""
        return Raw(*(None if column is None else column[which] for column in self))  # type: ignore[arg-type]


def joined(parts: list[Raw]) -> Raw:
    """Concatenate the parts of a file."""
    columns: Any = zip(*parts, strict=True)
    return Raw(*(None if column[0] is None else np.concatenate(column) for column in columns))  # type: ignore[arg-type]


class Units(NamedTuple):
    """Units of a file's numbers, and field names for error messages."""

    time_ns: int = 1
    offset_bytes: int = 1
    size_bytes: int = 1
    item: str = "line"  # or record
    time: str = "time"
    offset: str = "offset"
    size: str = "size"
    write: str = "op"


class Bad(NamedTuple):
    """Number of bad lines or records so far, and the first error."""

    n: int = 0
    first: InputError | None = None

    def with_more(self, n: int, first: InputError | None) -> "Bad":
        return Bad(self.n + n, self.first or first)


class Found(NamedTuple):
    """Content of a file."""

    raw: Raw
    bad: Bad
    others: int  # valid lines or records that are neither read nor write: comments, flushes, other events
    note: str = ""  # further information for the user


MAX_LINE_BYTES = 1 << 20
SKIP, NUMBER, NAME, CODE = range(4)  # kinds of columns; numbers are scaled by 10**digits, further digits are dropped
ROWS = {"time": 0, "offset": 1, "size": 2, "op": 3, "volume": 4}  # of the kernel's output
DATES = {"ymd": (-1, 1), "dmy": (-2, 1), "mdy": (-3, 1)}  # order of year, month and day, as negative digits
TIMES = {"s": (9, 1), "ms": (6, 1), "us": (3, 1), "ns": (0, 1), "100ns": (0, 100)}  # digits and factor to nanoseconds
OPERATIONS = {"r": 0, "read": 0, "w": 1, "write": 1}
NO_REQUEST, UNKNOWN = -1, -2  # codes of operations: of another one, and of none
# Linux, blk_fill_rwbs: flush, operation, forced, ahead, synchronous, metadata
_FLAGS = ["".join(flags) for flags in product(("", "f"), ("", "a"), ("", "s"), ("", "m"))]
_LINUX = {f"{op}{flags}": kind for flags in _FLAGS for op, kind in (("r", 0), ("w", 1), ("fw", 1))}
KINDS = {**OPERATIONS, **_LINUX, **dict.fromkeys(("d", "ds", "de", "des", "f", "fs", "ff", "ffs", "n"), NO_REQUEST)}
BLANK, NEWLINE, COMMA, QUOTE = 32, 10, 44, 34
AT, LINE, OTHERS, BAD, BAD_LINE, BAD_COLUMN, BAD_BEGIN, BAD_END, BAD_CODE, DATE = range(10)  # cursor
MISSING, NOT_A_NUMBER, TOO_LARGE, NOT_AN_OPERATION, SURPLUS, NOT_A_DATE = range(1, 7)  # errors of a line
_LARGEST = (2**63 - 1) // 10


class Columns(NamedTuple):
    """Columns of a text format."""

    names: tuple[str, ...]  # for messages
    roles: tuple[str, ...]  # keys of `ROWS`; empty: skipped
    digits: tuple[int, ...]
    units: Units
    codes: tuple[tuple[int, int], ...]  # of operations, as `packed`, and 0 read, 1 write; the last is for all others
    separator: int = COMMA  # or BLANK: any run of blanks and tabs
    exact: bool = False  # whether further fields are an error
    header: int | None = None  # lines before the first request; None: detected
    width: int = 0  # fields of most lines between blanks; more are in a skipped name, such as that of a process
    footer: bytes = b""  # message with which a tool ends its output


def columns_of(text: str, names: Sequence[str] = (), exact: bool = False) -> Columns:
    """Return the columns of a description; `names` are those in the format's documentation.

    Raises:
        ValueError: the description is invalid, or lacks the offset or the size.
    """
    roles, digits, codes = [], [], {packed(name): kind for name, kind in KINDS.items()}
    time_ns, bytes_of, other = 1, {"offset": 1, "size": 1}, UNKNOWN
    for entry in (part.strip() for part in text.split(",")):
        role, *units = entry.split(":")
        scale = 0
        if role == "time" and len(units) == 1 and units[0] in TIMES | DATES:
            scale, time_ns = (TIMES | DATES)[units[0]]
        elif role == "op" and all(re.fullmatch(r".+=(read|write)", unit) for unit in units):
            if units:
                named = {packed(unit.rpartition("=")[0]): int(unit.endswith("=write")) for unit in units}
                other = NO_REQUEST if len(set(named.values())) > 1 else 1 - next(iter(named.values()))
                codes |= named
        elif role in bytes_of and re.fullmatch(r"(0*[1-9][0-9]{0,9})?", ":".join(units)):
            bytes_of[role] = int(*units or (1,))
        elif entry in ("-", ""):
            role = ""
        elif entry != "volume":
            wanted = f"a unit: time:{', time:'.join(TIMES | DATES)}" if role == "time" else SYNTAX
            raise ValueError(f"--columns: expected {wanted}; got {entry!r}.")
        roles.append(role)
        digits.append(scale)
    once = [role for role in roles if role not in ("", "volume")]
    if len(set(once)) < len(once) or not {"offset", "size"} <= set(once):
        raise ValueError(f"--columns: expected an offset and a size, and every role once; got {text!r}.")
    names = tuple(names) or tuple(role or "-" for role in roles)
    told = {role: name + ", ns" * (scale != 0) for role, name, scale in zip(roles, names, digits, strict=True)}
    sizes = bytes_of["offset"], bytes_of["size"]
    return Columns(
        names,
        tuple(roles),
        tuple(digits),
        Units(time_ns, *sizes, "line", told.get("time", ""), told["offset"], told["size"]),
        (*codes.items(), (0, other)),
        exact=exact,
    )


SYNTAX = "one entry a column such as time:s,op,offset:512,size (- passes one over)"


def packed(code: str) -> int:
    """Return a code of an operation as a number: its first 8 characters, ignoring case."""
    return int.from_bytes(bytes(c | 32 for c in code.encode()[:8]), "big")


def read_columns(path: str, columns: Columns, limit: int | None, skip_bad: bool) -> Found:
    """Read the requests of a table.

    Raises:
        InputError: a bad line, unless `skip_bad` is set.
    """
    kinds = {"": SKIP, "op": CODE, "volume": NAME}
    rows = zip(columns.roles, columns.digits, strict=True)
    table = np.array([[kinds.get(role, NUMBER), digits, ROWS.get(role, -1)] for role, digits in rows], np.int64)
    codes, cursor = np.array(columns.codes, np.int64), np.zeros(DATE + 7, np.int64)
    parts, first, left = [], None, np.iinfo(np.int64).max if limit is None else limit
    for lines in whole_lines(path, cursor, columns.header):
        text = lines.replace(columns.footer, b"")
        cursor[AT] = 0
        room = min(left, text.count(b"\n"))
        out, numbers = np.empty((len(ROWS), room), np.int64), np.empty(room, np.int64)
        array = np.frombuffer(text, np.uint8)
        how = columns.separator, columns.exact, columns.width
        n = read_lines(array, table, *how, skip_bad, codes, out, numbers, cursor)
        if first is None and cursor[BAD]:
            first = _error(path, columns, text, cursor)
            if not skip_bad:
                raise first
        found = {role: out[row, :n] for role, row in ROWS.items() if role in columns.roles}
        parts.append(
            Raw(numbers[:n], found.get("time"), found["offset"], found["size"], found.get("op"), found.get("volume"))
        )
        left -= n
        if left == 0:
            break
    return Found(joined(parts), Bad(int(cursor[BAD]), first), int(cursor[OTHERS]))


def whole_lines(path: str, cursor: LongArray, header: int | None) -> Iterator[bytes]:
    """Yield blocks of whole lines, without a header of column names; one empty line for an empty file."""
    carried, first = b"", True
    for block in blocks(path):
        cut = block.rfind(b"\n") + 1
        text, carried = (carried + block[:cut], block[cut:]) if cut else (b"", carried + block)
        if len(carried) > MAX_LINE_BYTES:
            raise InputError(path, f"line {cursor[LINE] + 1}", carried[:40], f"under {MAX_LINE_BYTES} bytes")
        if text:
            yield _without_header(text, cursor, header) if first else text
            first = False
    if carried or first:
        text = carried + b"\n"
        yield _without_header(text, cursor, header) if first else text


def _without_header(text: bytes, cursor: LongArray, header: int | None) -> bytes:
    text = text.removeprefix(b"\xef\xbb\xbf")
    if header is None:  # a first line without digits
        line = text.partition(b"\n")[0]
        header = int(b"," in line and not any(48 <= c <= 57 for c in line))
    cursor[LINE] += header
    return text.split(b"\n", header)[-1]


def _error(path: str, columns: Columns, text: bytes, cursor: LongArray) -> InputError:
    names, k = columns.names, int(cursor[BAD_COLUMN])
    found = text[cursor[BAD_BEGIN] : cursor[BAD_END]].decode("utf-8", "replace")
    expected = {
        MISSING: f"{len(names)} fields: {', '.join(names)}",
        NOT_A_NUMBER: "a number",
        TOO_LARGE: "a number below 2**63",
        NOT_AN_OPERATION: "R, Read, W or Write",
        SURPLUS: f"{len(names)} fields",
        NOT_A_DATE: "a date and a time of day, in the order that --columns says",
    }[int(cursor[BAD_CODE])]
    return InputError(path, f"line {cursor[BAD_LINE]}, {names[k] if k < len(names) else 'end'}", found, expected)


@inlined
def _field(text, at, separator):
    """Return the begin and the end of the field at `at`, without blanks and quotes, and the position after it."""
    while text[at] == 32 or text[at] == 9 or text[at] == 13:
        at += 1
    begin = at
    if separator == BLANK:
        while text[at] > 32:
            at += 1
        return begin, at, at
    while text[at] != separator and text[at] != NEWLINE:
        at += 1
    end = at
    while end > begin and text[end - 1] <= 32:
        end -= 1
    if end > begin + 1 and text[begin] == QUOTE and text[end - 1] == QUOTE:
        return begin + 1, end - 1, at
    return begin, end, at


@kernel
def parse_number(text, p, end, digits):
    """Return a number such as -12.5 or 9.5e-06 times 10**digits, without further digits, and its error or 0."""
    value, seen, decimals = np.int64(0), 0, np.int64(-1)  # decimals: digits still to come, or -1 before the point
    negative = p < end and text[p] == 45
    p += negative
    while p < end:
        d = np.int64(text[p]) - 48
        if 0 <= d <= 9:
            if decimals != 0:
                if value > _LARGEST or (value == _LARGEST and d > 7):
                    return value, TOO_LARGE
                value = value * 10 + d
                decimals -= decimals > 0
            seen += 1
        elif (d == -2 or d == -4) and decimals < 0:  # a point or a comma
            decimals = np.int64(digits)
        elif (text[p] | 32) == 101 and seen > 0:
            power, sign = np.int64(0), -1 if p + 1 < end and text[p + 1] == 45 else 1
            p += 1 + (p + 1 < end and (text[p + 1] == 45 or text[p + 1] == 43))
            if not 0 < end - p < 4:
                return value, NOT_A_NUMBER
            while p < end:
                if not 48 <= text[p] <= 57:
                    return value, NOT_A_NUMBER
                power = 10 * power + (text[p] - 48)
                p += 1
            decimals = (digits if decimals < 0 else decimals) + sign * power
            while decimals < 0 and value > 0:
                value //= 10
                decimals += 1
            break
        else:
            return value, NOT_A_NUMBER
        p += 1
    if seen == 0:
        return value, NOT_A_NUMBER
    for _ in range(digits if decimals < 0 else decimals):
        if value > _LARGEST:
            return value, TOO_LARGE
        value *= 10
    return -value if negative else value, 0


@kernel
def parse_date(text, p, end, order, part):
    """Return a date with a time of day, in an order of `DATES`, in nanoseconds since 1970, and its error or 0.

    `part` [7] is a buffer for its numbers as written; the last is a fraction of a second.
    """
    part[:] = 0
    k, digits = 0, 0
    while p < end:
        if 48 <= text[p] <= 57:
            if digits < 9:
                part[k] = 10 * part[k] + text[p] - 48
                digits += 1
        elif digits > 0:
            if k == 6 or (k == 5 and text[p] != 46 and text[p] != COMMA) or (k == 4 and text[p] != 58):
                break
            k, digits = k + 1, 0
        p += 1
    while k == 6 and digits < 9:
        part[6] *= 10
        digits += 1
    while p < end and text[p] == BLANK:
        p += 1
    if p < end and (text[p] | 32 == 97 or text[p] | 32 == 112):  # am, pm
        part[3] = part[3] % 12 + 12 * (text[p] | 32 == 112)
    year, month, day = part[0 if order == -1 else 2], part[0 if order == -3 else 1], part[(2, 0, 1)[-order - 1]]
    if k < 4 or not (1970 <= year < 2200 and 1 <= month <= 12 and 1 <= day <= 31 and part[3] < 24 and part[4] < 60):
        return np.int64(0), NOT_A_DATE
    year -= month <= 2  # years from March, so that a leap day is their last
    days = 365 * year + year // 4 - year // 100 + year // 400 + (153 * ((month + 9) % 12) + 2) // 5 + day - 719469
    return (((24 * days + part[3]) * 60 + part[4]) * 60 + part[5]) * 1_000_000_000 + part[6], 0


@kernel
def read_lines(text, columns, separator, exact, width, skip_bad, codes, out, numbers, cursor):
    """Read lines until the text ends or the output is full, or up to a bad line unless `skip_bad`.

    Empty lines, lines that begin with `#` and other operations are skipped; all but the empty ones are counted.

    Args:
        text: uint8 [n]; its last byte is a newline.
        columns: int64 [K, 3]: kind, digits, row of `out` or -1.
        separator, exact, width, codes: see `Columns`.
        skip_bad: continue after a bad line.
        out: int64 [C, T]; a volume is the hash of its names.
        numbers: int64 [T]: the line of each request.
        cursor: int64 [16], see above; its end is a buffer for a date.

    Returns:
        The number of requests.
    """
    rows, at, needed = 0, cursor[AT], 0
    for k in range(len(columns)):
        needed = needed if columns[k, 0] == SKIP else k + 1
    while at < len(text) and rows < len(numbers):
        cursor[LINE] += 1
        begin, end, _ = _field(text, at, separator)
        blank, error, more, k = text[begin] == NEWLINE, 0, True, 0
        request = not blank and text[begin] != 35
        volume, surplus, p = np.int64(1469598103934665603), -width, at
        while request and width > 0 and text[p] != NEWLINE:
            surplus += text[p] > BLANK and text[p + 1] <= BLANK
            p += 1
        while request and error == 0 and k < len(columns):
            kind, value = columns[k, 0], np.int64(0)
            begin, end, at = _field(text, at, separator)
            if not more or (separator == BLANK and begin == end):
                error = MISSING if k < needed else 0
                more = False
                break
            if separator != BLANK:
                more = text[at] == separator
                at += more
            while kind == SKIP and surplus > 0 and not 48 <= text[begin] <= 57:  # a name with blanks
                _, _, at = _field(text, at, separator)
                surplus -= 1
            if kind == NUMBER and columns[k, 1] < 0:
                value, error = parse_date(text, begin, end, columns[k, 1], cursor[DATE:])
            elif kind == NUMBER:
                value, error = parse_number(text, begin, end, columns[k, 1])
            elif kind == NAME:
                for p in range(begin, end):
                    volume = (volume ^ np.int64(text[p])) * 1099511628211
                value = volume = (volume ^ 31) * 1099511628211
            elif kind == CODE:
                word, row = np.int64(0), 0
                for p in range(begin, min(end, begin + 8)):
                    word = word << 8 | (text[p] | 32)
                while row < len(codes) - 1 and codes[row, 0] != word:
                    row += 1
                value = codes[row, 1]
                request = value != NO_REQUEST
                if value == UNKNOWN:
                    error = NOT_AN_OPERATION
            if error == 0:
                if kind != SKIP:
                    out[columns[k, 2], rows] = value
                k += 1
        if exact and request and error == 0 and more and separator != BLANK:
            error, begin, end = SURPLUS, at, at
            while text[end] != NEWLINE:
                end += 1
        while text[at] != NEWLINE:
            at += 1
        at += 1
        if error != 0:
            cursor[BAD] += 1
            if cursor[BAD] == 1:
                cursor[BAD_LINE], cursor[BAD_COLUMN], cursor[BAD_CODE] = cursor[LINE], k, error
                cursor[BAD_BEGIN], cursor[BAD_END] = begin, end
            if not skip_bad:
                break
        elif request:
            numbers[rows] = cursor[LINE]
            rows += 1
        else:
            cursor[OTHERS] += not blank
    cursor[AT] = at
    return rows


# SNIA IOTTA 388; times in 100 ns (Windows file time), the response time too
MSR = columns_of(
    "time:100ns,volume,volume,op,offset,size,-",
    ("Timestamp", "Hostname", "DiskNumber", "Type", "Offset", "Size", "ResponseTime"),
    exact=True,
)
# Storage Performance Council; the specification permits additional fields after these
SPC = columns_of("volume,offset:512,size,op,time:s", ("ASU", "LBA", "Size", "Opcode", "Timestamp"))


def table(header: str, block_bytes: int = SECTOR) -> Columns | None:
    """Return the columns of a header of known names, as in the data folder; None: no offset or no size."""
    known = {
        "ts_ns": "time:ns", "ts_us": "time:us", "op": "op", "device": "volume", "offset_bytes": "offset",
        "offset_sector": "offset:512", "start_block": f"offset:{block_bytes}", "size_bytes": "size",
        "size_sectors": "size:512", "num_blocks": f"size:{block_bytes}",
    }  # fmt: skip
    names = [name.strip() for name in header.split(",")]
    try:
        return columns_of(",".join(known.get(name, "-") for name in names), names)._replace(header=1)
    except ValueError:
        return None


def number_in(field: str) -> float:
    """Return the number in a field, perhaps with a decimal comma, or NaN."""
    try:
        return float(field.replace(",", "."))
    except ValueError:
        return math.nan
