"""Numba dispatchers that compile kernels with a third of the work, and cache them on disk.

Numba builds two wrappers, for Python and for C, for every kernel and signature. Each unpacks some fifty arrays, and
callers include them. It also recompiles a helper for every literal and integer width that a caller passes. So a kernel
that other kernels call has a twin without wrappers, compiled for one integer and one float type, and only as far as
its callers need it.
Hence a kernel must not rely on the overflow of a 32-bit argument.

Numba's own cache recompiles a kernel when its file changes, but not when a helper, a constant or the field order of a
NamedTuple changes in another file: it then runs the old machine code. Here the key of an entry is a digest of the
bytecode of the kernel and of every kernel it calls, of the constants they read and of the layout of its arguments.
So an edit recompiles only what depends on it, an entry is never outdated, checkouts share their entries, and processes
that need the same kernel at the same time compile it once. An entry begins with a checksum, and a damaged one is
compiled again.

The folder is `$NUMBA_CACHE_DIR/allocenv`, else one in the user's cache. If it is not writable, kernels are compiled at
every start.
"""

import gc
import logging
import os
import pickle
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import Enum
from hashlib import blake2b
from pathlib import Path
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import IO, Any

import numba
import numpy as np
from numba import types
from numba.core import compiler, config, serialize
from numba.core.caching import _Cache
from numba.core.codegen import JITCodeLibrary
from numba.core.compiler_lock import global_compiler_lock
from numba.core.registry import CPUDispatcher

from allocenv.utils.hashing import checksum
from allocenv.utils.io import write_atomically
from allocenv.utils.locks import hold_lock
from allocenv.utils.paths import cache_folder
from allocenv.utils.pause import paused

_log = logging.getLogger("allocenv")

UNUSED_SECONDS = 30 * 24 * 3600.0  # entries that were not loaded for this long are removed
CHECKSUM_BYTES = 16


class KernelCache(_Cache):  # type: ignore[misc]
    """Cache of one kernel, with the interface that numba's dispatcher expects."""

    def __init__(self, dispatcher: Any, after_compiling: Callable[[], None]) -> None:
        self._dispatcher, self._after_compiling = dispatcher, after_compiling
        self._frozen = b""
        self._locks: list[IO[str]] = []

    @property
    def cache_path(self) -> str:
        return str(cache_folder())

    def load_overload(self, signature: Any, target: Any) -> Any:
        """Return the machine code for these argument types, or None if it must be compiled.

        Other processes then wait until `release` instead of compiling the same kernel.
        """
        target.refresh()
        path = self._path(signature, target.codegen())
        found = self._load(path, target)
        if found is None:
            try:
                path.parent.mkdir(parents=True, exist_ok=True)
                lock = hold_lock(path.with_suffix(".lock"), wait=True)
            except OSError:
                return None
            if lock is not None:
                self._locks.append(lock)
            found = self._load(path, target)  # another process may have compiled it meanwhile
        return found

    @property
    def locked(self) -> int:
        """Number of entries that this process is compiling."""
        return len(self._locks)

    def release(self, locked: int) -> None:
        """Release the locks of all but the first `locked` entries."""
        while len(self._locks) > locked:
            lock = self._locks.pop()
            with suppress(OSError):
                os.unlink(lock.name)
            lock.close()

    @staticmethod
    def _load(path: Path, target: Any) -> Any:
        """Return the machine code of an entry, or None if it is missing or damaged."""
        try:
            content = path.read_bytes()
        except OSError:
            return None

        # A flipped bit in machine code would unpickle without an error, and then run.
        payload = content[CHECKSUM_BYTES:]
        if content[:CHECKSUM_BYTES] != _checksum(path, payload):
            _say_once(f"Damaged kernels in {path.parent} are compiled again.")
            return None

        with suppress(OSError):  # the folder may be read-only
            os.utime(path)
        return compiler.CompileResult._rebuild(target, *pickle.loads(payload))

    def save_overload(self, signature: Any, result: Any) -> None:
        """Store the machine code atomically."""
        self._after_compiling()
        if result.library.has_dynamic_globals or result.lifted:
            return
        path = self._path(signature, result.codegen)
        payload = serialize.dumps(result._reduce())
        try:
            write_atomically(path, _checksum(path, payload) + payload)
        except OSError as error:
            _say_once(f"Kernels are compiled at every start: {path.parent} cannot be written ({error.strerror}). "
                      "Set NUMBA_CACHE_DIR to a folder that can.")  # fmt: skip
        else:
            _remove_unused(path.parent)

    def enable(self) -> None: ...

    def disable(self) -> None: ...

    def flush(self) -> None: ...

    def _path(self, signature: Any, codegen: Any) -> Path:
        self._frozen = self._frozen or frozen_in(self._dispatcher)
        name = self._dispatcher.py_func.__name__
        arguments = signature if isinstance(signature, tuple) else signature.args
        digest = blake2b(self._frozen, digest_size=16)
        settings = config.OPT, bool(config.BOUNDSCHECK), config.DEBUGINFO_DEFAULT
        layouts = [_layout(kind) for kind in arguments]
        digest.update(repr((_VERSIONS, settings, codegen.magic_tuple(), layouts)).encode())
        return cache_folder() / f"{name}-{digest.hexdigest()}.kernel"


def _checksum(path: Path, payload: bytes) -> bytes:
    """Return the checksum of an entry. It covers the name, so that no entry passes for another."""
    return blake2b(path.name.encode() + payload, digest_size=CHECKSUM_BYTES).digest()


def frozen_in(dispatcher: Any) -> bytes:
    """Return a digest of everything but the argument types that determines a kernel's machine code."""
    parts = []
    kernels = [dispatcher]
    for kernel in kernels:  # `_value` appends those that it calls
        function = kernel.py_func
        values = [_value(value, kernels) for value in _read_by(function)]
        parts.append((_name(function), sorted(kernel.targetoptions.items()), _code(function.__code__), values))
    return blake2b(repr(parts).encode(), digest_size=16).digest()


def _read_by(function: Any) -> list[Any]:
    """Return the defaults, closure cells, globals and attributes of modules that a function reads."""
    names = list(_names_in(function.__code__))
    values = [function.__defaults__]
    values += [cell.cell_contents for cell in function.__closure__ or ()]
    values += [function.__globals__[name] for name in names if name in function.__globals__]

    searched = {np}  # its version is part of the key
    for value in values:  # grows, so that `package.module.CONSTANT` is reached
        if isinstance(value, ModuleType) and value not in searched:
            searched.add(value)
            values += [getattr(value, name) for name in names if hasattr(value, name)]
    return values


def _names_in(code: CodeType) -> Iterator[str]:
    """Yield the names of the globals and attributes that a function and its nested functions use."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)


def _code(code: CodeType) -> tuple[Any, ...]:
    """Return a function's bytecode and constants, without line numbers, file name and docstring."""
    constants = code.co_consts
    if constants and (constants[0] is None or isinstance(constants[0], str)):  # the docstring, or its absence
        constants = constants[1:]
    constants = tuple(_code(each) if isinstance(each, CodeType) else repr(each) for each in constants)
    return code.co_code, code.co_names, code.co_varnames, constants


def _value(value: Any, called: list[Any]) -> Any:
    """Return the value in a form that is equal exactly if the machine code is; append new kernels to `called`."""
    if hasattr(value, "py_func"):
        if value not in called:
            called.append(value)
        return "kernel", called.index(value)  # not its name, which the kernels of one factory share
    if isinstance(value, np.ndarray):
        return value.dtype.str, value.shape, value.tobytes()
    if isinstance(value, tuple | list):
        return type(value).__name__, getattr(value, "_fields", ()), [_value(each, called) for each in value]
    if isinstance(value, type) and issubclass(value, Enum):
        return _name(value), repr(value.__members__)
    if isinstance(value, type):
        return _name(value), getattr(value, "_fields", ())
    if isinstance(value, FunctionType | BuiltinFunctionType | np.ufunc):
        return getattr(value, "__name__", "")
    if isinstance(value, ModuleType):
        return value.__name__
    if value is None or isinstance(value, bool | int | float | complex | str | bytes | np.generic | Enum | types.Type):
        return type(value).__name__, repr(value)
    return _name(type(value))


def _layout(kind: Any) -> Any:
    """Return an argument's type with the names and order of its fields, which numba turns into positions."""
    if isinstance(kind, types.BaseNamedTuple):
        return _name(kind.instance_class), kind.fields, [_layout(each) for each in kind]
    if isinstance(kind, types.BaseTuple):
        return [_layout(each) for each in kind]
    return str(kind)


def _name(thing: Any) -> str:
    return f"{thing.__module__}.{thing.__qualname__}"


def _remove_unused(folder: Path) -> None:
    """Remove, once per process, the entries that were not loaded for a month."""
    global _cleaned
    if _cleaned:
        return
    _cleaned = True
    since = time.time() - UNUSED_SECONDS
    for entry in os.scandir(folder):
        try:
            if entry.stat().st_mtime < since:
                os.unlink(entry.path)
        except OSError:
            continue


def _say_once(text: str) -> None:
    if text not in _said:
        _said.add(text)
        _log.warning(text)


# This file decides how kernels are compiled and stored.
_VERSIONS = checksum(Path(__file__)), numba.__version__, np.__version__, sys.version_info[:2]
_cleaned = False
_said: set[str] = set()


QUIET_SECONDS = 2.0  # of compiling before a message explains the delay


def _tell() -> None:
    """Log, once, that compiling causes the delay."""
    global _told
    if not _told and paused.seconds() > QUIET_SECONDS:
        _told = True
        _log.warning("Compiling for this machine; later starts find it in %s.", cache_folder())


class _Flags(compiler.Flags):  # type: ignore[misc]
    """Compiler flags with a fast comparison, which numba makes for every operation whose type it infers."""

    def __hash__(self) -> int:
        return hash(frozenset(self._values))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Flags) and self._values == other._values


class _Library(JITCodeLibrary):  # type: ignore[misc]
    """Code whose functions are optimised lightly on their own: the passes over the whole module do it again."""

    def _optimize_functions(self, module: Any) -> None:
        full, config.OPT = config.OPT, 1
        try:
            super()._optimize_functions(module)
        finally:
            config.OPT = full


class _InlineLibrary(_Library):
    """Intermediate code that is optimised and compiled to machine code only as part of its calling kernels."""

    def _optimize_final_module(self) -> None: ...

    def _finalize_final_module(self) -> None:
        self._finalize_dynamic_globals()
        self._finalized = True

    def get_pointer_to_function(self, name: str) -> int:
        return 0

    @property
    def codegen(self) -> Any:
        return self

    def set_env(self, name: str, environment: Any) -> None:
        """Do nothing: the calling kernels set it."""

    def serialize_using_object_code(self) -> Any:
        return self.serialize_using_bitcode()


class InnerDispatcher(CPUDispatcher):  # type: ignore[misc]
    """Dispatcher of a kernel called by other kernels, with our cache and clock."""

    library: type[_Library] = _InlineLibrary

    def __init__(self, py_func: Any, locals: Any = None, targetoptions: Any = None) -> None:
        super().__init__(py_func, locals or {}, targetoptions or {})  # numba 0.61 takes no None
        self._cache = KernelCache(self, _tell)
        self._compiler._customize_flags = _Flags

    def compile(self, sig: Any) -> Any:
        with global_compiler_lock, paused():
            codegen = self.targetctx.codegen()
            before, codegen._library_class = codegen._library_class, self.library
            locked, collecting = self._cache.locked, gc.isenabled()
            gc.disable()  # numba creates millions of live objects; scanning them takes a fifth of its time
            try:
                return super().compile(sig)
            finally:
                if collecting:
                    gc.enable()
                codegen._library_class = before
                self._cache.release(locked)


class KernelDispatcher(InnerDispatcher):
    """Dispatcher of a kernel called from Python. Other kernels call its twin."""

    library = _Library

    def __init__(self, py_func: Any, locals: Any = None, targetoptions: Any = None) -> None:
        super().__init__(py_func, locals, {**targetoptions, "no_cfunc_wrapper": True})
        self.twin = InnerDispatcher(py_func, locals, {**self.targetoptions, "no_cpython_wrapper": True})

    def add_overload(self, result: Any) -> None:
        for environment in result._find_referenced_environments():
            result.codegen.set_env(environment.env_name, environment)
        super().add_overload(result)

    def get_call_template(self, args: Any, kws: Any) -> Any:
        return self.twin.get_call_template(
            tuple(map(_widest, args)), {name: _widest(kind) for name, kind in kws.items()}
        )

    def get_overload(self, sig: Any) -> Any:
        return self.twin.get_overload(sig)


def _widest(kind: Any) -> Any:
    """Return the widest type of the same kind of number."""
    kind = types.unliteral(kind)
    if isinstance(kind, types.Integer) and kind != types.uint64:
        return types.int64
    return types.float64 if isinstance(kind, types.Float) else kind


_told = False
