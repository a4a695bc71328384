"""Waiting for what another thread or process does, for as long as a busy machine may need."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
HUNG = 600.0  # seconds, after which a test is taken to hang


def wait_until(happened: Callable[[], T]) -> T:
    """Return the first true value of `happened()`. Raises TimeoutError where none comes."""
    until = time.monotonic() + HUNG
    while time.monotonic() < until:
        if found := happened():
            return found
        time.sleep(0.02)
    raise TimeoutError(f"Waited {HUNG:g} s.")
