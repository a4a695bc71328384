"""Compiled kernels: their decorators, cache and random numbers."""

from allocenv.jit.decorators import direct, inlined, interpreted, kernel, merged

__all__ = ["direct", "inlined", "interpreted", "kernel", "merged"]
