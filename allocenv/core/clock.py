"""Clock for time limits: the machine's, or a counted one that makes results reproducible.

A search that stops after a second of wall time gives a different result on every run. Evaluations therefore use the
`counted` clock: each check advances it by the time that the work since the last check takes on the reference machine
(2 x AMD EPYC). A limit is then the same amount of work everywhere. The actual time is measured separately.

Both clocks stop while kernels are compiled, which happens once per machine. It counts neither against time limits nor
as time that a solver used.
"""

import os
import re
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from allocenv.utils.pause import paused

SECONDS_PER_CHECK = 1e-4  # default advance of the counted clock per check

FOREVER = 1e6  # seconds; no time limit is longer

_skipped = [0.0]  # seconds by which an interrupt has put the machine's clock forward
_running = set[Any]()  # CP-SAT solvers at work
_counted: ContextVar[list[float] | None] = ContextVar("counted", default=None)


def perf_counter(step: float = SECONDS_PER_CHECK) -> float:
    """Return the current clock's seconds. `step`: what the work since the last check takes on the reference machine."""
    spent = _counted.get()
    if spent is None:
        return time.perf_counter() - paused.seconds() + _skipped[0]
    spent[0] += step
    return spent[0]


@contextmanager
def ended_by_interrupt() -> Iterator[None]:
    """Let the first interrupt (Ctrl-C) end all time limits, so that searches return the best they have found.

    A second one interrupts as usual.
    """
    usual = signal.getsignal(signal.SIGINT)
    if usual is signal.SIG_IGN or threading.current_thread() is not threading.main_thread():  # it cannot be interrupted
        yield
        return

    def end(*_: Any) -> None:
        signal.signal(signal.SIGINT, usual)
        _skipped[0] += FOREVER
        os.write(2, b"\nInterrupted: the best plan so far follows. Once more: end without it.\n")
        for solver in list(_running):
            solver.stop_search()

    signal.signal(signal.SIGINT, end)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, usual)


def is_counted() -> bool:
    """Return whether the counted clock is in use."""
    return _counted.get() is not None


def parse_seconds(text: str) -> float:
    """Parse the time limit of a command: `5s`, `500ms`, `2m` or a plain number of seconds.

    Raises:
        ValueError: it is none of these, or not positive.
    """
    found = re.fullmatch(r"(\d+\.?\d*|\.\d+)(ms|s|m|)", text)
    seconds = float(found[1]) * {"ms": 1e-3, "m": 60.0}.get(found[2], 1.0) if found else 0.0
    if not 0 < seconds < FOREVER:
        raise ValueError(f"--time: expected a time such as 5s, 500ms or 2m, got {text!r}.")
    return seconds


@contextmanager
def counted() -> Iterator[None]:
    """Use the counted clock in this thread and wherever its context is copied."""
    token = _counted.set([0.0])
    try:
        yield
    finally:
        _counted.reset(token)
