"""Worker processes. All that allocenv runs in another process of this machine is started here.

A worker is a new interpreter, and never a fork: solvers and users' libraries keep threads, for which a fork would wait
forever. Unlike those of `multiprocessing`, loky's workers do not run the user's script again. They get its classes and
functions by value, but see no change that it has made to an imported module. They import the user's modules from their
files, so none starts once one of these has been edited.
"""

import ctypes
import multiprocessing
import os
import pickle
import re
import signal
import sys
import time
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import Future
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass
from multiprocessing import resource_tracker
from threading import Thread
from typing import Any

import psutil

from allocenv.utils.code.edited_modules import edited_modules, own_module_files
from allocenv.utils.code.provenance import is_command_line
from allocenv.utils.code.trust import is_code_trusted, trust_code
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import ArgumentError
from allocenv.utils.processes.cores import usable_bytes, usable_cores
from allocenv.utils.processes.pickling import Parcel, UnpicklableError, refuse_edited, sendable_errors

WORKER_BYTES = 500_000_000  # what a worker is taken to need beyond the size of this process

#: The workers have a core each, so the libraries in them must not start a thread for every core of the machine.
THREAD_VARIABLES = (
    *("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS", "BLIS_NUM_THREADS", "VECLIB_MAXIMUM_THREADS"),
    *("NUMEXPR_NUM_THREADS", "NUMBA_NUM_THREADS"),
)

_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
_PR_SET_PDEATHSIG = 1  # see `man 2 prctl`

_spare_workers: ContextVar[Workers | None] = ContextVar("spare_workers", default=None)
_worker_function: Parcel[Callable[..., Any]] | None = None  # set only in a worker


def default_processes(n_tasks: int = sys.maxsize) -> int:
    """Return the number of processes for a user who names none.

    A command gets one for each usable core, as far as its tasks and the memory go. A script or a notebook gets one,
    since a worker would lack what it has patched.
    """
    is_child = multiprocessing.parent_process() is not None  # a child leaves it to its parent to share out the cores
    if is_child or not is_command_line():
        return 1

    worker_bytes: int = psutil.Process().memory_info().rss + WORKER_BYTES
    return max(1, min(n_tasks, usable_cores(), usable_bytes() // worker_bytes))


def allowed_processes(n_processes: int) -> int:
    """Return this number of processes; or 1, with a note, if workers might run other code than this process."""
    try:
        if n_processes > 1:
            refuse_edited(edited_modules())
    except UnpicklableError as error:
        warn_once(f"Note: this runs in one process. The module {error.reason}. {error.remedy}.")
        return 1
    return n_processes


def is_worker() -> bool:
    """Return whether this process is one of some `Workers`."""
    return _worker_function is not None


class Workers:
    """Processes that call one function. Use it as a context manager, in one thread: leaving the block kills them.

    Nothing is started before the first call, and no worker outlives this process, even if that is killed.

    Args:
        function: what `submit` calls. Each worker gets one copy, which may keep what it has loaded between calls.
        n_workers: the number of processes.

    Raises:
        UserError: this process may start no others.
    """

    def __init__(self, function: Callable[..., Any], n_workers: int) -> None:
        if n_workers and multiprocessing.current_process().daemon:
            place = "a worker of a multiprocessing.Pool, which may not start processes"
            raise ArgumentError(f"`processes`: expected 1 in {place}.")

        self.function = function
        self.n_workers = n_workers
        self._executor: Any = None
        self._modules: _ParentModules | None = None

    @property
    def has_started(self) -> bool:
        """Whether there are processes."""
        return self._executor is not None

    def submit(self, *arguments: object) -> Future[Any]:
        """Have a worker call the function with the arguments as they are now.

        Raises:
            UnpicklableError: the function or an argument cannot be sent to another process, or a module was edited.
        """
        parcel = Parcel(arguments).sealed()
        if self._executor is None:
            self._note_modules()
            self._executor = _create_executor(self.function, self.n_workers)

        with _stop_signals_blocked():  # the first call starts the processes
            future: Future[Any] = self._executor.submit(_call, parcel, is_code_trusted(), self._modules)
        return future

    def assign(self, function: Callable[..., Any]) -> None:
        """Give a single worker another function. It keeps what it has imported. Raises as `submit` does."""
        assert self.n_workers == 1, "a call cannot be sent to each of several workers"
        self.function = function
        if self._executor is not None:
            self._note_modules()
            try:
                self._executor.submit(pickle.loads, _pickled_start(function))
            except BrokenProcessPool:  # the worker has died without any work, and the next call starts another
                self.close()

    def close(self) -> None:
        """Kill the workers. An orderly exit would wait for their tasks, and for any thread of a user's library."""
        if self._executor is not None:
            self._executor.shutdown(kill_workers=True)
            self._executor = None

    def __enter__(self) -> Workers:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self.close()
        if isinstance(error, BrokenProcessPool):
            raise _explain_death(error)

    def _note_modules(self) -> None:
        self._modules = _ParentModules(set(own_module_files()), time.time())
        refuse_edited(edited_modules())


@contextmanager
def spare_workers(n_workers: int) -> Iterator[Workers]:
    """Yield workers for `submit(function, *arguments)`. A block within another gets those of the outer one."""
    outer_workers = _spare_workers.get()
    if outer_workers is not None:
        yield outer_workers
        return

    with Workers(_apply, n_workers) as workers:
        token = _spare_workers.set(workers)
        try:
            yield workers
        finally:
            _spare_workers.reset(token)


@dataclass(frozen=True)
class _ParentModules:
    """The user's modules that a worker's parent has imported, and a time at which their files were unchanged."""

    names: Collection[str]
    unchanged_at: float

    @contextmanager
    def refusing_other_versions(self) -> Iterator[None]:
        """In a worker, raise UnpicklableError if the block imports one of the modules, and that has changed."""
        missing = [name for name in self.names if name not in sys.modules]
        yield
        if imported := [name for name in missing if name in sys.modules]:
            refuse_edited(edited_modules(self.unchanged_at, among=imported))


def _explain_death(error: BrokenProcessPool) -> Exception:
    """Return the error for a pool that has broken down. Only a kill suggests that memory has run out."""
    exit_codes = re.search(r"exit codes of the workers are \{(.+)\}", str(error))  # loky's message lists the exit codes
    if exit_codes is None and error.__cause__ is not None:
        return RuntimeError("The result of a worker cannot be read in this process; see the error above.")
    if exit_codes is None or "SIGKILL" in exit_codes[1]:
        return ArgumentError("A worker process died (out of memory?). Try fewer `processes`.")
    return ArgumentError(f"A worker process died with {exit_codes[1]}. To see why, set `processes` to 1.")


def _create_executor(function: Callable[..., Any], n_workers: int) -> Any:
    import loky

    # loky would replace a worker that has grown by 300 MB, as one does that imports torch for a later task.
    variables = dict.fromkeys(THREAD_VARIABLES, "1") | {"LOKY_MAX_MEMORY_LEAK_SIZE": str(sys.maxsize)}
    start = _pickled_start(function)
    return loky.ProcessPoolExecutor(n_workers, initializer=pickle.loads, initargs=(start,), env=variables)


def _pickled_start(function: Callable[..., Any]) -> bytes:
    return pickle.dumps(_Start(Parcel(function), sys.path))


@dataclass(frozen=True)
class _Start:
    """A worker starts by unpickling this. It reads the bytes before its imports, so the parent need not wait."""

    function: Parcel[Callable[..., Any]]
    import_path: list[str]

    def __reduce__(self) -> tuple[Any, ...]:
        return _start_worker, (self.function, self.import_path)


@contextmanager
def _stop_signals_blocked() -> Iterator[None]:
    """Let new processes inherit a block on the signals, so that Ctrl-C cannot end them."""
    if sys.platform == "win32":
        yield
        return

    # Start the resource tracker first, because starting it unblocks SIGINT and SIGTERM.
    resource_tracker.ensure_running()
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)


# In a worker


def _start_worker(function: Parcel[Callable[..., Any]], import_path: list[str]) -> None:
    global _worker_function
    _worker_function = function  # the first call unpickles the function, so that an error reaches the parent
    sys.path[:] = import_path  # loky has taken "" for the parent's first working folder, which it may have left

    _outlast_stop_signals()
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
        os.register_at_fork(after_in_child=_restore_stop_signals)
    _end_with_parent()


def _outlast_stop_signals() -> None:
    """Let the worker go on after Ctrl-C or Slurm's signal, since its parent may need a result to stop in order.

    A program that the worker starts would inherit an ignored or a blocked signal, but does not inherit a handler.
    """
    for stop_signal in _STOP_SIGNALS:
        signal.signal(stop_signal, lambda number, frame: None)


def _restore_stop_signals() -> None:
    """Let a fork of the worker, as in a user's `multiprocessing.Pool`, be stopped like any other process."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _end_with_parent() -> None:
    parent = multiprocessing.parent_process()
    assert parent is not None

    if sys.platform == "linux":  # the kernel's signal also ends a computation that holds the GIL
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
        if os.getppid() != parent.pid:  # the parent died before the signal was requested
            os._exit(1)
    else:
        Thread(target=_exit_after, args=(psutil.Process(parent.pid),), daemon=True).start()


def _exit_after(process: psutil.Process) -> None:
    process.wait()
    os._exit(1)


def _call(arguments: Parcel[tuple[object, ...]], is_trusted: bool, modules: _ParentModules) -> Any:
    assert _worker_function is not None
    try:
        with sendable_errors(), trust_code() if is_trusted else nullcontext():
            # The two blocks are checked apart, so that a file which is imported at once may be edited during the call.
            with modules.refusing_other_versions():
                function, opened_arguments = _worker_function.open(), arguments.open()

            _outlast_stop_signals()  # a user's library may have put back the default handlers
            with modules.refusing_other_versions():
                return function(*opened_arguments)
    finally:
        sys.stdout.flush()  # the worker will be killed


def _apply(function: Callable[..., Any], *arguments: object) -> Any:
    return function(*arguments)
