"""Clock for time limits: the machine's, or a counted one that makes results reproducible.

A search that stops after a second of wall time gives a different result on every run. Evaluations therefore use the
`counted` clock: each check advances it by the time that the work since the last check takes on the reference machine
(2 x AMD EPYC). A limit is then the same amount of work everywhere. The actual time is measured separately.

Both clocks stop while kernels are compiled, which happens once per machine. It counts neither against time limits nor
as time that a solver used.
"""

import ctypes
import os
import re
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache
from pathlib import Path
from types import TracebackType
from typing import Any, Generic, TypeVar, cast

import numpy as np

from allocenv.core import Array

SECONDS_PER_CHECK = 1e-4  # default advance of the counted clock per check
CPU_CHECK_SECONDS = 0.02  # seconds between two checks of the processor time
MODEL_SECONDS = 3_600.0  # wall-time limit under the counted clock

FOREVER = 1e6  # seconds; no time limit is longer

_skipped = [0.0]  # seconds by which an interrupt has put the machine's clock forward
_running = set[Any]()  # CP-SAT solvers at work
_counted: ContextVar[list[float] | None] = ContextVar("counted", default=None)


class _Pause:
    """Time that does not count for solvers, since kernels were compiled or loaded."""

    def __init__(self) -> None:
        self.cpu = 0.0  # processor seconds of all pauses that have ended
        self._threads: set[int] = set()  # those inside a pause
        self._lock = threading.Lock()
        self._state: tuple[float, float | None] = 0.0, None  # total before, start; other threads read both

    def seconds(self) -> float:
        """Return the total of all pauses so far, including the current one."""
        before, since = self._state
        return before if since is None else before + time.perf_counter() - since

    @contextmanager
    def __call__(self) -> Iterator[None]:
        """Stop the clock in all threads. Pauses may be nested, and those of several threads may overlap."""
        thread = threading.get_ident()
        if thread in self._threads:
            yield
            return

        cpu = time.thread_time()
        with self._lock:
            if not self._threads:
                self._state = self._state[0], time.perf_counter()
            self._threads.add(thread)
        try:
            yield
        finally:
            with self._lock:
                self._threads.remove(thread)
                self.cpu += time.thread_time() - cpu
                if not self._threads:
                    self._state = self.seconds(), None


paused = _Pause()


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


def run_model(solver: Any, model: Any, seconds: float, busy: bool = False) -> Any:
    """Run a CP-SAT solver for `seconds` and return its status; the counted clock uses its deterministic time.

    `busy`: limit this process's processor time instead, so that other load on the machine does not matter.
    """
    seconds = max(seconds, 0.01)
    solver.parameters.max_time_in_seconds = MODEL_SECONDS if is_counted() or busy else seconds
    if is_counted():
        solver.parameters.max_deterministic_time = seconds
        solver.parameters.num_workers = 1  # more are not deterministic
    _running.add(solver)
    try:
        with _stopped_after(solver, seconds if busy and not is_counted() else MODEL_SECONDS):
            status = solver.solve(model)
    finally:
        _running.discard(solver)
    perf_counter(float(solver.response_proto.deterministic_time))
    return status


@contextmanager
def _stopped_after(solver: Any, seconds: float) -> Iterator[None]:
    """Stop the solver after `seconds` of processor time, a limit that CP-SAT itself does not have."""
    over, until = threading.Event(), time.process_time() + seconds

    def watch() -> None:
        while not over.wait(CPU_CHECK_SECONDS):
            if time.process_time() >= until:
                solver.stop_search()

    watcher = threading.Thread(target=watch, daemon=True)
    if seconds < MODEL_SECONDS:
        watcher.start()
    try:
        yield
    finally:
        over.set()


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


NODES_A_SECOND = 200.0  # of the counted clock


def run_milp(cost: Array, seconds: float, **arguments: Any) -> Any:
    """Run `scipy.optimize.milp` to proven optimality or the time limit; under the counted clock, a node limit.

    Args:
        cost: [n], minimised.
        arguments: `constraints`, `integrality` and `bounds` as in scipy.
    """
    from scipy.optimize import milp

    seconds = max(seconds, 0.01)
    limit = {"time_limit": MODEL_SECONDS if is_counted() else seconds}
    if is_counted():
        limit["node_limit"] = max(1, round(NODES_A_SECOND * seconds))
    with _silenced():
        found = milp(cost, options={**limit, "mip_rel_gap": 0.0}, **arguments)
    perf_counter((found.mip_node_count or 0) / NODES_A_SECOND + SECONDS_PER_CHECK)
    return found


@contextmanager
def _silenced() -> Iterator[None]:
    """Suppress the output of compiled code: HiGHS prints lines that no option turns off.

    Only C's own stream is turned away. Python writes past it, so that no other thread's output is lost.
    """
    streams = _streams()
    if streams is None:
        yield
        return
    stdout, heard, nowhere = streams
    stdout.value = nowhere
    try:
        yield
    finally:
        stdout.value = heard


@cache
def _streams() -> tuple[Any, int, int] | None:
    """Return C's variable `stdout`, the stream that it holds, and one to nowhere; None where it cannot be changed."""
    libc = ctypes.CDLL(None) if os.name == "posix" else None
    if libc is None or not hasattr(libc, "gnu_get_libc_version"):
        return None
    stdout = ctypes.c_void_p.in_dll(libc, "stdout")
    libc.fopen.restype = ctypes.c_void_p
    heard, nowhere = stdout.value, libc.fopen(os.devnull.encode(), b"w")
    return None if heard is None or nowhere is None else (stdout, heard, nowhere)


T = TypeVar("T")


class Background(Generic[T]):
    """Call that runs in a forked process, beside Python code of the caller; without fork, it runs in `result`.

    Leaving the context ends the process.
    """

    def __init__(self, function: Callable[[], T]) -> None:
        import multiprocessing

        self.function, self.process = function, None
        if "fork" in multiprocessing.get_all_start_methods():
            self.receiver, sender = multiprocessing.Pipe(duplex=False)
            self.process = multiprocessing.get_context("fork").Process(target=self._send, args=(sender,), daemon=True)
            self.process.start()
            sender.close()

    def _send(self, sender: Any) -> None:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the caller, who ends this process
        self.receiver.close()
        try:
            answer: tuple[T | None, Exception | None] = self.function(), None
        except Exception as error:
            answer = None, error
        with suppress(BrokenPipeError):  # the caller was killed
            sender.send(answer)

    def is_done(self, seconds: float) -> bool:
        """Wait at most so long; return whether the result is due."""
        return self.process is None or self.receiver.poll(seconds)

    def result(self) -> T:
        """Return what the call returns, or raise what it raises; ChildProcessError if the process died."""
        if self.process is None:
            return self.function()
        try:
            value, error = self.receiver.recv()
        except EOFError:
            raise ChildProcessError("a background process died (out of memory?)") from None
        if error is not None:
            raise error
        return cast(T, value)

    def __enter__(self) -> "Background[T]":
        return self

    def __exit__(self, *_: object) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.join()
