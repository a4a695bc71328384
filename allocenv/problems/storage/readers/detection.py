"""Detection of a trace file's format from its name and its first bytes."""

import math
from itertools import dropwhile, pairwise

from allocenv.problems.storage.readers.blktrace import detect_byte_order
from allocenv.problems.storage.readers.columns import OPERATION_WORDS, SKIPPED
from allocenv.problems.storage.readers.exports import detect_export
from allocenv.problems.storage.readers.files import read_first_lines, read_head, uncompressed_name
from allocenv.problems.storage.readers.headers import guess_columns, is_irrelevant
from allocenv.problems.storage.readers.layouts import LAYOUT_NAMES, detect_layout
from allocenv.problems.storage.readers.notation import parse_float, readings
from allocenv.problems.storage.readers.raw import SECTOR_BYTES
from allocenv.problems.storage.readers.records import detect_vscsi_version
from allocenv.problems.storage.readers.sampling import SAMPLE_LINES, read_sample
from allocenv.problems.storage.readers.text import MSR, SPC, table_columns
from allocenv.problems.storage.readers.time_order import MAX_DECREASE_FRACTION
from allocenv.utils.display.shell import command_line
from allocenv.utils.errors import InputError
from allocenv.utils.files.headers import n_filled, plain_name
from allocenv.utils.files.io import encoding_of

IOLOG_HEADERS = {"fio version 2 iolog": "fio_iolog2", "fio version 3 iolog": "fio_iolog3"}
MAX_QUOTED_CODES = 5
OPERATION_COLUMN = 3  # in both MSR and SPC
MIN_BLKPARSE_WORDS = 6
MAX_QUOTED_BYTES = 40  # how much of an unrecognised file the error message shows


def detect_format(path: str) -> str:
    """Return the name of a file's format.

    A text format is accepted only if the file's numbers are plausible for it. The format is `columns` if the file
    has an unambiguous header.

    Raises:
        InputError: the file cannot be read, or its format is unknown. The message then suggests options.
    """
    head = read_head(path)
    if not head:
        raise InputError(path, "size", "0 bytes", "at least one request")

    if binary_format := _detect_binary_format(uncompressed_name(path).lower(), head):
        return binary_format

    expected = (
        "an MSR Cambridge, blkparse, blktrace, fio, iotrace, libCacheSim, SPC or WPA trace; otherwise name its layout "
        f"(--format {'|'.join(LAYOUT_NAMES)}), or describe it with --columns (see --help)"
    )
    if _is_text(head):
        if text_format := detect_layout(path) or _detect_text_format(path) or detect_export(path):
            return text_format

        guess = guess_columns(path)
        if guess.is_certain:
            return "columns"
        if guess.description:
            expected = (
                f"an unambiguous header; its names suggest --columns {command_line(guess.description)} "
                "(check or fill in units and codes)"
            )
        if guess.unknown_names:
            expected += (
                f". That skips {', '.join(guess.unknown_names)}: write volume for any that names a file or device"
            )
        if guess.unknown_codes:
            codes = ", ".join(map(repr, guess.unknown_codes[:MAX_QUOTED_CODES]))
            expected += f". It leaves out the operations {codes}: add CODE=read or CODE=write for any that is either"
        if guess.doubt:
            expected = f"an unambiguous header, or --columns (see --help); several columns fit {guess.doubt}"

    first_line = head.partition(b"\n")[0]
    raise InputError(path, "content", first_line[:MAX_QUOTED_BYTES], expected)


def _is_text(head: bytes) -> bool:
    return "\0" not in head.decode(encoding_of(head), "replace")


def _detect_binary_format(name: str, head: bytes) -> str | None:
    if "oraclegeneral" in name:
        return "oracle_general"
    if name.endswith((".u32le", ".u32")):
        return "u32le"

    has_vscsi_suffix = ".vscsi" in name
    if not has_vscsi_suffix and _is_text(head):
        return None

    if detect_byte_order(head):
        return "blktrace"
    if version := detect_vscsi_version(head):
        return f"vscsi{version}"
    return "vscsi1" if has_vscsi_suffix else None


def _detect_text_format(path: str) -> str | None:
    lines = [line.strip() for line in read_first_lines(path) if line.strip() and not line.startswith("#")]
    if lines and lines[0].startswith("fio version"):
        return IOLOG_HEADERS.get(lines[0])

    if columns := table_columns(path):
        skipped_names = [name for name, role in zip(columns.names, columns.roles, strict=True) if role == SKIPPED]
        return "table" if all(map(is_irrelevant, skipped_names)) else None

    sample = read_sample(path)
    if sample.separator == " " or not sample.rows:
        return "blkparse" if any(_looks_like_blkparse(line.split()) for line in lines[:SAMPLE_LINES]) else None

    names = [plain_name(name) for name in sample.names if name]
    is_header = len(names) > max(1, n_filled(sample.rows[0]) // 2) and not names[0].startswith("#")
    if is_header and names != [plain_name(name) for name in MSR.names]:
        return None  # the header describes the columns better than their content does
    return _detect_from_requests([[field.lower() for field in row] for row in sample.rows])


def _detect_from_requests(rows: list[list[str]]) -> str | None:
    """Return the format that the first recognisable row suggests. Earlier rows may be damaged."""
    for row in rows:
        fields = list(dropwhile("".__eq__, reversed(row)))[::-1]  # without empty columns at the end
        if _looks_like_msr(fields):
            return "msr" if _holds_sizes_in_bytes(rows, MSR.roles.index("size")) else None
        if _looks_like_spc(fields):
            return "spc" if _is_plausible_spc(rows) else None
        if len(fields) == 3 and _operation_column(fields) == 2:
            return "sibyl" if _is_plausible_sibyl(rows) else None
    return None


def _looks_like_msr(fields: list[str]) -> bool:
    if _operation_column(fields) != OPERATION_COLUMN:
        return False
    has_host_name = not fields[1].isdigit()
    return has_host_name and len(fields) in (len(MSR.roles) - 1, len(MSR.roles))  # the last column is optional


def _looks_like_spc(fields: list[str]) -> bool:
    return _operation_column(fields) == OPERATION_COLUMN and len(fields) >= len(SPC.roles)


def _looks_like_blkparse(words: list[str]) -> bool:
    starts_with_device = words[0].count(",") == 1 and words[0].replace(",", "").isdigit()  # such as `8,0`
    return starts_with_device and len(words) >= MIN_BLKPARSE_WORDS


def _operation_column(fields: list[str]) -> int | None:
    """Return the index of the first field that names an operation, such as `read`."""
    return next((index for index, field in enumerate(fields) if field in OPERATION_WORDS), None)


def _whole_number(field: str) -> float:
    """Return a count of bytes or sectors, in which a mark separates thousands; NaN if the field is no number."""
    return max(readings(field).values(), default=math.nan)


def _holds_sizes_in_bytes(rows: list[list[str]], column: int) -> bool:
    """Return whether most numbers in the column are positive multiples of a sector."""
    sizes = [_whole_number(row[column]) for row in rows if len(row) > column]
    n_whole_sectors = sum(size > 0 and size % SECTOR_BYTES == 0 for size in sizes)
    return n_whole_sectors > len(sizes) / 2


def _is_plausible_sibyl(rows: list[list[str]]) -> bool:
    """Return whether the first two columns are in bytes, and the first, as offsets do, reaches further."""
    if not (_holds_sizes_in_bytes(rows, 0) and _holds_sizes_in_bytes(rows, 1)):
        return False

    rows = [row for row in rows if len(row) > 1]
    return sum(_whole_number(row[0]) > _whole_number(row[1]) for row in rows) > len(rows) / 2


def _is_plausible_spc(rows: list[list[str]]) -> bool:
    """Return whether offsets are in sectors, sizes are in bytes, and the last column is a running clock."""
    rows = [row for row in rows if len(row) >= len(SPC.roles)]
    times = [parse_float(row[SPC.roles.index("time")]) for row in rows]
    offsets = [parse_float(row[SPC.roles.index("offset")]) for row in rows]

    n_decreases = sum(later < earlier for earlier, later in pairwise(times))
    is_constant = len(times) > 2 and len(set(times)) == 1
    looks_like_clock = n_decreases <= MAX_DECREASE_FRACTION * len(times) and not is_constant
    offsets_in_bytes = len(set(offsets)) > 2 and all(offset % SECTOR_BYTES == 0 for offset in offsets)
    return looks_like_clock and not offsets_in_bytes and _holds_sizes_in_bytes(rows, SPC.roles.index("size"))
