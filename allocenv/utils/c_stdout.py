"""Suppressing console output from compiled libraries."""

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import NamedTuple


class _Streams(NamedTuple):
    variable: ctypes.c_void_p  # C's global `stdout`
    original: int  # its original FILE pointer
    null: int  # a FILE pointer to the null device


@contextmanager
def silence_c_stdout() -> Iterator[None]:
    """Discard what is printed to C's `stdout`. This works with glibc only, and does nothing elsewhere.

    The file descriptor is left alone, so Python output from other threads is not lost.
    """
    streams = _open_streams()
    if streams is None:
        yield
        return

    streams.variable.value = streams.null
    try:
        yield
    finally:
        streams.variable.value = streams.original


@cache
def _open_streams() -> _Streams | None:
    if os.name != "posix":
        return None
    libc = ctypes.CDLL(None)
    if not hasattr(libc, "gnu_get_libc_version"):
        return None

    variable = ctypes.c_void_p.in_dll(libc, "stdout")
    libc.fopen.restype = ctypes.c_void_p
    null = libc.fopen(os.devnull.encode(), b"w")
    if variable.value is None or null is None:
        return None
    return _Streams(variable, variable.value, null)
