"""Random draws inside the kernels of policies."""

from allocenv.jit import merged
from allocenv.jit.random import KernelRng, next_bits


@merged
def uniform(rng: KernelRng) -> float:
    """Return a number in [0, 1), from the highest 53 of 63 random bits."""
    return (next_bits(rng) >> 10) * (1.0 / (1 << 53))


@merged
def random_page(rng: KernelRng, n_pages: int) -> int:
    """Return a page number below `n_pages`, without using the generator's weak low bits."""
    return (next_bits(rng) >> 5) % n_pages
