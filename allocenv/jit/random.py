"""Random numbers inside kernels, from a generator whose whole state is an array."""

from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

from allocenv.jit.decorators import kernel

KernelRng: TypeAlias = NDArray[np.uint64]  # [1]

XORSHIFT_MULTIPLIER = 2685821657736338717


def make_rng(seed: int) -> KernelRng:
    """Return a generator for `next_bits`."""
    state = np.random.SeedSequence(seed).generate_state(1, np.uint64)
    rng: KernelRng = state.astype(np.uint64) | np.uint64(1)  # xorshift would stay at 0 forever
    return rng


@kernel
def next_bits(rng: KernelRng) -> int:
    """Advance the generator and return 63 random bits (xorshift64*, Vigna 2016)."""
    state = rng[0]
    state ^= state >> np.uint64(12)
    state ^= state << np.uint64(25)
    state ^= state >> np.uint64(27)
    rng[0] = state

    scrambled = state * np.uint64(XORSHIFT_MULTIPLIER)
    return np.int64(scrambled >> np.uint64(1))  # type: ignore[return-value]
