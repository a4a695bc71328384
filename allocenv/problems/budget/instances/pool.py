"""A pool of prompts with hidden success rates and lengths, and the instances that are drawn from it.

Axes: P prompts, K stages of training, L possible lengths.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray

N_STAGES = 16  # an episode passes through all of them, so success rates can drift
N_LENGTHS = 16
MAX_LENGTH = 1_000_000  # tokens; the largest group must fit the 32-bit integers of `ResourceState`
MAX_SEED = 2**63

# The middle axis of `Pool.lengths`
WRONG = 0
CORRECT = 1


class Pool(NamedTuple):
    """P prompts. A rollout is correct at its prompt's current rate, and then has any one of that outcome's lengths."""

    rates: Array  # [P, K]
    lengths: IntArray  # [P, 2, L]  tokens, from 1 to MAX_LENGTH
    source: IntArray  # [P]  the data set or kind of question, numbered from 0
    keys: LongArray  # [P]  a prompt has the same key in all pools

    @property
    def n_prompts(self) -> int:
        """The number of prompts, P."""
        return len(self.keys)

    @property
    def mean_length(self) -> float:
        """The tokens of a mean rollout, where all prompts and stages weigh the same."""
        return float(expected_lengths(self.rates.mean(axis=1), self.lengths).mean())

    def select(self, prompts: LongArray) -> Pool:
        """Return the pool of these prompts, with their sources numbered anew."""
        _, source = np.unique(self.source[prompts], return_inverse=True)
        return Pool(self.rates[prompts], self.lengths[prompts], source.astype(np.int32), self.keys[prompts])


class Instance(NamedTuple):
    """A pool in the order in which it is offered, and a budget."""

    pool: Pool
    passes: float  # the budget pays for this many passes over the pool with groups of 8
    seed: int  # determines the outcomes and lengths of all rollouts
    snapshot: dict[str, Array] | None = None  # the state to start from; see `Budget.resample_future`


def draw_instance(pool: Pool, rng: np.random.Generator, n_prompts: int, passes: tuple[float, float]) -> Instance:
    """Return an instance of at most `n_prompts` random prompts, with a budget that is log-uniform within `passes`."""
    lowest, highest = passes
    return Instance(
        pool=pool.select(rng.permutation(pool.n_prompts)[:n_prompts]),
        passes=lowest * (highest / lowest) ** rng.random(),
        seed=int(rng.integers(MAX_SEED)),
    )


def expected_lengths(rates: Array, lengths: IntArray) -> Array:
    """Return the mean tokens of a rollout, [P], given success rates, [P], and possible lengths, [P, 2, L]."""
    by_outcome = lengths.mean(axis=2)
    mean_lengths: Array = rates * by_outcome[:, CORRECT] + (1.0 - rates) * by_outcome[:, WRONG]
    return mean_lengths


def as_lengths(tokens: Array) -> IntArray:
    """Return numbers of tokens as whole numbers from 1 to MAX_LENGTH."""
    lengths: IntArray = np.clip(np.rint(tokens), 1, MAX_LENGTH).astype(np.int32)
    return lengths
