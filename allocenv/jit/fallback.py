"""Fallback that compiles kernels through numba's public interface only, in three times the time.

It serves the versions of numba that `dispatcher.py` was not tested with, and any version if `ALLOCENV_PLAIN_NUMBA=1`.
It keeps the dispatcher's promises: compiling does not count against time limits, and damaged entries are never run.
"""

import secrets
import stat
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from functools import cache
from pathlib import Path
from typing import Any

import numba
from numba.core import event

from allocenv.utils.code.provenance import code_fingerprint
from allocenv.utils.files.io import write_atomically
from allocenv.utils.files.kernel_folder import announce_compiling, cache_folder, is_open_to_strangers, warn_once
from allocenv.utils.hashing import checksum
from allocenv.utils.pause import paused

ENTRIES = "*/*.nb[ic]"  # numba's index and data files

_folders_in_use: list[Path] = []


def compile_plainly(function: Callable[..., Any], options: dict[str, Any]) -> Any:
    """Return `numba.njit(**options)(function)`, cached on disk if there is a usable folder."""
    _listen_once()
    folder = _prepare(cache_folder())

    # The kernels of one factory share their name, from which numba derives their symbol and their file in the cache.
    if "<locals>" in function.__qualname__:
        function.__qualname__ += f"_{secrets.token_hex(8)}"
    elif folder is not None:
        previous_folder = numba.config.CACHE_DIR
        numba.config.CACHE_DIR = str(folder)
        try:
            with suppress(RuntimeError):  # the function has no source file
                return numba.njit(cache=True, nogil=True, **options)(function)
        finally:
            numba.config.CACHE_DIR = previous_folder

    return numba.njit(nogil=True, **options)(function)


@cache
def _listen_once() -> None:
    event.register("numba:compiler_lock", _CompilerListener())
    event.register("numba:compile", _Announcer())


@cache
def _prepare(parent: Path | None) -> Path | None:
    """Return the folder for the present code, without damaged entries; None if there is no usable one."""
    if parent is None:
        return None

    # numba notices neither edits in other files nor a change of the bounds checks, so each state has its own folder.
    suffix = "-boundscheck" if numba.config.BOUNDSCHECK else ""
    folder = parent / f"numba-{code_fingerprint()}{suffix}"

    try:
        folder.mkdir(stat.S_IRWXU, exist_ok=True)  # private, because numba does not restrict the modes of its files
        if is_open_to_strangers(folder.stat()):
            warn_once(f"Kernels are compiled at every start, since other users can write to {folder}. Delete it.")
            return None

        # Given a folder that it cannot write, numba would use `__pycache__`, where entries go stale.
        write_atomically(folder / "writable", "")
        for entry in folder.glob(ENTRIES):
            if not _is_intact(entry):
                entry.unlink(missing_ok=True)
    except OSError:
        return None

    _folders_in_use.append(folder)
    return folder


class _Announcer(event.Listener):  # type: ignore[misc]
    """Listener that says why the first start is slow. Loading a cached function does not call it."""

    def on_start(self, _: event.Event) -> None: ...

    def on_end(self, _: event.Event) -> None:
        announce_compiling(
            f"It takes three to four times as long as usual, because allocenv's faster compiler is not used with "
            f"numba {numba.__version__}. The results are the same."
        )


class _CompilerListener(event.Listener, threading.local):  # type: ignore[misc]
    """Listener that stops the clock while numba compiles or loads a function, and then checksums the new entries."""

    def __init__(self) -> None:
        self._pauses: list[AbstractContextManager[None]] = []  # of this thread; numba's lock is re-entrant

    def on_start(self, _: event.Event) -> None:
        self._pauses.append(paused())
        self._pauses[-1].__enter__()

    def on_end(self, _: event.Event) -> None:
        if len(self._pauses) == 1:
            for folder in _folders_in_use:
                _write_checksums(folder)
        if self._pauses:  # none if the lock was taken before this listener was registered
            self._pauses.pop().__exit__(None, None, None)


def _write_checksums(folder: Path) -> None:
    """Write a checksum beside each entry that numba has written since the last call."""
    for entry in folder.glob(ENTRIES):
        checksum_file = _checksum_file(entry)
        with suppress(OSError):  # an entry without a checksum is compiled again
            if not checksum_file.exists() or checksum_file.stat().st_mtime_ns < entry.stat().st_mtime_ns:
                write_atomically(checksum_file, checksum(entry))


def _is_intact(entry: Path) -> bool:
    try:
        return _checksum_file(entry).read_bytes() == checksum(entry).encode()
    except OSError:
        return False


def _checksum_file(entry: Path) -> Path:
    return entry.with_name(f"{entry.name}.sum")
