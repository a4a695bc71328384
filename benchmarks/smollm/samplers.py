"""The methods that the benchmark compares. Each chooses the prompts of a batch, with the interface of `Allocator`."""

from collections.abc import Callable
from typing import Protocol

import numpy as np

from allocenv import Allocator
from allocenv.core import Array, LongArray
from allocenv.problems.budget.solvers.mopps import TUNED_MOPPS, Mopps
from allocenv.tools.budget.allocator.selection import ShuffledRows

ALLOCATOR_OPTIONS = {
    "equal_8": {"rule": "shuffle", "group_size": 8},
    "equal_3": {"rule": "shuffle", "group_size": 3},
    "retry": {"rule": "retry"},
    "retry_one_source": {"rule": "retry", "sources": None},
    "allocator": {},
    "agent": {"agent": "budget_two_stage"},
    "knapsack_rl": {"rule": "knapsack_rl", "group_size": 8},
}
MOPPS_CANDIDATES = 8  # for each group, as published


class Sampler(Protocol):
    """The part of `Allocator` that a run uses."""

    group_size: int

    def choose(self, n_groups: int) -> LongArray: ...

    def retry(self, rows: LongArray, rewards: Array) -> LongArray: ...

    def observe(self, rows: LongArray, rewards: Array) -> None: ...


class OneRound:
    """The base of the samplers that have no second round."""

    def retry(self, rows: LongArray, rewards: Array) -> LongArray:
        return rows[:0]


class MoppsSampler(OneRound):
    """MoPPS, with the constants that were tuned in the environment, as those of `Allocator` were."""

    group_size = TUNED_MOPPS.group_size

    def __init__(self, n_rows: int, rng: np.random.Generator) -> None:
        self._n_rows = n_rows
        self._rng = rng
        self._selector = Mopps(TUNED_MOPPS, n_rows, rng)

    def choose(self, n_groups: int) -> LongArray:
        candidates = self._rng.permutation(self._n_rows)[: MOPPS_CANDIDATES * n_groups]
        return np.repeat(candidates[self._selector.rank(candidates)[:n_groups]], self.group_size)

    def observe(self, rows: LongArray, rewards: Array) -> None:
        self._selector.observe(rows[:: self.group_size], rewards.reshape(-1, self.group_size).mean(axis=1))


class OracleSampler(OneRound):
    """Has the same candidates as `Allocator`, and takes those whose true success rates are now nearest to a half."""

    group_size = 3

    def __init__(self, n_rows: int, seed: int, success_rates: Callable[[LongArray], Array]) -> None:
        self._loader = ShuffledRows(n_rows, seed)
        self._success_rates = success_rates

    def choose(self, n_groups: int) -> LongArray:
        candidates = self._loader.take(n_groups * self.group_size)
        distances = np.abs(self._success_rates(candidates) - 0.5)
        return np.repeat(candidates[distances.argsort(kind="stable")[:n_groups]], self.group_size)

    def observe(self, rows: LongArray, rewards: Array) -> None:
        pass


def make_sampler(method: str, sources: LongArray, seed: int, success_rates: Callable[[LongArray], Array]) -> Sampler:
    """Return a method's sampler for rows with these sources. Only the oracle looks at their true success rates."""
    if method == "mopps":
        return MoppsSampler(len(sources), np.random.default_rng(seed))
    if method == "oracle":
        return OracleSampler(len(sources), seed, success_rates)
    return Allocator(len(sources), seed=seed, **({"sources": sources} | ALLOCATOR_OPTIONS[method]))
