"""The clock for time limits: the machine's, or a counted one that makes results reproducible.

A search that stops after a second of wall time gives a different result on every run. Evaluations therefore use the
`counted` clock: each check advances it by the time that the work since the last check takes on the reference machine
(2 x AMD EPYC). A limit is then the same amount of work everywhere. The actual time is measured separately.

Neither clock runs while kernels are compiled, which happens once per machine.
"""

import os
import re
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from types import FrameType

from allocenv.utils.pause import paused

SECONDS_PER_CHECK = 1e-4  # how far a check advances the counted clock by default
FOREVER = 1e6  # seconds; no time limit is longer

_DURATION = re.compile(r"(?P<number>\d+\.?\d*|\.\d+)(?P<unit>ms|s|m|)")
_SECONDS_PER_UNIT = {"ms": 1e-3, "s": 1.0, "m": 60.0, "": 1.0}


@dataclass
class _Seconds:
    """A number of seconds that several threads share."""

    value: float = 0.0


_counted_time: ContextVar[_Seconds | None] = ContextVar("counted_time", default=None)
_skipped_time = _Seconds()  # by which interrupts have put the machine's clock forward
_interrupt_callbacks: set[Callable[[], None]] = set()


def perf_counter(step: float = SECONDS_PER_CHECK) -> float:
    """Return the seconds of the clock in use, like `time.perf_counter`.

    Args:
        step: the seconds that the work since the last check takes on the reference machine. The counted clock advances
            by this much, and the machine's ignores it.
    """
    counted_time = _counted_time.get()
    if counted_time is None:
        return time.perf_counter() - paused.seconds() + _skipped_time.value

    counted_time.value += step
    return counted_time.value


@contextmanager
def counted() -> Iterator[None]:
    """Use the counted clock in this thread and wherever its context is copied."""
    token = _counted_time.set(_Seconds())
    try:
        yield
    finally:
        _counted_time.reset(token)


def is_counted() -> bool:
    """Return whether the counted clock is in use."""
    return _counted_time.get() is not None


@contextmanager
def ended_by_interrupt() -> Iterator[None]:
    """Let the first interrupt (Ctrl-C) end all time limits, so that searches return the best that they have found.

    A second one interrupts as usual.
    """
    previous_handler = signal.getsignal(signal.SIGINT)
    is_main_thread = threading.current_thread() is threading.main_thread()
    if previous_handler is signal.SIG_IGN or not is_main_thread:
        yield
        return

    def end_time_limits(signal_number: int, frame: FrameType | None) -> None:
        signal.signal(signal.SIGINT, previous_handler)
        _skipped_time.value += FOREVER
        os.write(2, b"\nInterrupted: the best plan so far follows. Press Ctrl-C again to quit without it.\n")
        for callback in list(_interrupt_callbacks):
            callback()

    signal.signal(signal.SIGINT, end_time_limits)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous_handler)


@contextmanager
def on_interrupt(callback: Callable[[], None]) -> Iterator[None]:
    """Call back if an interrupt ends the time limits during this block; for solvers that have a clock of their own."""
    _interrupt_callbacks.add(callback)
    try:
        yield
    finally:
        _interrupt_callbacks.discard(callback)


def parse_seconds(text: str) -> float:
    """Parse the time limit of a command: `5s`, `500ms`, `2m` or a plain number of seconds.

    Raises:
        ValueError: it is none of these, or is not positive.
    """
    match = _DURATION.fullmatch(text)
    seconds = float(match["number"]) * _SECONDS_PER_UNIT[match["unit"]] if match else 0.0
    if not 0 < seconds < FOREVER:
        raise ValueError(f"--time: expected a time such as 5s, 500ms or 2m, got {text!r}.")
    return seconds
