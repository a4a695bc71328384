"""TODO."""

import time
from pathlib import Path
from types import TracebackType

import numpy as np

from allocenv.utils.pause import paused

_FORGET_PEAK = "5"  # proc(5), clear_refs: reset the peak resident set size


class Usage:
    """Context manager that measures what a block uses, apart from compiling.

    `with Usage() as used: ...` sets `used.wall` and `used.cpu`, seconds, the latter of all threads, and `used.peak_mb`,
    the peak memory beyond what was in use before, in 10**6 bytes; NaN where the system does not report it.
    """

    peak_mb = float("nan")

    def __enter__(self) -> "Usage":
        try:
            Path("/proc/self/clear_refs").write_text(_FORGET_PEAK)
            self._before = _kilobytes("VmRSS")
        except OSError:
            self._before = np.nan
        self.wall, self.cpu = _used()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        wall, cpu = _used()
        self.wall, self.cpu = wall - self.wall, cpu - self.cpu
        if np.isfinite(self._before):  # the peak is that of the process, which Linux can reset
            self.peak_mb = max(_kilobytes("VmHWM") - self._before, 0.0) * 1024 / 1e6


def _used() -> tuple[float, float]:
    """Return the wall time and this process's processor time so far, without pauses."""
    return time.perf_counter() - paused.seconds(), time.process_time() - paused.cpu


def _kilobytes(what: str) -> float:
    """Return a field of the process's status. Raises OSError if there is none."""
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith(what):
            return float(line.split()[1])
    raise OSError(f"Expected {what} in /proc/self/status.")
