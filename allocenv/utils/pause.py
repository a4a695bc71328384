"""TODO."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager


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
