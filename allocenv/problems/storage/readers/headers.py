"""Guessing the columns of an unknown text format from its header."""

import re
from typing import NamedTuple

from allocenv.problems.storage.readers.columns import KNOWN_OPERATIONS, SKIPPED, TIME_SCALES
from allocenv.problems.storage.readers.files import read_first_lines
from allocenv.problems.storage.readers.notation import readings
from allocenv.problems.storage.readers.raw import SECTOR_BYTES
from allocenv.problems.storage.readers.sampling import holds_times_of_day, read_sample, split_fields

# Words that commonly appear in column names, by role
ROLE_WORDS = {
    "time": ("timestamp", "time", "ts", "t", "clock", "arrival"),
    "op": ("opcode", "op", "operation", "type", "rw", "cmd", "action", "io", "mode", "write", "read"),
    "offset": ("offset", "lba", "lbn", "sector", "addr", "address", "block", "start"),
    "size": ("size", "len", "length", "bytes", "count", "sectors", "blocks"),
    "volume": ("volume", "device", "disk", "lun", "dev", "host", "hostname", "vol"),
    SKIPPED: ("response", "latency", "service", "wait", "pid", "comm", "process"),
}
SECTOR_WORDS = {"lba", "lbn", "sector", "sectors"}
BLOCK_WORDS = SECTOR_WORDS | {"block", "blocks", "count"}  # ambiguous: 512 or 4096 bytes
SIZE_UNITS = {"kb": 1 << 10, "ki": 1 << 10, "mb": 1 << 20, "mi": 1 << 20}  # `KiB` is split into two words
UNIT_WORDS = {*SIZE_UNITS, *TIME_SCALES, "byte", "bytes", "sector", "sectors", "block", "blocks"}
ROW_NUMBER_NAMES = ("", "id", "index", "request id")

CODE_PATTERNS = {"read": "r|.*read|(0x)?[028a]8$", "write": "w|.*write|(0x)?[028a]a$"}  # words, and SCSI commands
DATE_PATTERN = re.compile(r"\d+[-./]\d+[-./]\d+[ T]\d+:")
WORD_PATTERN = re.compile(r"[0-9]*(?:[A-Z]?[a-z]+|[A-Z]+(?![a-z]))")


class ColumnGuess(NamedTuple):
    """The columns that a header suggests."""

    description: str = ""  # in the syntax of `--columns`; empty unless the header names an offset and a size
    is_certain: bool = False


def guess_columns(path: str) -> ColumnGuess:
    """Return the columns that a file's header suggests.

    An unknown time unit or read code is left for the user to fill in: `time:UNIT`, `op:CODE=read`.
    """
    sample = read_sample(path)
    if sample.header_lines == 0:
        return ColumnGuess()

    names = split_fields(read_first_lines(path)[sample.header_lines - 1])
    n_fields = sample.n_fields
    regular_rows = [row for row in sample.rows if len(row) == n_fields]
    columns = [list(column) for column in zip(*regular_rows, strict=True)]

    roles = _roles_from_names(names)
    for index, column in enumerate(columns[: len(roles)]):
        # Operations are also recognised by their content, since a name such as `T` says little.
        if "op" not in roles and _holds_operations(column):
            roles[index] = "op"
    if not {"offset", "size"} <= set(roles):
        return ColumnGuess()

    has_all_columns = len(columns) == len(roles) and {"time", "op"} <= set(roles)
    is_certain = has_all_columns and all(map(_is_unambiguous, roles, names, columns))

    columns += [[] for _ in range(len(roles) - len(columns))]
    return ColumnGuess(",".join(map(_describe_column, roles, names, columns)), is_certain)


def is_irrelevant(name: str) -> bool:
    """Return whether a column with this name can be skipped without changing the requests."""
    words = _split_words(name)
    return " ".join(words) in ROW_NUMBER_NAMES or any(word in ROLE_WORDS[SKIPPED] for word in words)


def _roles_from_names(names: list[str]) -> list[str]:
    """Return the role of each column. Only `volume` may repeat; for other roles, the first column wins."""
    roles: list[str] = []
    for name in names:
        role = _role_from_name(name)
        is_repeated = role in roles and role != "volume"
        roles.append(SKIPPED if is_repeated else role)
    return roles


def _role_from_name(name: str) -> str:
    """Guess a role from the words of a name, such as `Start LBA` or `byte_offset`. The last word counts most."""
    words = _split_words(name)
    words_without_units = [word for word in words if word not in UNIT_WORDS] or words

    matches = []
    for word in reversed(words_without_units):
        matches += [role for role, role_words in ROLE_WORDS.items() if word in role_words]

    if matches:
        return SKIPPED if SKIPPED in matches else matches[0]
    ends_with_time_unit = bool(words) and words[-1] in TIME_SCALES  # such as `when_ms`
    return "time" if ends_with_time_unit else SKIPPED


def _split_words(name: str) -> list[str]:
    """Split a name such as `start_lba` or `StartLBA` into lower-case words."""
    return [word.lower() for word in WORD_PATTERN.findall(name)]


def _holds_operations(column: list[str]) -> bool:
    return all(field.lower() in KNOWN_OPERATIONS for field in column)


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
        if re.match(r"\d{4}", column[0]):
            return "ymd"
        return "mdy" if "/" in column[0] else "dmy"

    units = [word for word in _split_words(name) if word in TIME_SCALES]
    if units:
        return units[-1]

    has_microseconds = any(len(field.partition(".")[2]) >= 6 and "." in readings(field) for field in column)
    return "s" if has_microseconds else "UNIT"


def _guess_codes(name: str, codes: list[str]) -> str:
    """Return code assignments such as `RS=read:WS=write`, or the placeholder `CODE=read` if they are unclear."""
    flag_words = {"read", "write"}.intersection(_split_words(name))  # such as `is_write`
    if set(codes) <= {"0", "1"} and len(flag_words) == 1:
        return "1=read" if "read" in flag_words else "0=read"

    assignments = []
    for code in codes:
        for operation, pattern in CODE_PATTERNS.items():
            if re.match(pattern, code.lower()):
                assignments.append(f"{code}={operation}")
    return ":".join(assignments) or "CODE=read"
