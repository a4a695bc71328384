"""TODO."""

import signal
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Generic, TypeVar, cast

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
