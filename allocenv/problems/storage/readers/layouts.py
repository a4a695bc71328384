"""Column layouts of well-known data sets and tracing tools, under the names that `--format` takes.

Columns of bare numbers cannot be told apart by their content. A layout is therefore detected only by its header or its
file suffix; otherwise the user names it.
"""

import re
from typing import NamedTuple

from allocenv.problems.storage.readers.files import read_first_lines, uncompressed_name
from allocenv.problems.storage.readers.raw import ErrorLog, FileContent, block_bytes_of
from allocenv.problems.storage.readers.sampling import columns_for_file
from allocenv.problems.storage.readers.text import read_columns
from allocenv.utils.errors import InputError


class Layout(NamedTuple):
    """Columns of a data set, or of one mode of a tool."""

    name: str
    columns: str  # as for `--columns`, with an entry for every column
    header: str = ""  # names of the columns, separated by spaces
    footer: bytes = b""  # what the tool prints when it ends


_IOSNOOP = "-,-,op,volume,offset:512,size,-"
_IOSNOOP_HEADER = "COMM PID TYPE DEV BLOCK BYTES LATms"
_IOSNOOP_FOOTER = b"Ending tracing..."
_BIOSNOOP = "time:s,-,-,volume,op,offset:512,size,-"
_BIOSNOOP_HEADER = "TIME(s) COMM PID DISK T SECTOR BYTES"

LAYOUTS = (
    # github.com/alibaba/block-traces (Li et al., IISWC 2020)
    Layout("alibaba", "volume,op,offset,size,time:us", "device_id opcode offset length timestamp"),
    # The .lis files of Megiddo and Modha (FAST 2003); the last column numbers the requests.
    Layout("arc", "offset:{block_bytes},size:{block_bytes},-,-"),
    # BCC's biosnoop, plain and with -Q
    Layout("biosnoop", _BIOSNOOP, f"{_BIOSNOOP_HEADER} LAT(ms)"),
    Layout("biosnoop", f"{_BIOSNOOP},-", f"{_BIOSNOOP_HEADER} QUE(ms) LAT(ms)"),
    # Koller and Rangaswami (FAST 2010)
    Layout("fiu", "time:ns,-,-,offset:512,size:512,op,volume,volume,-"),
    # iosnoop of perf-tools: plain, with -s, with -t and with both
    Layout("iosnoop", _IOSNOOP, _IOSNOOP_HEADER, _IOSNOOP_FOOTER),
    Layout("iosnoop", f"time:s,{_IOSNOOP}", f"STARTs {_IOSNOOP_HEADER}", _IOSNOOP_FOOTER),
    Layout("iosnoop", f"time:s,{_IOSNOOP}", f"ENDs {_IOSNOOP_HEADER}", _IOSNOOP_FOOTER),
    Layout("iosnoop", f"time:s,-,{_IOSNOOP}", f"STARTs ENDs {_IOSNOOP_HEADER}", _IOSNOOP_FOOTER),
    # MQSim's ASCII traces (Tavakkol et al., FAST 2018)
    Layout("mqsim", "time:ns,volume,offset:512,size:512,op:1=read:0=write"),
    # Virtual desktops (Lee et al., SYSTOR 2017)
    Layout("systor", "time:s,-,op,volume,offset,size", "Timestamp Response IOType LUN Offset Size"),
    # Tencent's cloud block storage (Zhang et al., ATC 2020)
    Layout("tencent", "time:s,offset:512,size:512,op:0=read:1=write,volume", "Timestamp Offset Size IOType VolumeID"),
)
LAYOUT_NAMES = tuple(dict.fromkeys(layout.name for layout in LAYOUTS))


def detect_layout(path: str) -> str | None:
    """Return the name of the layout that a file's header or suffix identifies, if any."""
    layout, _ = _find_header(path)
    if layout is not None:
        return layout.name
    return "arc" if uncompressed_name(path).lower().endswith(".lis") else None


def read_layout(name: str, path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read up to `limit` requests from a file in one of the `LAYOUT_NAMES`.

    Raises:
        ValueError: the file does not fit the layout.
    """
    layout, header_lines = _find_header(path)
    if layout is None:
        layout = next(layout for layout in LAYOUTS if layout.name == name)
    if layout.name != name:
        raise InputError(path, f"line {header_lines}", f"the header of {layout.name}", f"a trace of {name}")

    description = layout.columns.format(block_bytes=block_bytes_of(path))
    columns = columns_for_file(path, description, header_lines, complete=True)
    return read_columns(columns._replace(footer=layout.footer), path, limit, errors)


def _find_header(path: str) -> tuple[Layout | None, int]:
    """Return the layout whose header is among the first lines, and the number of that line; else None and 0."""
    by_header = {layout.header.lower(): layout for layout in LAYOUTS if layout.header}
    for number, line in enumerate(read_first_lines(path), 1):
        names = " ".join(re.findall(r'[^\s,;"]+', line.lower()))
        if names in by_header:
            return by_header[names], number
    return None, 0
