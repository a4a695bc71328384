"""Compiling kernels side by side.

When the cache lacks a kernel, this process looks up what else it will need in the list of kernels. It starts helpers on
the idle cores, and works through the list with them until its own kernel is in the cache. Processes that start
together, as in a `SubprocVecEnv`, share the work in the same way.

They only fill the cache, whose locks decide who compiles what. So no result depends on them.
"""

import gc
import logging
import math
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Any

from allocenv.jit.cache import MAX_WAIT_SECONDS
from allocenv.jit.kernel_list import ArgumentTypes, KernelList, kernel_list, listed_name
from allocenv.utils.files.kernel_folder import announce_compiling, cache_folder
from allocenv.utils.processes.compilers import claim_cores, compile_processes, expected_jobs, release, start_helpers

POLL_SECONDS = 0.02
SECONDS_PER_HELPER = 1.0  # less work than this does not repay the start of a process

_log = logging.getLogger(__name__)


class _Backlog:
    """The listed kernels that this process expects to need, and that the cache may still lack.

    Attributes:
        pending: their indices.
        is_stalled: whether this process has given up waiting for others, which Ctrl-Z may have suspended.
    """

    def __init__(self) -> None:
        self.pending: set[int] = set()
        self.is_stalled = False
        self._seen: set[int] = set()  # all that were looked up in the cache
        self._shared: set[int] = set()  # those that helpers were given

    @cached_property
    def listed(self) -> KernelList:
        return kernel_list()

    def expect(self, index: int | None) -> None:
        """Add the jobs that have been announced. If those lack a kernel, add the smallest job that calls it."""
        while expected_jobs:
            self._add(self.listed.jobs.get(expected_jobs.pop(), ()))

        if index is not None and index not in self._seen:
            jobs = [job for job in self.listed.jobs.values() if index in job]
            self._add(min(jobs, key=lambda job: self.listed.seconds(self.listed.with_callees(job))))

    def share(self, folder: Path) -> None:
        """Start helpers for the kernels that none has been given yet, if they are worth it and cores are free."""
        n_helpers = math.floor(self.listed.seconds(self.pending - self._shared) / SECONDS_PER_HELPER) - 1
        if n_helpers < 1:
            return

        try:
            if start_helpers(folder, n_helpers, partial(_help, frozenset(self.pending))):
                self._shared |= self.pending
        except Exception as error:  # such as a limit on processes, or a system without semaphores
            _log.debug("No helper compiles: %r", error)
            self._shared |= self.pending

    def compile_one(self, indices: Collection[int]) -> bool:
        """Compile the first of these kernels that is ready and that no process has begun. Return False if none is."""
        for index in sorted(self.pending.intersection(indices)):
            if self.is_blocked(index):
                continue

            try:
                dispatcher = self.listed.dispatcher(index)
                argument_types = self.listed.argument_types(index)
                if dispatcher.is_compiled(argument_types):
                    self.pending.remove(index)
                    continue
                if not dispatcher.compile_unless_begun(argument_types):
                    continue
            except Exception as error:  # the list is outdated. A kernel's own error recurs when it is called.
                _log.debug("%s was not compiled ahead: %r", self.listed.kernels[index].name, error)

            self.pending.remove(index)
            return True
        return False

    def is_blocked(self, index: int) -> bool:
        """Return whether a kernel has to wait for one of its callees."""
        return not self.pending.isdisjoint(self.listed.kernels[index].callees)

    def _add(self, indices: Iterable[int]) -> None:
        """Add those of these kernels that the cache lacks, and in turn their callees."""
        for index in indices:
            if index in self._seen:
                continue

            self._seen.add(index)
            with suppress(Exception):  # the list is outdated
                if not self.listed.dispatcher(index).is_compiled(self.listed.argument_types(index)):
                    self.pending.add(index)
                    self._add(self.listed.kernels[index].callees)


_backlog = _Backlog()


@contextmanager
def side_by_side(dispatcher: Any, argument_types: ArgumentTypes) -> Iterator[None]:
    """Bring a missing kernel into the cache together with other processes. The block loads it, or else compiles it."""
    folder = cache_folder()
    with ExitStack() as own_core:
        if folder is not None and not _backlog.is_stalled and compile_processes() > 1:
            is_compiled = partial(dispatcher.is_compiled, argument_types)

            def has_core() -> bool:
                cores = claim_cores(folder, 1)
                for core in cores:
                    own_core.callback(release, core)
                return bool(cores)

            with suppress(OSError, NotImplementedError):  # the folder is read-only, or has no locks
                if _wait_until(lambda: is_compiled() or has_core()) and not is_compiled():
                    _work_towards(listed_name(dispatcher.py_func), argument_types, folder)
        yield


def compile_jobs(jobs: Iterable[str]) -> None:
    """Compile the kernels of these listed jobs here, without running them. Those that cannot be imported are left out.

    `make demo` calls this while pip is still installing torch.
    """
    expected_jobs.update(jobs)
    _backlog.expect(None)
    while _backlog.compile_one(_backlog.pending):
        pass


def _work_towards(name: str, argument_types: ArgumentTypes, folder: Path) -> None:
    """Compile a kernel and its callees. While other processes have all of those in hand, compile later kernels."""
    wanted = None
    with suppress(Exception):  # the list is outdated
        wanted = _backlog.listed.find(name, argument_types)

    _backlog.expect(wanted)
    _backlog.share(folder)
    if wanted is None:
        return

    needed = _backlog.listed.with_callees([wanted])

    def has_progressed() -> bool:
        if _backlog.compile_one(needed) or wanted not in _backlog.pending:
            return True
        return _backlog.compile_one(_backlog.pending)

    while wanted in _backlog.pending and _wait_until(has_progressed):
        pass


def _help(indices: Collection[int]) -> None:
    """In a helper, compile kernels until each of them is in the cache, or in the hands of another process."""
    logging.disable()  # the parent says that it compiles
    gc.disable()  # the process is short-lived, and numba's objects stay alive anyway
    _backlog.pending = set(indices)

    def is_finished() -> bool:
        return not any(map(_backlog.is_blocked, _backlog.pending))

    while _backlog.compile_one(indices) or not is_finished():
        if not _wait_until(lambda: _backlog.compile_one(indices) or is_finished()):
            return


def _wait_until(condition: Callable[[], bool]) -> bool:
    """Try something until it succeeds, and return whether it has. Once that has taken too long, never wait again."""
    deadline = time.monotonic() + MAX_WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            _backlog.is_stalled = True
            return False

        announce_compiling()
        time.sleep(POLL_SECONDS)
    return True
