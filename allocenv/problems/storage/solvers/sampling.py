"""Random draws inside the kernels of policies."""

from allocenv.jit import merged
from allocenv.jit.random import KernelRng, next_bits


@merged
def random_page(rng: KernelRng, n_pages: int) -> int:
    """Return a page number below `n_pages`, without using the generator's weak low bits."""
    return (next_bits(rng) >> 5) % n_pages
