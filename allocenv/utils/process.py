"""Forked processes: whether there may be any, and a function that runs in one. None outlives its parent."""

import ctypes
import multiprocessing
import os
import signal
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection
from multiprocessing.util import Finalize
from threading import Thread
from typing import Generic, TypeVar, cast

import psutil

T = TypeVar("T")

_PR_SET_PDEATHSIG = 1  # see `man 2 prctl`


def can_fork() -> bool:
    """Return whether work can move to a fork of this process.

    That is so only on Linux. On macOS, a fork can crash in Apple's libraries, such as its BLAS. And a worker of a
    `multiprocessing.Pool` may start no processes at all.
    """
    has_fork = sys.platform == "linux" and "fork" in multiprocessing.get_all_start_methods()
    return has_fork and not multiprocessing.current_process().daemon


def end_with_parent() -> None:
    """Make this worker process end with its parent, even if the parent is killed and cannot clean up."""
    parent = multiprocessing.parent_process()
    assert parent is not None

    if sys.platform == "linux":  # the kernel's signal also ends a computation that holds the GIL
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
        if os.getppid() != parent.pid:  # it died before the call
            os._exit(1)
    else:
        Thread(target=_exit_after, args=(psutil.Process(parent.pid),), daemon=True).start()


def _exit_after(process: psutil.Process) -> None:
    process.wait()
    os._exit(1)


class RemoteTracebackError(Exception):
    """The traceback of an error in another process, as text. Pickling loses it, so it is attached as the cause."""


class Background(Generic[T]):
    """A call that starts immediately in a forked process. Unless `can_fork`, it runs inside `result`.

    Unlike an executor's task, the function need not be picklable and can be killed. Use this as a context manager:
    leaving the block kills the process. So does the end of the thread that started it.
    """

    def __init__(self, function: Callable[[], T]) -> None:
        self.function = function
        self.process = None

        if can_fork():
            self.receiver, sender = multiprocessing.Pipe(duplex=False)
            self.process = multiprocessing.get_context("fork").Process(target=self._run, args=(sender,), daemon=True)
            self.process.start()
            sender.close()

            # At exit, Python would send SIGTERM, which the process ignores, and then wait for it.
            Finalize(self, self.process.kill, exitpriority=0)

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
        # Ctrl-C and Slurm signal all processes at once. The parent may still need this result to stop in order.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        end_with_parent()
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
