"""Reading and writing block traces, and reading fio measurements. Start with `registry.py`."""

from allocenv.problems.storage.readers.detection import detect_format
from allocenv.problems.storage.readers.registry import ReadResult, read_requests, read_trace
from allocenv.problems.storage.readers.sources import REAL_TRACES, TraceOptions, find_trace, known_traces

__all__ = [
    "REAL_TRACES",
    "ReadResult",
    "TraceOptions",
    "detect_format",
    "find_trace",
    "known_traces",
    "read_requests",
    "read_trace",
]
