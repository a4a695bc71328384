"""Columns of a text trace in no known format: as the user describes them (`--columns`), or as its header does."""

import math
import re
from statistics import mode

from allocenv.problems.storage.readers import text
from allocenv.problems.storage.readers.text import SECTOR, head, number_in
from allocenv.utils.errors import InputError

CODES = {"read": "r|.*read|(0x)?[028a]8$", "write": "w|.*write|(0x)?[028a]a$"}  # also those of SCSI
DATE = re.compile(r"\d+[-./]\d+[-./]\d+[ T]\d+:")
SAMPLE = 50  # lines examined
NAMED = {  # words in common column names
    "time": ("timestamp", "time", "ts", "t", "clock", "arrival"),
    "op": ("opcode", "op", "operation", "type", "rw", "cmd", "action", "io", "mode", "write", "read"),
    "offset": ("offset", "lba", "lbn", "sector", "addr", "address", "block", "start"),
    "size": ("size", "len", "length", "bytes", "count", "sectors", "blocks"),
    "volume": ("volume", "device", "disk", "lun", "dev", "host", "hostname", "vol"),
    "-": ("response", "latency", "service", "wait", "pid", "comm", "process"),
}
ROW_NUMBERS = ("", "id", "index", "request id")  # names of columns that number the rows
IN_SECTORS = {"lba", "lbn", "sector", "sectors"}
IN_BLOCKS = IN_SECTORS | {"block", "blocks", "count"}  # of 512 or 4096 bytes
SIZES = {"kb": 1 << 10, "ki": 1 << 10, "mb": 1 << 20, "mi": 1 << 20}  # `KiB` is split into two words
UNITS = (*SIZES, "byte", "bytes", "sector", "sectors", "block", "blocks", "s", *(unit for unit in text.TIMES))


def named_columns(path: str, description: str, header_lines: int = 0, complete: bool = False) -> text.Columns:
    """Return the columns of a file.

    Args:
        path: the trace.
        description: in the syntax of `--columns`.
        header_lines: lines known to precede the first request.
        complete: whether the description lists every column of the file.

    Raises:
        ValueError: the description is invalid, lacks the offset or the size, or does not fit the file.
    """
    columns = text.columns_of(description)
    numeric = [columns.roles.index("offset"), columns.roles.index("size")]
    separator, header, rows = _sample(path, numeric, header_lines)
    if not rows:
        raise InputError(path, "first lines", first_lines(path)[0], f"requests with the columns {description}")

    if "op:" in description:
        _check_codes(path, description, columns, rows)

    width = _width(rows)
    if complete:
        has_process_name = separator == " " and "" in columns.roles[: min(numeric)]  # which may contain blanks
        if width < len(columns.roles) or (width > len(columns.roles) and not has_process_name):
            raise InputError(path, "columns", width, f"{len(columns.roles)}: {description}")
        width = len(columns.roles)
    return columns._replace(separator=ord(separator), header=header, width=width if separator == " " else 0)


def _check_codes(path: str, description: str, columns: text.Columns, rows: list[list[str]]) -> None:
    """Raise ValueError if the codes of reads and writes do not fit the first rows."""
    index = columns.roles.index("op")
    codes = {text.packed(row[index]): row[index] for row in rows if index < len(row)}
    unnamed = codes.keys() - dict(columns.codes[:-1])

    # With `op:0=read`, any other code is a write, which is wrong if there is a third one, such as that of a trim.
    unnamed_are_requests = columns.codes[-1][1] != text.NO_REQUEST
    if len(unnamed) > 1 and (unnamed_are_requests or len(unnamed) == len(codes)):
        listed = ", ".join(sorted(codes.values())[:5])
        raise ValueError(
            f"{path}: expected the codes of reads and of writes among those of column {index + 1}, {listed}; "
            f"got the columns {description}."
        )


def header_columns(path: str) -> tuple[str, bool]:
    """Return the columns that a header names, in the syntax of `--columns`, and whether it leaves no doubt.

    An unknown unit of time or code of reads stays open (`time:UNIT`, `op:CODE=read`). The text is empty unless a
    header names an offset and a size.
    """
    _, header, rows = _sample(path, [])
    if not header:
        return "", False

    names = _fields(first_lines(path)[header - 1])
    columns = [list(column) for column in zip(*(row for row in rows if len(row) == _width(rows)), strict=True)]
    roles = _roles_by_name(names)
    for k, column in enumerate(columns[: len(roles)]):  # such as `T`, which names say little of
        if "op" not in roles and all(field.lower() in text.KINDS for field in column):
            roles[k] = "op"
    if not {"offset", "size"} <= set(roles):
        return "", False

    has_all_columns = len(columns) == len(roles) and {"time", "op"} <= set(roles)
    is_clear = has_all_columns and all(map(_is_clear, roles, names, columns))
    columns += [[]] * (len(roles) - len(columns))
    return ",".join(map(_with_unit, roles, names, columns)), is_clear


def is_irrelevant(name: str) -> bool:
    """Return whether a column of this name can be skipped without changing the requests."""
    words = _words(name)
    return " ".join(words) in ROW_NUMBERS or bool(set(words) & set(NAMED["-"]))


def _is_clear(role: str, name: str, column: list[str]) -> bool:
    """Return whether name and content leave no doubt about the role, its unit and its codes."""
    words = set(_words(name))
    if role == "time":
        return _time_unit(name, column) in text.TIMES
    if role in ("offset", "size"):
        return not words & IN_BLOCKS and all(number_in(field) % SECTOR == 0 for field in column)
    if role == "op":
        return all(field.lower() in text.KINDS for field in column)
    return role == "volume" or is_irrelevant(name)


def _roles_by_name(names: list[str]) -> list[str]:
    """Guess columns by the words of their names, such as `Start LBA` or `byte_offset`; the last word counts most."""
    roles: list[str] = []
    for name in names:
        words = _words(name)
        unit = ["time"] if words and words[-1] in text.TIMES else []  # such as `when_ms`
        words = [word for word in words if word not in UNITS] or words
        found = [role for word in reversed(words) for role, known in NAMED.items() if word in known] or unit
        role = "-" if not found or "-" in found else found[0]
        roles.append("-" if role in roles and role != "volume" else role)
    return roles


def _words(name: str) -> list[str]:
    """Return the words of a name in lower case, also of one such as `StartLBA`."""
    return [word.lower() for word in re.findall(r"[0-9]*(?:[A-Z]?[a-z]+|[A-Z]+(?![a-z]))", name)]


def _with_unit(role: str, name: str, column: list[str]) -> str:
    """Return the role with the unit suggested by the column's name and content."""
    unit = ""
    if role == "time":
        unit = _time_unit(name, column)
    elif role == "size" and (sizes := [SIZES[word] for word in _words(name) if word in SIZES]):
        unit = str(sizes[0])
    elif role in ("offset", "size"):
        in_sectors = IN_SECTORS.intersection(_words(name)) or any(number_in(field) % SECTOR for field in column)
        unit = str(SECTOR) if in_sectors else ""
    elif role == "op" and any(field.lower() not in text.KINDS for field in column):
        unit = _codes(name, sorted(set(column)))
    return f"{role}:{unit}" if unit else role


def _time_unit(name: str, column: list[str]) -> str:
    """Return the unit of a column of times or the order of its dates; `UNIT` if the user has to say."""
    if column and DATE.match(column[0]):
        if re.match(r"\d{4}", column[0]):
            return "ymd"
        return "mdy" if "/" in column[0] else "dmy"

    units = [word for word in _words(name) if word in text.TIMES]
    if units:
        return units[-1]
    has_microseconds = any(len(field.partition(".")[2]) >= 6 for field in column)
    return "s" if has_microseconds else "UNIT"


def _codes(name: str, codes: list[str]) -> str:
    """Return which codes of operations are reads and writes, `RS=read:WS=write`; `CODE=read` if the user has to say."""
    flag = {"read", "write"}.intersection(_words(name))  # such as `is_write`
    if set(codes) <= {"0", "1"} and len(flag) == 1:
        return "1=read" if "read" in flag else "0=read"
    kinds = [(code, kind) for code in codes for kind, known in CODES.items() if re.match(known, code.lower())]
    return ":".join(f"{code}={kind}" for code, kind in kinds) or "CODE=read"


def first_lines(path: str) -> list[str]:
    """Return the first lines of a text file, at least one."""
    content = head(path)
    lines = content.decode("utf-8-sig", "replace").split("\n")
    is_cut = len(content) == text.HEAD_BYTES and len(lines) > 1
    return lines[:-1] if is_cut else lines


def _sample(path: str, numeric: list[int], header_lines: int = 0) -> tuple[str, int, list[list[str]]]:
    """Return the separator, the number of lines before the first request, and the fields of the first requests.

    The first request has a number in one of the columns `numeric`, or in any column if there are none.
    """
    lines = first_lines(path)
    for start, line in enumerate(lines[header_lines:], header_lines):
        fields = [field for index, field in enumerate(_fields(line)) if index in numeric or not numeric]
        if not line.startswith("#") and not all(math.isnan(number_in(field)) for field in fields):
            rows = [_fields(row) for row in lines[start : start + SAMPLE] if row.strip() and not row.startswith("#")]
            return _separator(line), start, rows
    return _separator(lines[0]), 0, []


def _width(rows: list[list[str]]) -> int:
    """Return the number of fields that most of the rows have."""
    return mode(len(row) for row in rows)


def _separator(line: str) -> str:
    """Return the mark between the fields of a line; a blank stands for any run of blanks and tabs."""
    mark = max(";|,", key=line.count)
    if mark not in line:
        return " "

    # Between blanks, commas may be part of numbers: the device `253,2`, or a decimal comma.
    words = line.split()
    if mark == "," and len(words) > 2 and all(re.fullmatch(r"\d+,\d+", word) for word in words if "," in word):
        return " "
    return mark


def _fields(line: str) -> list[str]:
    mark = _separator(line)
    return [field.strip().strip('"') for field in (line.split() if mark == " " else line.split(mark))]
