"""Tables whose columns vary in number and order, and are found by their names.

- `wpa`: the table "Disk Usage" of Windows Performance Analyzer, whose user chooses the columns and their units.
  Example: github.com/bgeneto/windows-disk-trace-vis.
- `iotrace`: the CSV output of Open CAS's tracer, whose columns depend on its version. Sources:
  github.com/Open-CAS/standalone-linux-io-tracer, and `parsedTrace.proto` of its telemetry framework.
"""

from collections.abc import Sequence

from allocenv.problems.storage.readers.columns import SKIPPED, TraceColumns
from allocenv.problems.storage.readers.files import read_first_lines
from allocenv.problems.storage.readers.parsing import OTHER_OPERATION, pack_code
from allocenv.problems.storage.readers.raw import ErrorLog, FileContent
from allocenv.problems.storage.readers.sampling import columns_for_file, read_sample
from allocenv.problems.storage.readers.text import read_columns
from allocenv.utils.errors import InputError
from allocenv.utils.files.headers import find_header, is_among, plain_name

# The columns by which each export is recognised
KEY_NAMES = {"wpa": ("IO Type", "Min Offset"), "iotrace": ("io.operation", "io.lba")}

# The `--columns` entry for each name. Of several names for one role, the first that the file has is read.
WPA_TIME_UNITS = {"s": "s", "ms": "ms", "\N{MICRO SIGN}s": "us", "us": "us", "ns": "ns"}
WPA_ENTRIES = {
    **{f"Init Time ({label})": f"time:{unit}" for label, unit in WPA_TIME_UNITS.items()},
    **{f"Complete Time ({label})": f"time:{unit}" for label, unit in WPA_TIME_UNITS.items()},
    "IO Type": "op",
    "Min Offset": "offset",
    "Size (B)": "size",  # larger units are rounded
    "Size": "size",
    "Disk": "volume",
}
IOTRACE_ENTRIES = {
    "header.timestamp": "time:ns",
    "io.operation": "op",
    "io.lba": "offset:512",
    "io.len": "size:512",
    "device.id": "volume",
    "device.name": "volume",
}
REQUIRED_ROLES = ("time", "op", "offset", "size")


def detect_export(path: str) -> str | None:
    """Return the name of the tool whose header the file has, or None."""
    return next((tool for tool in KEY_NAMES if _find_header(path, tool) is not None), None)


def read_wpa(path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read up to `limit` requests from an export of Windows Performance Analyzer."""
    columns = _columns_from_names(path, "wpa", WPA_ENTRIES)

    # In a grouped table, a row holds the sum of the sizes of many requests.
    if "Count" in columns.names:
        index = columns.names.index("Count")
        for row in read_sample(path, header_lines=columns.header_lines).rows:
            if len(row) == len(columns.names) and row[index] != "1":
                raise InputError(path, "Count", row[index], "1 request in each row; export the table without grouping")
    return read_columns(columns, path, limit, errors)


def read_iotrace(path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read up to `limit` requests from the CSV output of `iotrace`."""
    columns = _columns_from_names(path, "iotrace", IOTRACE_ENTRIES)

    # A flush is a write of no sectors, and an event of the file system has no operation.
    operations = {**columns.operations, pack_code(""): OTHER_OPERATION}
    return read_columns(columns._replace(operations=operations, empty_is_flush=True), path, limit, errors)


def _find_header(path: str, tool: str) -> tuple[int, list[str]] | None:
    """Return the line number of the tool's header and the names in it, or None if the file has no such header."""
    header = find_header(read_first_lines(path), is_among(KEY_NAMES[tool]))
    if not all(map(is_among(header.names), KEY_NAMES[tool])):
        return None

    spellings = {plain_name(name): name for name in (*WPA_ENTRIES, *IOTRACE_ENTRIES, "Count")}
    return header.line, [spellings.get(plain_name(name), name) for name in header.names]


def _columns_from_names(path: str, tool: str, entry_by_name: dict[str, str]) -> TraceColumns:
    header = _find_header(path, tool)
    if header is None:
        expected = f"the {tool} header, with the columns {' and '.join(KEY_NAMES[tool])}"
        raise InputError(path, "line 1", read_first_lines(path)[0], expected)

    header_line, names = header
    description = _describe_columns(path, names, entry_by_name)
    columns = columns_for_file(path, description, header_line)

    # A separator without quotes in a name or a number would shift the later columns.
    return columns._replace(names=tuple(names), header_lines=header_line, reject_extra_fields=True)


def _describe_columns(path: str, names: Sequence[str], entry_by_name: dict[str, str]) -> str:
    """Return the description of a header's columns in `--columns` syntax. Raises InputError if one is missing."""
    entries = [SKIPPED] * len(names)
    roles = set()
    for name, entry in entry_by_name.items():
        role = entry.partition(":")[0]
        if name in names and role not in roles:
            entries[names.index(name)] = entry
            roles.add(role)

    for role in REQUIRED_ROLES:
        if role not in roles:
            name = next(name for name, entry in entry_by_name.items() if entry.startswith(role))
            expected = f"a column {name}; export it too, or describe the file with --columns"
            raise InputError(path, "header", ", ".join(names), expected)
    return ",".join(entries)
