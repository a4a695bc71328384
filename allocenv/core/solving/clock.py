"""The clock for time limits: either wall time, or a counted clock that makes results reproducible.

A search that stops after a second of wall time gives a different result on every run. Evaluations therefore use the
`counted` clock: solvers `charge` it the time that their work would take on the reference machine
(2 x AMD EPYC). A time limit then means the same amount of work on every machine. Actual time is measured separately.

Both clocks pause while kernels are being compiled, which happens once per machine.
"""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from numbers import Real
from types import FrameType

from allocenv.utils.errors import ArgumentError
from allocenv.utils.pause import paused

SECONDS_PER_TICK = 1e-4
FOREVER = 1e6  # seconds; no time limit is longer


@dataclass
class _Seconds:
    """A mutable number of seconds, shared between threads."""

    value: float = 0.0


@dataclass
class _CountedTime(_Seconds):
    """The seconds of work so far, and whether a solver has left some undone for lack of time."""

    is_cut_off: bool = False


_counted_time: ContextVar[_CountedTime | None] = ContextVar("counted_time", default=None)
_skipped_time = _Seconds()  # how far interrupts have moved the wall clock forward
_interrupt_callbacks: set[Callable[[], None]] = set()


def now() -> float:
    """Return the time of the active clock in seconds. Only differences have a meaning."""
    counted_time = _counted_time.get()
    if counted_time is None:
        return time.perf_counter() - paused.seconds() + _skipped_time.value
    return counted_time.value


def charge(seconds: float) -> float:
    """Advance the counted clock by work that takes this long on the reference machine, and return the time after it.

    The wall clock advances by itself, and ignores the charge.
    """
    counted_time = _counted_time.get()
    if counted_time is not None:
        counted_time.value += float(seconds)  # comparing a NumPy number gives a boolean that JSON refuses
    return now()


def tick() -> float:
    """Charge one small step of work, and return the time after it. A loop that charges nothing would never end."""
    return charge(SECONDS_PER_TICK)


@contextmanager
def counted() -> Iterator[None]:
    """Use the counted clock in this thread and wherever its context is copied."""
    token = _counted_time.set(_CountedTime())
    try:
        yield
    finally:
        _counted_time.reset(token)


def is_counted() -> bool:
    """Return whether the counted clock is in use."""
    return _counted_time.get() is not None


def report_cut_off() -> None:
    """Tell the counted clock that a solver has left work undone, although its time limit as a whole is not yet up."""
    counted_time = _counted_time.get()
    if counted_time is not None:
        counted_time.is_cut_off = True


def ran_out_of(seconds: float) -> bool:
    """Return whether this time limit has cut off any of the work since the counted clock was started."""
    counted_time = _counted_time.get()
    return counted_time is not None and (counted_time.is_cut_off or counted_time.value >= seconds)


@contextmanager
def ended_by_interrupt() -> Iterator[None]:
    """Make the first Ctrl-C expire all time limits, so that searches return their best result so far.

    A second Ctrl-C raises KeyboardInterrupt as usual.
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
    """Call `callback` if Ctrl-C expires the time limits inside this block. For solvers that keep their own time."""
    _interrupt_callbacks.add(callback)
    try:
        yield
    finally:
        _interrupt_callbacks.discard(callback)


def validate_seconds(seconds: float) -> None:
    """Raise ArgumentError unless the time limit is a positive number of at most `FOREVER`."""
    if not (isinstance(seconds, Real) and 0 < seconds <= FOREVER):
        raise ArgumentError(f"`seconds`: expected a positive number up to {FOREVER:,.0f}, got {seconds!r}.")
