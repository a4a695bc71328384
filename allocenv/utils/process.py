"""Running a function in a forked process. Unlike an executor's task, it need not be picklable and can be killed."""

import multiprocessing
import signal
import traceback
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Generic, TypeVar, cast

T = TypeVar("T")


class RemoteTracebackError(Exception):
    """The traceback of an error in another process, as text. Pickling loses it, so it is attached as the cause."""


class Background(Generic[T]):
    """A call that starts immediately in a forked process. On platforms without fork, it runs inside `result`.

    Use it as a context manager: leaving the block kills the process.
    """

    def __init__(self, function: Callable[[], T]) -> None:
        self.function = function
        self.process = None

        if "fork" in multiprocessing.get_all_start_methods():
            self.receiver, sender = multiprocessing.Pipe(duplex=False)
            self.process = multiprocessing.get_context("fork").Process(target=self._run, args=(sender,), daemon=True)
            self.process.start()
            sender.close()

    def is_done(self, seconds: float) -> bool:
        """Wait for at most `seconds`, and return whether `result` is ready to be called."""
        return self.process is None or self.receiver.poll(seconds)

    def result(self) -> T:
        """Return what the function returns, or raise what it raises.

        Raises:
            ChildProcessError: the process died.
        """
        if self.process is None:
            return self.function()

        try:
            value, error, remote_traceback = self.receiver.recv()
        except EOFError:
            raise ChildProcessError("a background process died (out of memory?)") from None

        if error is not None:
            raise error from RemoteTracebackError(remote_traceback)
        return cast(T, value)

    def close(self) -> None:
        """Kill the process."""
        if self.process is not None:
            self.process.kill()
            self.process.join()

    def __enter__(self) -> "Background[T]":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _run(self, sender: Connection) -> None:
        """Call the function in the child process, and send back its return value or exception."""
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles Ctrl-C and kills this process
        self.receiver.close()

        value = None
        error = None
        remote_traceback = ""
        try:
            value = self.function()
        except Exception as raised:
            error = raised
            remote_traceback = f"\n{traceback.format_exc()}"

        with suppress(BrokenPipeError):  # the parent was killed
            sender.send((value, error, remote_traceback))
