"""Twelve samplers whose gains we forecast with `budget/rounds` before they first ran on SmolLM2.

Their real runs are in runs.jsonl, so editing one invalidates its runs. To repeat one:

python -m benchmarks.smollm.run out/smollm --methods benchmarks.smollm.trials:RestSolved --seeds 42936
"""

from typing import NamedTuple

import numpy as np

from allocenv import PromptSampler
from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.rounds.sampler import TrainingRun

GROUP_SIZE = 3


# Samplers that go by each prompt's latest group


class _ByLatestGroup(PromptSampler):
    """Keeps each prompt's latest share of right answers, and the update in which it was last tried."""

    def __init__(self, run: TrainingRun) -> None:
        super().__init__(run)
        self.latest = np.full(run.n_prompts, np.nan)
        self.tried_at = np.full(run.n_prompts, -1000)
        self.update = 0
        self.n_groups = run.n_rollouts // GROUP_SIZE

    def lowest(self, keys: Array) -> LongArray:
        """Return groups for the prompts with the lowest keys. Ties are broken at random."""
        return np.repeat(np.argsort(keys + 1e-6 * self.rng.random(len(keys)))[: self.n_groups], GROUP_SIZE)

    def observe(self, rows: LongArray, rewards: Array) -> None:
        sizes = np.bincount(rows, minlength=self.run.n_prompts)
        self.latest[sizes > 0] = np.bincount(rows, rewards, len(sizes))[sizes > 0] / sizes[sizes > 0]
        self.tried_at[rows] = self.update
        self.update += 1


class RestSolved(_ByLatestGroup):
    """Skips a solved prompt, but only for 20 updates."""

    def choose(self) -> LongArray:
        rests = (self.latest == 1) & (self.update - self.tried_at <= 20)
        return self.lowest(1.0 * rests)


class UncertainWithReplay(_ByLatestGroup):
    """Takes the rates nearest to a half, and a quarter at random."""

    def choose(self) -> LongArray:
        keys = np.nan_to_num(np.abs(self.latest - 0.5), nan=-1.0)
        if self.update * self.n_groups >= self.run.n_prompts:
            keys[self.rng.permutation(len(keys))[: self.n_groups // 4]] = -2.0
        return self.lowest(keys)


class SkipFailed(_ByLatestGroup):
    """Skips the prompts whose last group had no right answer."""

    def choose(self) -> LongArray:
        return self.lowest(1.0 * (self.latest == 0))


class PilotCommit(_ByLatestGroup):
    """Retries the mixed groups of a pilot round, and evicts solved prompts.

    The idea is from Pilot-Commit (arXiv 2605.26606). This is only a rule of that kind, and says nothing of the paper.
    """

    def __init__(self, run: TrainingRun) -> None:
        super().__init__(run)
        self.is_evicted = np.zeros(run.n_prompts, bool)

    def choose(self) -> LongArray:
        order = np.argsort(1e4 * self.is_evicted + self.tried_at + self.rng.random(self.run.n_prompts))
        return np.repeat(order[: self.run.n_rollouts // 6], 4)

    def retry(self, rows: LongArray, rewards: Array) -> LongArray:
        prompts, n_right = rows[::4], rewards.reshape(-1, 4).sum(axis=1)
        self.is_evicted[prompts] = n_right == 4
        is_mixed = (n_right > 0) & (n_right < 4)
        return np.resize(prompts[is_mixed] if is_mixed.any() else prompts, self.run.n_rollouts - len(rows))


class FixedQuarter(_ByLatestGroup):
    """Trains on a random quarter of the pool."""

    def __init__(self, run: TrainingRun) -> None:
        super().__init__(run)
        self.is_left_out = self.rng.permutation(run.n_prompts) >= run.n_prompts // 4

    def choose(self) -> LongArray:
        return self.lowest(1.0 * self.is_left_out)


class FavourFailed(_ByLatestGroup):
    """Draws prompts in proportion to their share of wrong answers."""

    def choose(self) -> LongArray:
        weights = 1.05 - np.nan_to_num(self.latest)  # new prompts count as wrong, and solved ones keep a small chance
        return self.lowest(self.rng.exponential(size=len(weights)) / weights)


class SourceCurriculum(_ByLatestGroup):
    """Trains on one source at a time, from the easiest to the hardest."""

    N_FIRST_UPDATES = 10  # on all sources, to find their order

    def choose(self) -> LongArray:
        sources = self.run.sources
        if self.update < self.N_FIRST_UPDATES:
            return self.lowest(1.0 * self.tried_at)
        if self.update == self.N_FIRST_UPDATES:
            self.order = np.argsort([-np.nanmean(self.latest[sources == each]) for each in range(sources.max() + 1)])

        stage = (self.update - self.N_FIRST_UPDATES) * len(self.order) // (self.run.n_updates - self.N_FIRST_UPDATES)
        return self.lowest(1.0 * (sources != self.order[stage]))


# Samplers that go by all earlier answers


class _ByAllAnswers(PromptSampler):
    """Counts each prompt's rollouts and right answers."""

    def __init__(self, run: TrainingRun) -> None:
        super().__init__(run)
        self.n_right = np.zeros(run.n_prompts)
        self.n_tries = np.zeros(run.n_prompts)
        self.update = 0

    def lowest(self, keys: Array) -> LongArray:
        """Return groups for the prompts with the lowest keys. Near ties are broken at random."""
        order = np.argsort(keys + 1e-3 * self.rng.random(len(keys)))
        return np.repeat(order[: self.run.n_rollouts // GROUP_SIZE], GROUP_SIZE)

    def observe(self, rows: LongArray, rewards: Array) -> None:
        np.add.at(self.n_right, rows, rewards)
        np.add.at(self.n_tries, rows, 1)
        self.update += 1


class FilterOnce(_ByAllAnswers):
    """Keeps only the prompts that were mixed in the first pass."""

    is_kept: BoolArray | None = None

    def choose(self) -> LongArray:
        if self.is_kept is None and self.n_tries.min() > 0:
            self.is_kept = (self.n_right > 0) & (self.n_right < self.n_tries)
        return self.lowest(self.n_tries + (0 if self.is_kept is None else 1e6 * ~self.is_kept))


class WorstSources(_ByAllAnswers):
    """Trains on the harder half of the sources."""

    def choose(self) -> LongArray:
        sources = self.run.sources
        rates = (np.bincount(sources, self.n_right) + 1) / (np.bincount(sources, self.n_tries) + 2)
        is_easy = rates > np.median(rates) if self.update >= 5 else np.zeros(len(rates), bool)
        return self.lowest(self.rng.random(len(sources)) + 10 * is_easy[sources])


# Samplers with a second round


class _PairsFirst(PromptSampler):
    """Spends half of an update on pairs, in shuffled passes over all prompts."""

    def __init__(self, run: TrainingRun) -> None:
        super().__init__(run)
        self.queue: list[int] = []

    def choose(self) -> LongArray:
        n_pairs = self.run.n_rollouts // 4
        if len(self.queue) < n_pairs:
            self.queue += [row for row in self.rng.permutation(self.run.n_prompts) if row not in self.queue]
        taken, self.queue = self.queue[:n_pairs], self.queue[n_pairs:]
        return np.repeat(taken, 2)

    def spread(self, rows: LongArray, chosen: LongArray) -> LongArray:
        """Divide the rollouts that the first round's `rows` have left among the chosen prompts, if there are any."""
        return np.resize(chosen, self.run.n_rollouts - len(rows)) if len(chosen) else chosen


class DigIntoFailures(_PairsFirst):
    """Gives half of an update to the prompts that failed twice."""

    def retry(self, rows: LongArray, rewards: Array) -> LongArray:
        return self.spread(rows, np.setdiff1d(rows, rows[rewards == 1]))


class DigIntoMixed(_PairsFirst):
    """Gives half of an update to the prompts with both outcomes."""

    def retry(self, rows: LongArray, rewards: Array) -> LongArray:
        return self.spread(rows, np.intersect1d(rows[rewards == 0], rows[rewards == 1]))


class DigIntoSolved(_PairsFirst):
    """Gives half of an update to the prompts that were solved twice."""

    def retry(self, rows: LongArray, rewards: Array) -> LongArray:
        return self.spread(rows, np.setdiff1d(rows, rows[rewards == 0]))


class Forecast(NamedTuple):
    """The simulated points over `equal_3`, as they were written down before the real runs."""

    without_forgetting: float  # in RolloutRounds-v0
    points: float  # in RolloutRounds-v1


N_FORECAST_INSTANCES = 64
FORECASTS: dict[type[PromptSampler], Forecast] = {
    DigIntoFailures: Forecast(0.3, 0.3),
    RestSolved: Forecast(0.1, -0.2),
    UncertainWithReplay: Forecast(-0.5, -1.3),
    FavourFailed: Forecast(0.0, -1.8),
    DigIntoSolved: Forecast(-1.5, -2.5),
    DigIntoMixed: Forecast(-2.6, -4.9),
    SkipFailed: Forecast(-3.3, -5.3),
    FilterOnce: Forecast(-4.4, -7.4),
    WorstSources: Forecast(-4.2, -9.3),
    PilotCommit: Forecast(-1.2, -9.7),
    FixedQuarter: Forecast(-6.8, -13.6),
    SourceCurriculum: Forecast(-5.2, -18.8),
}
