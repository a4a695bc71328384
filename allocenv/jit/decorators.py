"""Decorators for compiled kernels.

Kernels are serial over rows `lo..hi` and release the GIL; threads belong to `core/batch.py`. Kernels never
allocate: without numba's reference counting (`_nrt=False`) it costs nothing to take an array from a state or to pass it
to a helper; with it, a pair of atomic operations each time (ten times slower, measured on VM resets).
Division follows NumPy (`error_model="numpy"`), which omits Python's check for zero (half the time of a VM reset);
code that may divide by zero must guard against it.
Hence: no array expressions and no slice-to-slice copies inside a kernel, only scalars and loops.

CONTRIBUTING.md says how to debug a kernel.
"""

import os
from collections.abc import Callable
from types import FunctionType
from typing import Any, cast

import numba

from allocenv.jit.fallback import compile_plainly

# The last version of numba with which `dispatcher.py` was tested. Later ones get `fallback.py`.
NEWEST_TESTED_NUMBA = (0, 68)


def kernel[F: Callable[..., Any]](function: F) -> F:
    """Compile a kernel, cached on disk."""
    # Unless it is set, numba takes `forceinline` from whichever caller is compiled first.
    return _compiled(function, _nrt=False, error_model="numpy", forceinline=False)


def inlined[F: Callable[..., Any]](function: F) -> F:
    """Compile a helper that is always inlined into its callers.

    LLVM inlines small kernels by itself, and forcing it costs compile time. Use this only where it measurably helps.
    """
    return _compiled(function, _nrt=False, error_model="numpy", forceinline=True)


def separate[F: Callable[..., Any]](function: F) -> F:
    """Compile a large helper on its own, instead of once more within each kernel from which Python reaches it.

    That splits a long compilation into parts that several cores can share. The call is never inlined.
    """
    return _compiled(function, is_separate=True, _nrt=False, error_model="numpy", forceinline=False)


def interpreted[F: Callable[..., Any]](function: F) -> F:
    """Return the kernel as a plain Python function, together with the helpers it calls.

    For a few calls from Python: nothing is compiled, and an array can take the place of a scalar on which no branch
    depends.
    """
    source = cast(Any, function).py_func
    namespace = dict(source.__globals__)
    for name in source.__code__.co_names:
        if hasattr(namespace.get(name), "py_func"):
            namespace[name] = interpreted(namespace[name])
    return cast(F, FunctionType(source.__code__, namespace, source.__name__))


def direct(function: Callable[..., Any], *arguments: Any) -> Callable[..., Any]:
    """Return the kernel compiled for the types of these arguments, without type checks.

    Checking the types of fifty arrays takes 7 us per call, more than a single step. Arguments of any other type or
    dimension give wrong results.
    """
    if numba.config.DISABLE_JIT:
        return function

    dispatcher = cast(Any, function)
    signature = tuple(numba.typeof(argument) for argument in arguments)
    dispatcher.compile(signature)
    entry: Callable[..., Any] = dispatcher.overloads[signature].entry_point
    return entry


def _compiled[F: Callable[..., Any]](function: F, is_separate: bool = False, **options: Any) -> F:
    if numba.config.DISABLE_JIT:
        cast(Any, function).py_func = function  # as on a dispatcher
        return function

    is_tested = numba.version_info.short <= NEWEST_TESTED_NUMBA
    if not is_tested or os.environ.get("ALLOCENV_PLAIN_NUMBA") == "1":
        return cast(F, compile_plainly(function, options))

    from allocenv.jit.dispatcher import KernelDispatcher  # with other versions, this import may fail

    options = {"nopython": True, "nogil": True, **options}
    return cast(F, KernelDispatcher(function, targetoptions=options, is_separate=is_separate))
