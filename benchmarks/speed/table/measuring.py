"""Measuring CPU time and memory. The time for compiling or loading kernels is left out."""

import contextlib
import io
import math
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from types import FrameType
from typing import NamedTuple

import numpy as np
import typer

from allocenv.cli.app import app
from allocenv.utils.pause import paused

SLICE_SECONDS = 0.04
N_TURNS = 5
N_REPEATS = 2
SAMPLE_SECONDS = 0.01

#: A function that does a little work, and returns its seconds and its units, such as decisions.
type Rival = Callable[[], tuple[float, float]]

# A child's peak memory includes that of its parent at the fork, so a small process launches it.
_LAUNCHER = """
import os, subprocess, sys
child = subprocess.Popen([sys.executable, *sys.argv[1:]], stdout=sys.stderr)
_, status, used = os.wait4(child.pid, 0)
print(os.waitstatus_to_exitcode(status), used.ru_utime + used.ru_stime, used.ru_maxrss / 1e3)
"""


class Cost(NamedTuple):
    """CPU seconds, and peak memory in MB: all of a new process's, or else what a call adds."""

    seconds: float
    megabytes: float | None = None


class Timing(NamedTuple):
    """A row of a table. Its sequences have an entry for the usual size, and perhaps one for ten times that."""

    name: str
    costs: Sequence[Cost]
    reference: str = ""
    reference_costs: Sequence[Cost] = ()

    def cells(self) -> dict[str, str]:
        """Return the texts by their headers."""
        seconds = [cost.seconds for cost in self.costs]
        ratios = [own / other.seconds for own, other in zip(seconds, self.reference_costs, strict=False)]
        return {
            "": self.name,
            "time": " / ".join(map(_duration, seconds)),
            "exponent": f"{round(math.log10(seconds[1] / seconds[0]), 2) + 0.0:.2f}" if len(seconds) > 1 else "",
            "MB": " / ".join(f"{cost.megabytes:.0f}" for cost in self.costs if cost.megabytes is not None),
            "ratio": " / ".join(f"{ratio:.1f}" if ratio < 10 else f"{ratio:.0f}" for ratio in ratios),
            "reference": self.reference,
        }


def timings(prefix: str, costs_by_size: Sequence[Mapping[str, Cost]], reference: str) -> Iterator[Timing]:
    """Yield a row for each rival, given the result of `races`."""
    reference_costs = [costs[reference] for costs in costs_by_size]
    for name in costs_by_size[0]:
        timing = Timing(f"{prefix}: {name}", [costs[name] for costs in costs_by_size])
        yield timing if name == reference else timing._replace(reference=reference, reference_costs=reference_costs)


def cpu_seconds() -> float:
    """Return the CPU time of this process."""
    return time.process_time() - paused.cpu


def thread_seconds() -> float:
    """Return the CPU time of this thread. While `measure` runs, that of the process moves only in ticks."""
    return time.thread_time() - paused.cpu


def races(rivals_by_size: Sequence[Mapping[str, Rival]]) -> list[dict[str, Cost]]:
    """Return each rival's time per unit of work at each size, as the median of several turns.

    The rivals of all sizes take turns, so that a busy machine slows them alike. The first turn only warms them up.
    """
    turns = [{name: [] for name in rivals} for rivals in rivals_by_size]
    for _ in range(1 + N_TURNS):
        for rivals, times in zip(rivals_by_size, turns, strict=True):
            for name, rival in rivals.items():
                times[name].append(_take_turn(rival))
    return [{name: Cost(float(np.median(each[1:]))) for name, each in times.items()} for times in turns]


def _take_turn(rival: Rival) -> float:
    end = cpu_seconds() + SLICE_SECONDS
    seconds, units = rival()
    while cpu_seconds() < end or not units:
        more_seconds, more_units = rival()
        seconds += more_seconds
        units += more_units
    return seconds / units


def repeated(measurements: Sequence[Callable[[], Cost]]) -> list[Cost]:
    """Return the shortest time and the most memory of each measurement. They take turns, and the first warms them up.

    What one turn has written to the working folder is deleted before the next.
    """
    earlier_files = set(Path().iterdir())
    turns = []
    for _ in range(1 + N_REPEATS):
        for path in set(Path().iterdir()) - earlier_files:
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        turns.append([measurement() for measurement in measurements])

    return [
        Cost(min(cost.seconds for cost in costs[1:]), max(cost.megabytes for cost in costs[1:]))
        for costs in zip(*turns, strict=True)
    ]


def commands_repeated(lines: Iterable[str]) -> list[Cost]:
    """Return the costs of these allocenv commands, as by `repeated`."""
    return repeated([partial(command, words) for words in lines])


def alone(*rivals: Rival) -> list[Cost]:
    """Return the time per unit of work of a single rival, given once for each size."""
    return [costs[""] for costs in races([{"": rival} for rival in rivals])]


def calling(function: Callable[..., object], *arguments: object) -> Rival:
    """Return a rival whose unit of work is this call."""

    def rival() -> tuple[float, float]:
        start = cpu_seconds()
        function(*arguments)
        return cpu_seconds() - start, 1

    return rival


def measure(call: Callable[[], object], on_sample: Callable[[FrameType | None], None] = lambda frame: None) -> Cost:
    """Return the cost of a single call, whose output is hidden. `on_sample` gets its stack at regular intervals."""
    peak = before = _resident_megabytes()
    is_sampling = False

    def sample(signal_number: int, frame: FrameType | None) -> None:
        nonlocal peak, is_sampling
        if not is_sampling:
            is_sampling = True
            peak = max(peak, _resident_megabytes())
            on_sample(frame)
            is_sampling = False

    start, thread_start = cpu_seconds(), thread_seconds()
    signal.signal(signal.SIGPROF, sample)
    signal.setitimer(signal.ITIMER_PROF, SAMPLE_SECONDS, SAMPLE_SECONDS)
    try:
        with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO()):
            call()
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)

    seconds = max(cpu_seconds() - start, thread_seconds() - thread_start)
    return Cost(seconds, max(peak, _resident_megabytes()) - before)


def command(words: str) -> Cost:
    """Return the cost of an allocenv command in this process, and so without the imports that it has had before."""

    def run() -> None:
        status = typer.main.get_command(app).main(words.split(), standalone_mode=False)
        if status:
            raise RuntimeError(f"`allocenv {words}` has ended with the status {status}.")

    return measure(run)


def new_process(*arguments: str, status: int = 0) -> Cost:
    """Return the cost of a new Python process. Raises RuntimeError if it ends with another status."""
    process = subprocess.run([sys.executable, "-S", "-c", _LAUNCHER, *arguments], capture_output=True, text=True)
    actual_status, seconds, megabytes = map(float, process.stdout.split())
    if actual_status != status:
        raise RuntimeError(f"{arguments} has ended with the status {actual_status:.0f}: {process.stderr}")
    return Cost(seconds, megabytes)


def _resident_megabytes() -> float:
    n_pages = int(Path("/proc/self/statm").read_text().split()[1])
    return n_pages * os.sysconf("SC_PAGE_SIZE") / 1e6


def _duration(seconds: float) -> str:
    unit, scale = ("s", 1.0) if seconds >= 1 else ("ms", 1e3) if seconds >= 1e-3 else ("µs", 1e6)
    value = seconds * scale
    return f"{value:.1f} {unit}" if value < 10 else f"{value:.0f} {unit}"
