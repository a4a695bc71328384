"""Compiled kernels: their decorators, cache and random numbers."""

from allocenv.jit.decorators import direct, inlined, interpreted, kernel, separate
from allocenv.jit.tuples import by_address

__all__ = ["by_address", "direct", "inlined", "interpreted", "kernel", "separate"]
