"""Graceful handling of Ctrl-C and SIGTERM."""

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)


@contextmanager
def catch_stop_signals() -> Iterator[threading.Event]:
    """Yield an event that the first stop signal sets. A second signal raises KeyboardInterrupt."""
    stop_requested = threading.Event()

    if threading.current_thread() is not threading.main_thread():  # only the main thread receives signals
        yield stop_requested
        return

    def request_stop(signal_number: int, frame: FrameType | None) -> None:
        if stop_requested.is_set():
            raise KeyboardInterrupt
        stop_requested.set()

    previous_handlers = {number: signal.signal(number, request_stop) for number in STOP_SIGNALS}
    try:
        yield stop_requested
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, handler)
