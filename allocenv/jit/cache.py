"""The disk cache of compiled kernels, in `utils.kernel_folder.cache_folder`.

Processes that need the same kernel at the same time compile it once. An entry begins with a checksum, and a damaged one
is compiled again. If the folder is not writable, kernels are compiled at every start.
"""

import os
import pickle
import re
import time
from contextlib import suppress
from functools import cache, cached_property
from hashlib import blake2b
from pathlib import Path

from filelock import BaseFileLock, FileLock, Timeout
from numba import types
from numba.core import serialize
from numba.core.base import BaseContext
from numba.core.caching import _Cache
from numba.core.codegen import Codegen
from numba.core.compiler import CompileResult
from numba.core.dispatcher import Dispatcher
from numba.core.runtime import rtsys
from numba.core.typing import Signature

from allocenv.jit.cache_key import entry_key, source_digest
from allocenv.utils.files.io import write_atomically
from allocenv.utils.files.kernel_folder import announce_compiling, cache_folder, is_open_to_strangers, warn_once
from allocenv.utils.files.ownership import own_entries
from allocenv.utils.processes.compilers import release

CHECKSUM_BYTES = 16
UNUSED_SECONDS = 30 * 24 * 3600.0  # entries that were not loaded for this long are removed
MAX_WAIT_SECONDS = 60.0  # for another process that compiles the same kernel; Ctrl-Z may have suspended it
ENTRY_MODE = 0o644

_ENTRY_NAME = re.compile(r".+-[0-9a-f]{32}\.(kernel|lock)")


class KernelCache(_Cache):  # type: ignore[misc]
    """The cache of one kernel, with the interface that numba's dispatcher expects."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        self._locks: list[BaseFileLock] = []

    @property
    def cache_path(self) -> str:
        return str(cache_folder())

    @property
    def n_locks(self) -> int:
        """The number of entries that this process is compiling. A recursive kernel can need several at once."""
        return len(self._locks)

    def load_overload(self, signature: Signature | tuple[types.Type, ...], target: BaseContext) -> CompileResult | None:
        """Return the machine code for these argument types, or None if it must be compiled.

        In that case the entry stays locked until `release_locks`, and other processes wait instead of compiling it too.
        """
        path = self._entry_path(signature, target.codegen())
        if path is None:
            return None

        compiled = _load_entry(path, target)
        if compiled is not None:
            return compiled

        try:
            self._lock(path, MAX_WAIT_SECONDS)
        except OSError, NotImplementedError:  # a timeout, a read-only folder, or a file system without locks
            return None
        return _load_entry(path, target)  # another process may have compiled it meanwhile

    def has_entry(self, argument_types: tuple[types.Type, ...]) -> bool:
        """Return whether there is an entry for these argument types. It may be damaged."""
        path = self._entry_path(argument_types, self._dispatcher.targetctx.codegen())
        return path is not None and os.path.exists(path)

    def claim(self, argument_types: tuple[types.Type, ...]) -> bool:
        """Lock an entry until `release_locks`. Return False at once if another process is compiling it."""
        path = self._entry_path(argument_types, self._dispatcher.targetctx.codegen())
        try:
            if path is not None:
                self._lock(path, seconds=0.0)
        except Timeout:
            return False
        return True

    def save_overload(self, signature: Signature | tuple[types.Type, ...], compiled: CompileResult) -> None:
        """Store the machine code for these argument types."""
        announce_compiling()
        if compiled.library.has_dynamic_globals or compiled.lifted:  # it holds addresses of this process
            return

        path = self._entry_path(signature, compiled.codegen)
        if path is None:
            return

        payload = serialize.dumps(compiled._reduce())
        try:
            write_atomically(path, _checksum(path, payload) + payload, ENTRY_MODE)
        except OSError as error:
            warn_once(
                f"Kernels are compiled at every start: {path.parent} cannot be written ({error.strerror}). "
                "Set NUMBA_CACHE_DIR to a folder that can."
            )
        else:
            _remove_unused_once(path.parent)

    def release_locks(self, keep: int) -> None:
        """Release all locks but the first `keep`."""
        while len(self._locks) > keep:
            release(self._locks.pop())

    def enable(self) -> None: ...

    def disable(self) -> None: ...

    def flush(self) -> None: ...

    def _lock(self, entry: Path, seconds: float) -> None:
        """Lock an entry, unless this process has claimed it. Raises Timeout if another one holds it for so long."""
        lock = FileLock(entry.with_suffix(".lock"))
        if all(held.lock_file != lock.lock_file for held in self._locks):
            lock.acquire(timeout=seconds)
            self._locks.append(lock)

    @cached_property
    def _source_digest(self) -> bytes:
        return source_digest(self._dispatcher)

    def _entry_path(self, signature: Signature | tuple[types.Type, ...], codegen: Codegen) -> Path | None:
        folder = cache_folder()
        if folder is None:
            return None

        argument_types = signature if isinstance(signature, tuple) else signature.args
        key = entry_key(self._source_digest, argument_types, codegen)
        return folder / f"{self._dispatcher.py_func.__name__}-{key}.kernel"


def _load_entry(path: Path, target: BaseContext) -> CompileResult | None:
    """Return the machine code of an entry, or None if it is missing, damaged, or open to strangers."""
    try:
        with open(path, "rb") as file:
            status = os.fstat(file.fileno())  # of the very file that is read, whatever happens to its name
            content = file.read()
    except OSError:
        return None

    if is_open_to_strangers(status):
        warn_once(f"Kernels in {path.parent} that other users can change are compiled again.")
        return None

    # A flipped bit in machine code would unpickle without an error, and then run.
    payload = content[CHECKSUM_BYTES:]
    if content[:CHECKSUM_BYTES] != _checksum(path, payload):
        warn_once(f"Damaged kernels in {path.parent} are compiled again.")
        return None

    with suppress(OSError):  # the folder may be read-only
        os.utime(path)

    # Numba's own cache prepares the whole compiler here, in half a second. Machine code needs only the runtime.
    rtsys.initialize(target)
    return CompileResult._rebuild(target, *pickle.loads(payload))


def _checksum(path: Path, payload: bytes) -> bytes:
    """Return the checksum of an entry. It covers the name, so that no entry passes for another."""
    return blake2b(path.name.encode() + payload, digest_size=CHECKSUM_BYTES).digest()


@cache
def _remove_unused_once(folder: Path) -> None:
    """Remove the entries that were not loaded for a month."""
    oldest_kept = time.time() - UNUSED_SECONDS
    for entry in own_entries(folder, _ENTRY_NAME):
        with suppress(OSError):
            if entry.stat().st_mtime < oldest_kept:
                entry.unlink()
