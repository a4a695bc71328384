"""The random draws of the search. Each takes its bits from one call of `next_bits`."""

from allocenv.jit import kernel
from allocenv.jit.random import KernelRng, next_bits

RESOLUTION = 2**16  # the number of distinct values that `uniform` returns


@kernel
def uniform(rng: KernelRng) -> float:
    """Return a multiple of 1 / RESOLUTION in [0, 1)."""
    return (next_bits(rng) & (RESOLUTION - 1)) / RESOLUTION


@kernel
def random_index(rng: KernelRng, n: int) -> int:
    """Return an integer in [0, n)."""
    return (next_bits(rng) >> 8) % n


@kernel
def coin_flip(rng: KernelRng) -> bool:
    """Return True in one case of two."""
    return random_index(rng, 2) == 1
