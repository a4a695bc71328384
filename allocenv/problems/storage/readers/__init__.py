"""Reading and writing block traces. Start with `registry.py`."""

from allocenv.problems.storage.readers.detection import detect_format
from allocenv.problems.storage.readers.registry import ReadResult, read_requests, read_trace

__all__ = [
    "ReadResult",
    "detect_format",
    "read_requests",
    "read_trace",
]
