"""Column layouts of well-known data sets and tracing tools, selected by name with `--format`.

Purely numeric columns cannot be told apart by their content, so a layout is only detected from a header or a file
suffix. Otherwise the user has to name it.
"""

import re
from typing import NamedTuple

from allocenv.problems.storage.readers.files import read_first_lines, uncompressed_name
from allocenv.problems.storage.readers.raw import ErrorLog, FileContent, guess_block_bytes
from allocenv.problems.storage.readers.sampling import columns_for_file
from allocenv.problems.storage.readers.text import read_columns
from allocenv.utils.errors import InputError
from allocenv.utils.files.headers import plain_name


class TraceLayout(NamedTuple):
    """The columns of a data set or tracing tool. A tool with several output modes has one layout for each."""

    name: str  # the value of `--format`
    description: str  # every column in `--columns` syntax; `{block_bytes}` is filled in for each file
    header: str = ""  # the space-separated column names; empty if the files have no header
    footer: bytes = b""  # the tool's closing message, which is ignored
    empty_is_flush: bool = False  # whether the tool logs a flush as a request of size 0


_IOSNOOP_COLUMNS = "-,-,op,volume,offset:512,size,-"
_IOSNOOP_HEADER = "COMM PID TYPE DEV BLOCK BYTES LATms"
_IOSNOOP_FOOTER = b"Ending tracing..."
_BIOSNOOP_COLUMNS = "time:s,-,-,volume,op,offset:512,size,-"
_BIOSNOOP_HEADER = "COMM PID DISK T SECTOR BYTES"

LAYOUTS = (
    # Alibaba's cloud block storage: github.com/alibaba/block-traces (Li et al., IISWC 2020)
    TraceLayout("alibaba", "volume,op,offset,size,time:us", "device_id opcode offset length timestamp"),
    # The .lis files from the ARC paper (Megiddo and Modha, FAST 2003). The last column is a sequence number.
    TraceLayout("arc", "offset:{block_bytes},size:{block_bytes},-,-"),
    # BCC's biosnoop: plain, with -Q, and both with the -t of libbpf-tools, which prints the time of day
    TraceLayout("biosnoop", _BIOSNOOP_COLUMNS, f"TIME(s) {_BIOSNOOP_HEADER} LAT(ms)", empty_is_flush=True),
    TraceLayout(
        "biosnoop", f"{_BIOSNOOP_COLUMNS},-", f"TIME(s) {_BIOSNOOP_HEADER} QUE(ms) LAT(ms)", empty_is_flush=True
    ),
    TraceLayout("biosnoop", _BIOSNOOP_COLUMNS, f"TIMESTAMP {_BIOSNOOP_HEADER} LAT(ms)", empty_is_flush=True),
    TraceLayout(
        "biosnoop", f"{_BIOSNOOP_COLUMNS},-", f"TIMESTAMP {_BIOSNOOP_HEADER} QUE(ms) LAT(ms)", empty_is_flush=True
    ),
    # The load files of blkreplay: github.com/schoebel/blkreplay
    TraceLayout(
        "blkreplay", "time:s,offset:512,size:512,op,-,-", "start sector length op replay_delay=0 replay_duration=0"
    ),
    # Florida International University's deduplication traces (Koller and Rangaswami, FAST 2010)
    TraceLayout("fiu", "time:ns,-,-,offset:512,size:512,op,volume,volume,-"),
    # iosnoop from perf-tools: plain, with -s, with -t and with both
    TraceLayout("iosnoop", _IOSNOOP_COLUMNS, _IOSNOOP_HEADER, _IOSNOOP_FOOTER),
    TraceLayout("iosnoop", f"time:s,{_IOSNOOP_COLUMNS}", f"STARTs {_IOSNOOP_HEADER}", _IOSNOOP_FOOTER),
    TraceLayout("iosnoop", f"time:s,{_IOSNOOP_COLUMNS}", f"ENDs {_IOSNOOP_HEADER}", _IOSNOOP_FOOTER),
    TraceLayout("iosnoop", f"time:s,-,{_IOSNOOP_COLUMNS}", f"STARTs ENDs {_IOSNOOP_HEADER}", _IOSNOOP_FOOTER),
    # MQSim's ASCII traces (Tavakkol et al., FAST 2018)
    TraceLayout("mqsim", "time:ns,volume,offset:512,size:512,op:1=read:0=write"),
    # The traces that Sibyl replays: github.com/CMU-SAFARI/Sibyl (Singh et al., ISCA 2022)
    TraceLayout("sibyl", "offset,size,op"),
    # Virtual desktop traces (Lee et al., SYSTOR 2017)
    TraceLayout("systor", "time:s,-,op,volume,offset,size", "Timestamp Response IOType LUN Offset Size"),
    # Tencent's cloud block storage (Zhang et al., ATC 2020)
    TraceLayout(
        "tencent", "time:s,offset:512,size:512,op:0=read:1=write,volume", "Timestamp Offset Size IOType VolumeID"
    ),
)
LAYOUT_NAMES = tuple(dict.fromkeys(layout.name for layout in LAYOUTS))


def detect_layout(path: str) -> str | None:
    """Identify a file's layout from its header or suffix. Return the layout's name, or None if it is unknown."""
    layout, _ = _find_header(path)
    if layout is not None:
        return layout.name
    return "arc" if uncompressed_name(path).lower().endswith(".lis") else None


def read_layout(name: str, path: str, limit: int | None, errors: ErrorLog) -> FileContent:
    """Read requests from a file with a well-known layout.

    Args:
        name: one of `LAYOUT_NAMES`. If several layouts share the name, the file's header selects one; without a header,
            the first is used.
        path: the trace file.
        limit: the maximum number of requests to read; None for all.
        errors: the log that invalid lines are reported to.

    Raises:
        UserError: the file does not match the layout.
    """
    layout, header_lines = _find_header(path)
    if layout is None:
        layout = next(candidate for candidate in LAYOUTS if candidate.name == name)
    elif layout.name != name:
        raise InputError(path, f"line {header_lines}", f"the {layout.name} header", f"a trace in the {name} format")

    description = layout.description.format(block_bytes=guess_block_bytes(path))
    columns = columns_for_file(path, description, header_lines, require_all_columns=True)
    columns = columns._replace(footer=layout.footer, empty_is_flush=layout.empty_is_flush)
    return read_columns(columns, path, limit, errors)


def _find_header(path: str) -> tuple[TraceLayout | None, int]:
    """Search the first lines for a known header.

    Returns:
        The matching layout and the number of lines up to and including its header, or (None, 0) if there is no match.
    """
    layout_by_header = {plain_name(layout.header): layout for layout in LAYOUTS if layout.header}
    for line_number, line in enumerate(read_first_lines(path), 1):
        header = plain_name(re.sub(r'[,;|"]', " ", line))
        if header in layout_by_header:
            return layout_by_header[header], line_number
    return None, 0
