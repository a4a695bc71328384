"""Reading of block traces: files in published formats and in those of common tools, and known traces by name.

A new format of columns is a line in `layouts.py`. Any other is a function in `formats.py`, with its name in `_reader`
and its detection in `detect_format`; `write.py` holds the writers. Every error names the file, the line or record, the
field, the value found and what was expected.
"""

import os
from bisect import bisect_right
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache
from itertools import pairwise
from pathlib import Path

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.storage.readers import text
from allocenv.problems.storage.readers.columns import header_columns, is_irrelevant, named_columns
from allocenv.problems.storage.readers.layouts import LAYOUT_NAMES, detect_layout, layout_columns
from allocenv.problems.storage.readers.text import SECTOR, Bad, Found, Raw, Units, bare_name, head, number_in
from allocenv.problems.storage.trace import PAGE_BYTES, Trace
from allocenv.utils.console import report_console
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.paths import data_file


@dataclass(frozen=True)
class ReadResult:
    """Trace, and a report of what was left out of its file."""

    trace: Trace
    format: str
    n_skipped: int = 0  # bad lines or records skipped by `skip_bad`
    first_error: str = ""  # error of the first of them
    n_non_requests: int = 0
    note: str = ""


FORMATS = (
    "blkparse", "blktrace", "fio_iolog2", "fio_iolog3", "msr", "oracle_general", "spc", "table", "u32le", "vscsi",
    "vscsi1", "vscsi2", *LAYOUT_NAMES,
)  # fmt: skip
KNOWN = (
    "a trace of MSR Cambridge, blkparse, blktrace, fio, libCacheSim or SPC; or name its layout "
    f"(--format {'|'.join(LAYOUT_NAMES)}), or describe it with --columns (see --help)"
)


def read_trace(path: str | os.PathLike[str], format: str | None = None, **options: bool | int | str | None) -> Trace:
    """Read the trace of a file; arguments and errors as for `read_requests`."""
    return read_requests(path, format, **options).trace  # type: ignore[arg-type]


def read_requests(
    path: str | os.PathLike[str],
    format: str | None = None,
    *,
    max_requests: int | None = None,
    skip_bad: bool = False,
    sort: bool = False,
    columns: str | None = None,
) -> ReadResult:
    """Read a trace file, optionally compressed with gzip, xz or zstd, and report what was left out.

    Args:
        path: the file.
        format: one of `FORMATS`; None: detected from content and name.
        max_requests: stop after this many reads and writes.
        skip_bad: skip and count bad lines or records instead of raising.
        sort: sort requests by time, for files that record them on completion.
        columns: description of a text file's columns, instead of a format: see `text.py`.

    Raises:
        InputError: names the file, the line or record, the field, the value found and what was expected.
    """
    if max_requests is not None and max_requests < 1:
        raise ValueError(f"Expected max_requests >= 1, got {max_requests}.")
    source = os.fspath(path)
    if columns is not None and format is not None:
        raise ValueError(f"--columns: expected no --format beside it, got {format!r}.")
    name = format or ("columns" if columns else detect_format(source))
    by_header = format is None and columns is None and name == "columns"
    if by_header:
        columns = header_columns(source)[0]
    read, units = _reader(source, name, columns)
    raw, bad, others, note = read(source, max_requests, skip_bad)
    raw, more = sound(raw, units, source, skip_bad, sort)
    bad = bad.with_more(*more)
    if not len(raw.number) and bad.first is not None:
        raise bad.first
    trace = to_trace(raw, units, source, bare_name(source).partition(".")[0], PAGE_BYTES)
    if name in ("columns", "msr", "spc", "table", *LAYOUT_NAMES):
        expect_sectors(raw, units, source)
    if by_header:
        note = f"Its header names the columns: {columns}. For other units, use --columns."
    if raw.write is None:
        note = f"{note} Nothing in it tells writes from reads: all requests are taken for reads.".strip()
    return ReadResult(trace, name, bad.n, str(bad.first or ""), others, note)


Reader = Callable[[str, int | None, bool], Found]


def _of_columns(columns: text.Columns) -> tuple[Reader, Units]:
    return lambda path, limit, skip: text.read_columns(path, columns, limit, skip), columns.units


def _reader(source: str, name: str, columns: str | None) -> tuple[Reader, Units]:
    """Return the reader of a format or of the columns that the user describes, and the units of its numbers."""
    if columns is not None:
        return _of_columns(named_columns(source, columns))
    block_bytes = PAGE_BYTES if "oltp" in bare_name(source).lower() else SECTOR  # ARC's OLTP has pages as blocks
    if name in LAYOUT_NAMES:
        return _of_columns(layout_columns(source, name, block_bytes))
    if name in ("msr", "spc"):
        return _of_columns(text.MSR if name == "msr" else text.SPC)
    if name == "table":
        header = head(source).decode("utf-8-sig", "replace").partition("\n")[0]
        named = text.table(header, block_bytes)
        if named is None:
            raise InputError(source, "line 1", header, "names of columns, as `ts_ns,op,offset_bytes,size_bytes`")
        return _of_columns(named)
    from allocenv.problems.storage.readers import formats

    if name == "blkparse":
        return formats.read_blkparse, formats.BLKPARSE_UNITS
    if name in ("fio_iolog2", "fio_iolog3"):
        return formats.read_iolog, formats.IOLOG_UNITS
    if name == "blktrace":
        return formats.read_blktrace, formats.BLKTRACE_UNITS
    if name == "vscsi":
        name = formats.vscsi_version(head(source, 320)) or ""
        if not name:
            raise InputError(source, "record 1, ver", "another number", "1 or 2 in its high byte")
    if name not in FORMATS:
        raise InputError(source, "format", name, f"one of {', '.join(FORMATS)}")
    form = {"oracle_general": formats.oracle_general(block_bytes), "u32le": formats.U32LE}.get(name) or formats.vscsi(
        name
    )
    return lambda path, limit, skip: formats.read_records(path, form, limit, skip), form.units


def detect_format(path: str) -> str:
    """Return the name of a file's format, from its first bytes or else its name.

    A text format is accepted only if the numbers are plausible for it. The format is `columns` if a header
    leaves no doubt about them; otherwise the user is asked for a layout or the columns.

    Raises:
        InputError: the format is unknown, or the file cannot be read.
    """
    first, name = head(path), bare_name(path).lower()
    if not first:
        raise InputError(path, "size", "0 bytes", "at least one request")
    if "oraclegeneral" in name:
        return "oracle_general"
    if name.endswith((".u32le", ".u32")):
        return "u32le"
    if ".vscsi" in name or b"\0" in first:
        from allocenv.problems.storage.readers import formats

        if formats.byte_order(first):
            return "blktrace"
        if ".vscsi" in name or formats.vscsi_version(first):
            return formats.vscsi_version(first) or "vscsi1"
    found = None if b"\0" in first else detect_layout(path) or _text_format(first.decode("utf-8-sig", "replace"))
    if found is None:
        likely, clear = ("", False) if b"\0" in first else header_columns(path)
        if clear:
            return "columns"
        advice = f"a header without doubt; its names suggest --columns {likely} (check or fill in units and codes)"
        raise InputError(path, "content", first.partition(b"\n")[0][:40], advice if likely else KNOWN)
    return found


def _text_format(content: str) -> str | None:
    lines = [line.strip() for line in content.splitlines() if line.strip() and not line.startswith("#")][:50]
    if not lines:
        return None
    if lines[0].startswith("fio version"):
        return {"fio version 2 iolog": "fio_iolog2", "fio version 3 iolog": "fio_iolog3"}.get(lines[0])
    if (table := text.table(lines[0])) is not None:
        skipped = [name for name, role in zip(table.names, table.roles, strict=True) if not role]
        return "table" if all(map(is_irrelevant, skipped)) else None
    if not any(c.isdigit() for c in lines[0]) and len(lines) > 1:
        header = tuple(field.strip().lower() for field in lines[0].split(","))
        if len(header) > 1 and header != tuple(name.lower() for name in text.MSR.names):
            return None  # columns that their names describe better
        lines = lines[1:]
    for line in lines:  # the first line may be damaged
        fields = [field.strip().lower() for field in line.split(",")]
        if [i for i, field in enumerate(fields) if field in text.OPERATIONS][:1] == [3]:
            if len(fields) in (6, 7) and not fields[1].isdigit():
                return "msr" if _are_sectors(lines, 5) else None
            if len(fields) >= 5:
                return "spc" if _are_spc(lines) else None
        words = line.split()
        if len(words) >= 6 and words[0].count(",") == 1 and words[0].replace(",", "").isdigit():
            return "blkparse"
    return None


def _are_sectors(lines: list[str], column: int) -> bool:
    """Return whether most sizes in the column are multiples of a sector."""
    sizes = [number_in(line.split(",")[column]) for line in lines if line.count(",") >= column]
    return sum(size > 0 and size % SECTOR == 0 for size in sizes) > len(sizes) / 2


def _are_spc(lines: list[str]) -> bool:
    """Return whether places are not in bytes, sizes are, and the last column is a clock."""
    rows = [[number_in(field) for field in line.split(",")] for line in lines if line.count(",") >= 4]
    clock, at = [row[4] for row in rows], [row[1] for row in rows]
    falls = sum(later < earlier for earlier, later in pairwise(clock))
    stands = len(clock) > 2 and len(set(clock)) == 1
    in_bytes = len(set(at)) > 2 and all(place % SECTOR == 0 for place in at)
    return not in_bytes and _are_sectors(lines, 2) and falls <= len(clock) / 4 and not stands


def known_traces() -> dict[str, str]:
    """Return the names of the traces that need no file, with their descriptions: real ones, then made-up ones."""
    from allocenv.datasets.registry import DATASETS
    from allocenv.problems.storage.generator import PRESETS

    return {name: dataset.description for name, dataset in DATASETS.items() if dataset.problem == "storage"} | {
        name: f"made up like {name}: {w.write_share:.0%} writes, {w.mean_kib:g} KiB, {w.unique_pages} pages"
        for name, w in PRESETS.items()
    }


def find_trace(name: str, seed: int = 0) -> Trace:
    """Return the trace of a name in `known_traces`, or of a file; `seed` is for the generator.

    Raises:
        ValueError: neither a known name nor a file, or the real data is missing.
        InputError: the file is invalid.
    """
    trace = _known_trace(name, seed)
    if trace is None and Path(name).exists():
        trace = read_trace(name)
    if trace is None:
        raise ValueError(f"Expected a trace file or one of {', '.join(known_traces())}; got {one_line(name)!r}.")
    return trace


@cache
def _known_trace(name: str, seed: int) -> Trace | None:
    from allocenv.datasets.registry import DATASETS

    if name in DATASETS and DATASETS[name].problem == "storage":
        return read_trace(data_file(DATASETS[name].files[0]))
    from allocenv.problems.storage.generator import PRESETS, generate

    return generate(name, np.random.default_rng(seed)) if name in PRESETS else None


@dataclass(frozen=True)
class TraceOptions:
    """Command options that select a trace and how to read it."""

    name: str
    format: str | None = None
    limit: int | None = None
    skip_bad: bool = False
    sort: bool = False
    columns: str | None = None

    def read(self) -> ReadResult:
        """Read the trace, and print its format and what was left out.

        Raises:
            ValueError: the name is neither a file nor a known trace.
            InputError: the file is invalid.
        """
        if Path(self.name).exists():
            read = read_requests(
                self.name,
                self.format,
                max_requests=self.limit,
                skip_bad=self.skip_bad,
                sort=self.sort,
                columns=self.columns,
            )
            _print_read(read)
            return read
        trace = find_trace(self.name)
        for option, given in (("--format", self.format), ("--columns", self.columns)):
            if given is not None:
                raise ValueError(f"{option}: expected none for the named trace {self.name}, got {given!r}.")
        return ReadResult(trace if self.limit is None else trace.head(self.limit), "named")


def _print_read(read: ReadResult) -> None:
    console = report_console()
    console.print(f"Read {len(read.trace):,} requests as {read.format}.", soft_wrap=True, highlight=False)
    if read.note:
        console.print(read.note, soft_wrap=True, markup=False, highlight=False)
    if read.n_skipped:
        console.print(
            f"Left out {read.n_skipped} bad ones; the first: {read.first_error}", soft_wrap=True, markup=False
        )
    if read.n_non_requests:
        events = read.format in ("blkparse", "blktrace")
        steps = "other lines or records: later steps of the same requests, flushes, discards"
        what = steps if events else "that are neither read nor write"
        console.print(f"Left out {read.n_non_requests:,} {what}.", soft_wrap=True, highlight=False)


MAX_REQUEST_BYTES = 1 << 30  # no block layer accepts more in one request, so a larger number is corrupt


MAX_SPAN_NS = 10 * 365 * 86_400 * 10**9  # maximum distance from the median time of a trace: ten years


def sound(raw: Raw, units: Units, source: str, skip_bad: bool, sort: bool) -> tuple[Raw, Bad]:
    """Return the valid requests in order of time.

    Decreasing times are errors. With `sort` the requests are sorted by time instead (stable for equal times); with
    `skip_bad` as few as possible are left out.

    Raises:
        InputError: names the first bad request, unless `skip_bad` is set.
    """
    bad = np.zeros(len(raw.number), np.bool_)
    first: tuple[int, InputError] | None = None
    for field, found, wrong, expected in _wrong(raw, units):
        if not wrong.any():
            continue
        row = int(wrong.argmax())
        if first is None or row < first[0]:
            first = row, _error(raw, units, source, row, field, found, expected)
        bad |= wrong
    if first is not None:
        if not skip_bad:
            raise first[1]
        raw = raw.rows(~bad)
    wrongs = Bad(int(bad.sum()), None if first is None else first[1])
    time = raw.time
    if time is None or not (falls := np.diff(time) < 0).any():
        return raw, wrongs
    if sort:
        return raw.rows(np.argsort(time, kind="stable")), wrongs
    row = int(falls.argmax()) + 1
    expected = f"at least {time[row - 1]}, that before it (or read with `--sort`)"
    fall = _error(raw, units, source, row, units.time, time, expected)
    if not skip_bad:
        raise fall
    kept = _longest_rising(time)
    return raw.rows(kept), wrongs.with_more(len(time) - len(kept), fall)


def expect_sectors(raw: Raw, units: Units, source: str) -> None:
    """Refuse sector or page numbers that are taken for bytes: block devices serve whole sectors. A few may be odd.

    Raises:
        InputError: most requests are smaller than a sector, or are whole sectors that begin inside one.
    """
    offset, size = raw.offset * units.offset_bytes, raw.size * units.size_bytes
    small, whole = size < SECTOR, size % SECTOR == 0
    inside = bool(np.mean(offset % SECTOR != 0) > 0.5)
    if np.mean(small) > 0.5:
        field, found, expected = units.size, size[small.argmax()], f"at least {SECTOR}"
        hint = f"offset:{SECTOR},size:{SECTOR}" if inside else f"size:{SECTOR}"
    elif inside and np.mean(whole) > 0.5:
        field, found, expected = units.offset, offset[(offset % SECTOR != 0).argmax()], f"multiples of {SECTOR}"
        hint = f"offset:{SECTOR}"
    else:
        return
    why = f"{expected} bytes, as block devices serve whole sectors"
    what = f"{why}; if they are sectors, use {hint} in --columns (if pages, 4096)"
    raise InputError(source, f"{field} of most requests", int(found), what)


def to_trace(raw: Raw, units: Units, source: str, name: str, page_bytes: int) -> Trace:
    """Build a trace from valid requests.

    Raises:
        InputError: there are no requests, or their pages are too many or too far apart.
    """
    if not len(raw.number):
        raise InputError(source, "requests", 0, "at least one read or write")
    time = None if raw.time is None else (raw.time - raw.time[0]) * units.time_ns
    offset, size = raw.offset * units.offset_bytes, raw.size * units.size_bytes
    write = np.zeros(len(offset), np.bool_) if raw.write is None else raw.write.astype(np.bool_)
    volume = _numbered(raw.volume)
    row = int(offset.argmax())
    pages = int(offset[row] + size[row]) // page_bytes + 3
    if volume is not None and pages * (int(volume.max()) + 1) >= 2**62:
        expected = f"one below {2**62 * page_bytes // (int(volume.max()) + 2)} bytes for so many volumes"
        raise _error(raw, units, source, row, units.offset, raw.offset, expected)
    touched = int(((offset + size - 1) // page_bytes - offset // page_bytes + 1).sum())
    if touched >= 2**40:
        raise InputError(source, "pages touched", touched, f"fewer than 2**40 of {page_bytes} bytes")
    try:
        return Trace.from_bytes(name, time, offset, size, write, volume, page_bytes)
    except ValueError as error:
        raise InputError(source, "requests", str(error), "a trace") from None


def _numbered(volume: Array | None) -> LongArray | None:
    """Return the volumes numbered in the order in which they appear: [T]; None if there is only one."""
    if volume is None or (volume == volume[0]).all():
        return None
    _, first, numbers = np.unique(volume, return_index=True, return_inverse=True)
    ranks: LongArray = np.argsort(np.argsort(first))[numbers]
    return ranks


def _wrong(raw: Raw, units: Units) -> Iterator[tuple[str, Array, BoolArray, str]]:
    """Yield for every check the field, its values, which are wrong, and what was expected."""
    if raw.time is not None and len(raw.time):
        yield units.time, raw.time, raw.time < 0, "0 to 2**63 - 1"
        middle, span = int(np.partition(raw.time, len(raw.time) // 2)[len(raw.time) // 2]), MAX_SPAN_NS // units.time_ns
        low, high = max(middle - span, 0), min(middle + span, 2**63 - 1)
        far = (raw.time < low) | (raw.time > high)
        yield units.time, raw.time, far, f"{low} to {high}, ten years around most others"
    yield units.size, raw.size, raw.size < 1, "at least 1"
    most = MAX_REQUEST_BYTES // units.size_bytes
    yield units.size, raw.size, raw.size > most, f"at most {most} (1 GiB a request)"
    yield units.offset, raw.offset, raw.offset < 0, "0 to 2**63 - 1 bytes"
    end = (2**63 - 1 - MAX_REQUEST_BYTES) // units.offset_bytes
    yield units.offset, raw.offset, raw.offset > end, f"at most {end}, to end below 2**63 bytes"


def _error(raw: Raw, units: Units, source: str, row: int, field: str, values: Array, expected: str) -> InputError:
    return InputError(source, f"{units.item} {raw.number[row]}, {field}", int(values[row]), expected)


def _longest_rising(time: LongArray) -> LongArray:
    """Return the indices of a longest non-decreasing subsequence (patience sorting)."""
    tops: list[int] = []  # smallest last time of a subsequence of each length
    at: list[int] = []
    before = np.full(len(time), -1, np.int64)
    for i, t in enumerate(time.tolist()):
        length = bisect_right(tops, t)
        if length == len(tops):
            tops.append(t)
            at.append(i)
        else:
            tops[length], at[length] = t, i
        if length:
            before[i] = at[length - 1]
    kept = np.empty(len(tops), np.int64)
    i = at[-1]
    for place in range(len(tops) - 1, -1, -1):
        kept[place], i = i, int(before[i])
    return kept
