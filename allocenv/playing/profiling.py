"""Measurement of the time and memory that a block of code uses."""

import math
import time
from pathlib import Path

from allocenv.utils.pause import paused

_RESET_PEAK_MEMORY = "5"  # see clear_refs in proc(5)


class Usage:
    """A context manager that measures the time and memory used by its block, excluding compilation time.

    Attributes:
        wall: the elapsed seconds.
        cpu: the CPU seconds over all threads.
        peak_mb: the peak memory beyond what was in use before, in 10**6 bytes; NaN except on Linux.
    """

    wall = math.nan
    cpu = math.nan
    peak_mb = math.nan

    def __enter__(self) -> Usage:
        try:
            Path("/proc/self/clear_refs").write_text(_RESET_PEAK_MEMORY)
            self._start_memory = _memory_kib("VmRSS")
        except OSError:
            self._start_memory = math.nan

        self._start_wall = _wall_seconds()
        self._start_cpu = _cpu_seconds()
        return self

    def __exit__(self, *exception: object) -> None:
        self.wall = _wall_seconds() - self._start_wall
        self.cpu = _cpu_seconds() - self._start_cpu

        if math.isfinite(self._start_memory):
            growth_kib = max(_memory_kib("VmHWM") - self._start_memory, 0.0)
            self.peak_mb = growth_kib * 1024 / 1e6


def _wall_seconds() -> float:
    return time.perf_counter() - paused.seconds()


def _cpu_seconds() -> float:
    return time.process_time() - paused.cpu


def _memory_kib(field: str) -> float:
    """Return a field of /proc/self/status. Raises OSError if there is none."""
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith(field):
            return float(line.split()[1])
    raise OSError(f"Expected {field} in /proc/self/status.")
