"""Waiting for another thread or process, for as long as a busy machine may need."""

import time
from collections.abc import Callable

HUNG = 600.0  # the seconds after which a test is assumed to hang


def wait_until[T](condition: Callable[[], T]) -> T:
    """Return the first true value of `condition()`. Raises TimeoutError if there is none within `HUNG` seconds."""
    deadline = time.monotonic() + HUNG
    while time.monotonic() < deadline:
        if value := condition():
            return value
        time.sleep(0.02)
    raise TimeoutError(f"Waited {HUNG:g} s.")
