"""Guessing the columns of an unknown text format from its header."""

import re
import unicodedata
from itertools import filterfalse
from typing import NamedTuple

import numpy as np

from allocenv.problems.storage.readers.columns import KNOWN_OPERATIONS, SKIPPED, TIME_SCALES
from allocenv.problems.storage.readers.notation import readings
from allocenv.problems.storage.readers.raw import SECTOR_BYTES
from allocenv.problems.storage.readers.sampling import holds_times_of_day, read_sample
from allocenv.problems.storage.readers.time_order import MAX_DECREASE_FRACTION
from allocenv.problems.storage.simulator.devices import READ, WRITE

# Words that commonly appear in column names, by role
ROLE_WORDS = {
    "time": ("timestamp", "time", "ts", "t", "clock", "arrival"),
    "op": ("opcode", "op", "operation", "type", "rw", "cmd", "action", "io", "mode", "write", "read"),
    "offset": ("offset", "lba", "lbn", "sector", "addr", "address", "block", "start"),
    "size": ("size", "len", "length", "bytes", "count", "sectors", "blocks"),
    "volume": (
        *("volume", "device", "disk", "lun", "dev", "host", "hostname", "vol"),
        # Offsets count from the start of each file or object, so these have separate address spaces too.
        *("file", "filename", "fileid", "filepath", "fname", "fid", "path", "pathname", "inode", "ino", "handle"),
        *("object", "objectid", "obj", "oid", "key", "blob", "bucket"),
    ),
    SKIPPED: ("response", "latency", "service", "wait", "pid", "comm", "process"),
}
SECTOR_WORDS = {"lba", "lbn", "sector", "sectors"}
BLOCK_WORDS = SECTOR_WORDS | {"block", "blocks", "count"}  # ambiguous: 512 or 4096 bytes
SIZE_UNITS = {"kb": 1 << 10, "ki": 1 << 10, "mb": 1 << 20, "mi": 1 << 20}  # `KiB` is split into two words
UNIT_WORDS = {*SIZE_UNITS, *TIME_SCALES, "byte", "bytes", "sector", "sectors", "block", "blocks"}
IDENTIFIER_WORDS = {"id", "name", "number", "num", "no", "nr", "index", "idx", "hash", "uuid", "major", "minor"}
ROW_NUMBER_NAMES = ("", "id", "index", "request id", "unnamed")

CODE_PATTERNS = {"read": "r|.*read|(0x)?[028a]8$", "write": "w|.*write|(0x)?[028a]a$"}  # words, and SCSI commands
DATE_PATTERN = re.compile(r"\d+[-./]\d+[-./]\d+[ T]\d+:")
WORD_PATTERN = re.compile(r"[0-9]*(?:[A-Z]?[a-z]+|[A-Z]+(?![a-z]))")


class ColumnGuess(NamedTuple):
    """The columns that a header suggests."""

    description: str = ""  # in the syntax of `--columns`; empty unless the header names an offset and a size
    is_certain: bool = False
    doubt: str = ""  # which columns fit the same role, if there is no description for that reason
    unknown_names: tuple[str, ...] = ()  # of the columns that the description skips, although they may matter
    unknown_codes: tuple[str, ...] = ()  # the operations that it leaves out, although it names others


def guess_columns(path: str) -> ColumnGuess:
    """Return the columns that a file's header suggests.

    An unknown time unit or read code is left for the user to fill in: `time:UNIT`, `op:CODE=read`.
    """
    sample = read_sample(path)
    if sample.header_lines == 0:
        return ColumnGuess()

    names = sample.names
    n_fields = sample.n_fields
    regular_rows = [row for row in sample.rows if len(row) == n_fields]
    columns = [list(column) for column in zip(*regular_rows, strict=True)]

    has_all_columns = len(columns) == len(names)
    columns = [*columns, *[[]] * len(names)][: len(names)]

    roles = [role if role == "volume" else SKIPPED for role in map(_role_from_name, names)]
    candidates = {role: _candidates(role, names, columns) for role in ("time", "offset", "size", "op")}
    if not (candidates["offset"] and candidates["size"]):
        return ColumnGuess()

    doubts = []
    for role, indices in candidates.items():
        if len(indices) > 1:
            doubts.append(f"{role} ({', '.join(names[index] for index in indices)})")
        elif indices:
            roles[indices[0]] = role
    if doubts:
        volumes = [name for name, role in zip(names, roles, strict=True) if role == "volume"]
        return ColumnGuess(doubt=" and ".join(doubts) + (f"; {', '.join(volumes)} must be a volume" if volumes else ""))

    is_certain = (
        has_all_columns
        and {"time", "op"} <= set(roles)
        and all(map(_is_unambiguous, roles, names, columns, strict=False))
    )
    skipped_names = [name for name, role in zip(names, roles, strict=True) if role == SKIPPED]
    unknown_names = tuple(filterfalse(is_irrelevant, skipped_names))
    unknown_codes = _unknown_codes(columns[roles.index("op")]) if "op" in roles else ()
    description = ",".join(map(_describe_column, roles, names, columns, strict=False))
    return ColumnGuess(description, is_certain, unknown_names=unknown_names, unknown_codes=unknown_codes)


def is_irrelevant(name: str) -> bool:
    """Return whether a column with this name can be skipped without changing the requests."""
    words = _split_words(name)
    return " ".join(words) in ROW_NUMBER_NAMES or any(word in ROLE_WORDS[SKIPPED] for word in words)


def _candidates(role: str, names: list[str], columns: list[list[str]]) -> list[int]:
    """Return the indices of the columns that may have a role. If the names allow several, their values decide."""
    named = [index for index, name in enumerate(names) if _role_from_name(name) == role]
    if role == "op":  # a name such as `T` says little, and one such as `io_zone` misleads
        by_values = [index for index, column in enumerate(columns) if _holds_reads_or_writes(column)]
        by_codes = [index for index in named if "CODE" not in _guess_codes(names[index], columns[index])]
        return [index for index in by_values if index in named] or by_values or by_codes or named

    is_plausible = _looks_like_clock if role == "time" else _holds_numbers
    return [index for index in named if is_plausible(columns[index])] or named


def _role_from_name(name: str) -> str:
    """Guess a role from the words of a name, such as `Start LBA` or `byte_offset`. The last word counts most."""
    words = _split_words(name)
    words_without_units = [word for word in words if word not in UNIT_WORDS] or words

    matches = []
    for word in reversed(words_without_units):
        matches += [role for role, role_words in ROLE_WORDS.items() if word in role_words]

    # `disk_id` names a volume, but `disk_util` and `file_age` only describe one.
    if matches[:1] == ["volume"] and words_without_units[-1] not in (*ROLE_WORDS["volume"], *IDENTIFIER_WORDS):
        return SKIPPED
    if matches:
        return SKIPPED if SKIPPED in matches else matches[0]
    ends_with_time_unit = bool(words) and words[-1] in TIME_SCALES  # such as `when_ms`
    return "time" if ends_with_time_unit else SKIPPED


def _split_words(name: str) -> list[str]:
    """Split a name such as `start_lba` or `StartLBA` into lower-case words."""
    return [word.lower() for word in WORD_PATTERN.findall(name)]


def _holds_operations(column: list[str]) -> bool:
    return all(field.lower() in KNOWN_OPERATIONS for field in column)


def _holds_reads_or_writes(column: list[str]) -> bool:
    return _holds_operations(column) and any(KNOWN_OPERATIONS[field.lower()] in (READ, WRITE) for field in column)


def _holds_numbers(column: list[str]) -> bool:
    return all(map(readings, column))


def _looks_like_clock(column: list[str]) -> bool:
    """Return whether the values rise, apart from a few. A file's time of creation and a duration do not."""
    if not _holds_numbers(column):
        return len(set(column)) > 1  # dates, or times of day

    steps = np.diff([min(readings(field).values()) for field in column])
    return bool((steps > 0).any() and (steps < 0).mean() <= MAX_DECREASE_FRACTION)


def _holds_whole_sectors(column: list[str]) -> bool:
    return all(any(value % SECTOR_BYTES == 0 for value in readings(field).values()) for field in column)


def _is_unambiguous(role: str, name: str, column: list[str]) -> bool:
    """Return whether a column's name and content leave no doubt about its role, its unit and its codes."""
    if role == "time":
        return _guess_time_unit(name, column) in TIME_SCALES
    if role in ("offset", "size"):
        return BLOCK_WORDS.isdisjoint(_split_words(name)) and _holds_whole_sectors(column)
    if role == "op":
        return _holds_operations(column)
    return role == "volume" or is_irrelevant(name)


def _describe_column(role: str, name: str, column: list[str]) -> str:
    """Return the column's `--columns` entry: its role, with a unit or codes guessed from its name and content."""
    words = _split_words(name)
    size_units = [SIZE_UNITS[word] for word in words if word in SIZE_UNITS]

    if role == "time":
        return f"time:{_guess_time_unit(name, column)}"
    if role == "size" and size_units:
        return f"size:{size_units[0]}"
    if role in ("offset", "size") and (SECTOR_WORDS.intersection(words) or not _holds_whole_sectors(column)):
        return f"{role}:{SECTOR_BYTES}"
    if role == "op" and not _holds_operations(column):
        return f"op:{_guess_codes(name, sorted(set(column)))}"
    return role


def _guess_time_unit(name: str, column: list[str]) -> str:
    """Return the unit or date order of a time column, or the placeholder `UNIT` if it is unclear."""
    if holds_times_of_day(column):
        return "s"
    if column and DATE_PATTERN.match(column[0]):
        return _date_order(column)

    units = [word for word in _split_words(name) if word in TIME_SCALES]
    if units:
        return units[-1]

    has_microseconds = any(re.search(r"[.,]\d{6}", field) and readings(field) for field in column)
    return "s" if has_microseconds else "UNIT"


def _date_order(column: list[str]) -> str:
    """Return the order of the parts of some dates, or the placeholder `dmy|mdy` if they do not show it."""
    if re.match(r"\d{4}", column[0]):
        return "ymd"
    if re.match(r"\d+\.", column[0]):
        return "dmy"

    dates = [re.split(r"\D", field)[:2] for field in column if DATE_PATTERN.match(field)]
    firsts, seconds = ({int(part[-2:]) for part in parts} for parts in zip(*dates, strict=True))

    # No month is above 12, and the day changes more often than the month.
    first_is_day, second_is_day = ((max(values) > 12, len(values)) for values in (firsts, seconds))
    if first_is_day == second_is_day:
        return "dmy|mdy"
    return "dmy" if first_is_day > second_is_day else "mdy"


def _guess_codes(name: str, codes: list[str]) -> str:
    """Return code assignments such as `RS=read:WS=write`, or the placeholder `CODE=read` if they are unclear."""
    flag_words = {"read", "write"}.intersection(_split_words(name))  # such as `is_write`
    if set(codes) <= {"0", "1"} and len(flag_words) == 1:
        return "1=read" if "read" in flag_words else "0=read"

    assignments = [f"{code}={operation}" for code in codes if (operation := _guess_operation(code))]
    return ":".join(assignments) or "CODE=read"


def _guess_operation(code: str) -> str | None:
    """Return `read` or `write` if a code looks like either, also in full-width letters."""
    plain_code = unicodedata.normalize("NFKC", code).lower()
    return next((operation for operation, pattern in CODE_PATTERNS.items() if re.match(pattern, plain_code)), None)


def _unknown_codes(column: list[str]) -> tuple[str, ...]:
    """Return the codes that mean nothing to us, if others in the column do."""
    codes = set(column)
    guessed = set(filter(_guess_operation, codes))
    return tuple(sorted(code for code in codes - guessed if code.lower() not in KNOWN_OPERATIONS)) if guessed else ()
