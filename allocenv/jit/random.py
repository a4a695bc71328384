"""TODO."""

import numpy as np

from allocenv.core.types import Array
from allocenv.jit.decorators import kernel


def make_rng(seed: int) -> Array:
    """Return a seeded generator for kernels, an array so that the same seed gives the same search: [1] uint64."""
    return np.random.SeedSequence(seed).generate_state(1, np.uint64) | np.uint64(1)


@kernel
def next_bits(random: Array) -> int:
    """Return 63 random bits (xorshift64*, Vigna 2016)."""
    s = random[0]
    s ^= s >> np.uint64(12)
    s ^= s << np.uint64(25)
    s ^= s >> np.uint64(27)
    random[0] = s
    return np.int64((s * np.uint64(2685821657736338717)) >> np.uint64(1))
