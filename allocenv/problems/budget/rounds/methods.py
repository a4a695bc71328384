"""The published methods and an oracle, as samplers. `budget/rounds` and `benchmarks/smollm` both run this code.

The methods' arithmetic is in `budget/solvers`, where `Allocator` finds it too.
"""

from collections.abc import Callable
from functools import partial

import numpy as np

from allocenv.core import Array, FloatArray, LongArray
from allocenv.problems.budget.recent_rewards import no_recent_rewards, remember_groups
from allocenv.problems.budget.reward import DAPO_GROUP, GRPO_GROUP
from allocenv.problems.budget.rounds.sampler import MakeSampler, PromptSampler, TrainingRun
from allocenv.problems.budget.solvers.apportion import spread_evenly
from allocenv.problems.budget.solvers.greso import TUNED_GRESO, Greso
from allocenv.problems.budget.solvers.gvm import gvm
from allocenv.problems.budget.solvers.knapsack_rl import knapsack_rl
from allocenv.problems.budget.solvers.mopps import TUNED_MOPPS, Mopps
from allocenv.problems.budget.solvers.retry import RetryRule
from allocenv.problems.budget.solvers.selector import MakeSelector
from allocenv.problems.budget.solvers.shuffling import ShuffledRows

MOPPS_CANDIDATES = 8  # for each group, as published
ORACLE_GROUP = 3


class ShuffledGroups(PromptSampler):
    """Gives equal groups to all prompts in shuffled epochs, as GRPO does."""

    def __init__(self, run: TrainingRun, size: int) -> None:
        super().__init__(run)
        self._size = size
        self._loader = ShuffledRows(run.n_prompts, run.seed)

    def choose(self) -> LongArray:
        prompts = self._loader.take(self.run.n_rollouts // self._size)
        return _rollouts(self.run, prompts, self._size)


class DividedBatches(PromptSampler):
    """Takes the batches of GRPO, and lets a rule divide their rollouts by each prompt's recent rewards."""

    def __init__(self, run: TrainingRun, divide: Callable[[FloatArray, int], LongArray]) -> None:
        super().__init__(run)
        self._divide = divide
        self._loader = ShuffledRows(run.n_prompts, run.seed)
        self._recent_rewards = no_recent_rewards(run.n_prompts)

    def choose(self) -> LongArray:
        prompts = self._loader.take(self.run.n_rollouts // GRPO_GROUP)
        return _rollouts(self.run, prompts, self._divide(self._recent_rewards[prompts], GRPO_GROUP))

    def observe(self, rows: LongArray, rewards: Array) -> None:
        remember_groups(self._recent_rewards, *_groups(rows, rewards))


class SelectedPrompts(PromptSampler):
    """Gives equal groups to the prompts that a selector ranks first, among random candidates or the whole pool."""

    def __init__(self, run: TrainingRun, make_selector: MakeSelector, candidates_per_group: int | None = None) -> None:
        super().__init__(run)
        self._selector = make_selector(run.n_prompts, self.rng)
        self._n_groups = run.n_rollouts // self._selector.group_size
        self._n_candidates = candidates_per_group * self._n_groups if candidates_per_group else run.n_prompts

    def choose(self) -> LongArray:
        candidates = self.rng.permutation(self.run.n_prompts)[: self._n_candidates]
        prompts = candidates[self._selector.rank(candidates)[: self._n_groups]]
        return _rollouts(self.run, prompts, self._selector.group_size)

    def observe(self, rows: LongArray, rewards: Array) -> None:
        prompts, n_correct, sizes = _groups(rows, rewards)
        self._selector.observe(prompts, n_correct / sizes)


class Retry(PromptSampler):
    """Gives each prompt two rollouts, and the rest to those that failed both. This is the default of `Allocator`."""

    def __init__(self, run: TrainingRun) -> None:
        super().__init__(run)
        self._rule = RetryRule(run.sources.astype(np.int32), np.arange(run.n_prompts), run.seed)

    def choose(self) -> LongArray:
        return self._rule.first_round(self.run.n_rollouts)

    def retry(self, rows: LongArray, rewards: Array) -> LongArray:
        _, n_correct, sizes = _groups(rows, rewards)
        return self._rule.second_round(n_correct / sizes)


class Oracle(PromptSampler):
    """Looks at one shuffled prompt for each rollout, and takes those whose true success rates are nearest to a half."""

    def __init__(self, run: TrainingRun) -> None:
        super().__init__(run)
        self._loader = ShuffledRows(run.n_prompts, run.seed)

    def choose(self) -> LongArray:
        candidates = self._loader.take(min(self.run.n_rollouts, self.run.n_prompts))
        order = np.abs(self.run.oracle_rates(candidates) - 0.5).argsort(kind="stable")
        return _rollouts(self.run, candidates[order[: self.run.n_rollouts // ORACLE_GROUP]], ORACLE_GROUP)


SAMPLERS: dict[str, MakeSampler] = {
    "retry": Retry,
    "equal_8": partial(ShuffledGroups, size=GRPO_GROUP),
    "dapo": partial(ShuffledGroups, size=DAPO_GROUP),
    "knapsack_rl": partial(DividedBatches, divide=knapsack_rl),
    "gvm": partial(DividedBatches, divide=gvm),
    "mopps": partial(SelectedPrompts, make_selector=partial(Mopps, TUNED_MOPPS), candidates_per_group=MOPPS_CANDIDATES),
    "greso": partial(SelectedPrompts, make_selector=partial(Greso, TUNED_GRESO)),
    "oracle_rates": Oracle,
}


def _rollouts(run: TrainingRun, prompts: LongArray, sizes: LongArray | int) -> LongArray:
    """Return the row of each rollout of groups of these sizes. They share any rollouts that the update has left."""
    n_left = run.n_rollouts - int(np.broadcast_to(sizes, len(prompts)).sum())
    return np.repeat(prompts, sizes + spread_evenly(n_left, np.ones(len(prompts), np.bool_)))


def _groups(rows: LongArray, rewards: Array) -> tuple[LongArray, Array, LongArray]:
    """Return the distinct rows in increasing order, with the right answers and the rollouts of each, all [G]."""
    prompts, group_of, sizes = np.unique(rows, return_inverse=True, return_counts=True)
    return prompts, np.bincount(group_of, weights=rewards), sizes
