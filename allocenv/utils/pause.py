"""Tracks the time spent compiling or loading kernels, which is excluded from time limits and solver timings."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple


class _WallTime(NamedTuple):
    """Accumulated pause time. It is replaced as a whole, so that other threads can read it without the lock."""

    finished: float  # total seconds of all completed pauses
    since: float | None  # when the current pause began, if there is one


class _Pauses:
    """The pauses of this process. Use `with paused(): ...` to add one."""

    def __init__(self) -> None:
        self.cpu = 0.0  # total CPU seconds of all completed pauses
        self._wall = _WallTime(0.0, None)
        self._paused_threads: set[int] = set()
        self._lock = threading.Lock()

    def seconds(self) -> float:
        """Return the wall time of all pauses so far, including the current one."""
        finished, since = self._wall
        return finished if since is None else finished + time.perf_counter() - since

    @contextmanager
    def __call__(self) -> Iterator[None]:
        """Stop the clock in all threads. Pauses may be nested, and may overlap across threads."""
        thread = threading.get_ident()
        if thread in self._paused_threads:
            yield
            return

        cpu_at_start = time.thread_time()
        with self._lock:
            if not self._paused_threads:
                self._wall = _WallTime(self._wall.finished, time.perf_counter())
            self._paused_threads.add(thread)

        try:
            yield
        finally:
            with self._lock:
                self._paused_threads.remove(thread)
                self.cpu += time.thread_time() - cpu_at_start
                if not self._paused_threads:
                    self._wall = _WallTime(self.seconds(), None)


paused = _Pauses()
