"""Random numbers inside kernels, from a generator whose whole state is an array."""

import numpy as np
from numpy.typing import NDArray

from allocenv.jit.decorators import kernel

type KernelRng = NDArray[np.uint64]  # [1]

GOLDEN_GAMMA = np.uint64(0x9E3779B97F4A7C15)  # 2**64 divided by the golden ratio: the step of SplitMix64
XORSHIFT_MULTIPLIER = 2685821657736338717
UNIFORM_STEP = 1.0 / (1 << 53)  # turns 53 random bits into a number in [0, 1)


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


@kernel
def uniform(rng: KernelRng) -> float:
    """Return a number in [0, 1), from the highest 53 of 63 random bits."""
    return (next_bits(rng) >> 10) * UNIFORM_STEP


@kernel
def standard_normal(rng: KernelRng) -> float:
    """Return a sample of the standard normal distribution (Box and Muller 1958)."""
    radius_uniform = uniform(rng) + UNIFORM_STEP  # above 0, for the logarithm
    angle_uniform = uniform(rng)
    return float(np.sqrt(-2.0 * np.log(radius_uniform)) * np.cos(2.0 * np.pi * angle_uniform))


@kernel
def scramble(bits: np.uint64) -> np.uint64:
    """Return a hash of 64 bits: the finaliser of SplitMix64 (Steele et al., OOPSLA 2014)."""
    bits ^= bits >> np.uint64(30)
    bits *= np.uint64(0xBF58476D1CE4E5B9)
    bits ^= bits >> np.uint64(27)
    bits *= np.uint64(0x94D049BB133111EB)
    return bits ^ (bits >> np.uint64(31))


@kernel
def hashed_bits(seed: np.uint64, stream: int, index: int) -> int:
    """Return 63 random bits: the value at an index of one of a seed's streams. Values can be read in any order."""
    stream_seed = scramble(seed + np.uint64(stream) * GOLDEN_GAMMA)
    return np.int64(scramble(stream_seed + np.uint64(index) * GOLDEN_GAMMA) >> np.uint64(1))  # type: ignore[return-value]
