"""The methods that the benchmark compares. Each chooses the prompts of a batch, with the interface of `Allocator`."""

from collections.abc import Callable
from dataclasses import replace
from typing import Protocol

import numpy as np

from allocenv import Allocator, load
from allocenv.core import Array, LongArray
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import Policy
from allocenv.problems.budget.rounds import model
from allocenv.problems.budget.rounds.instances import N_HELD_OUT, Instance
from allocenv.problems.budget.rounds.problem import RolloutRounds
from allocenv.problems.budget.rounds.solvers import RetryConstants
from allocenv.problems.budget.solvers.mopps import TUNED_MOPPS, Mopps
from allocenv.tools.budget.allocator.selection import ShuffledRows

ALLOCATOR_OPTIONS = {
    "equal_8": {"rule": "shuffle", "group_size": 8},
    "equal_3": {"rule": "shuffle", "group_size": 3},
    "retry": {"rule": "retry"},
    "retry_one_source": {"rule": "retry", "sources": None},
    "allocator": {"rule": "value_per_token"},
    "agent": {"agent": "budget_two_stage"},
    "knapsack_rl": {"rule": "knapsack_rl", "group_size": 8},
}
ROUNDS_METHODS = ("rounds", "tuned_retry")  # the pretrained agent of `budget/rounds`, and its heuristic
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


class RoundsSampler:
    """A policy of `budget/rounds`. The environment only keeps the books, since all outcomes are the real model's."""

    group_size = 1  # the policy has the whole step's rollouts, and forms its own groups

    def __init__(self, problem: RolloutRounds, policy: Policy, sources: LongArray, seed: int) -> None:
        prompt_zeros = np.zeros(problem.prompts)
        source_zeros = np.zeros((problem.sources, N_HELD_OUT))
        instance = Instance(sources, prompt_zeros, prompt_zeros, source_zeros[:, 0], source_zeros, seed)

        self._params = problem.model_params
        self._policy = policy
        self._batch = Batch(problem, 1)
        self._batch.load([instance])
        self._groups = np.zeros(0, np.int64)  # the group of each rollout of the latest round

    def choose(self, n_groups: int) -> LongArray:
        return self._plan_round()

    def retry(self, rows: LongArray, rewards: Array) -> LongArray:
        self._end_round(rewards)
        return self._plan_round()

    def observe(self, rows: LongArray, rewards: Array) -> None:
        self._end_round(rewards[len(rewards) - len(self._groups) :])

    def _plan_round(self) -> LongArray:
        state = self._batch.state
        is_planned = False
        while not is_planned:
            ((_, option),) = self._policy(self._batch).tolist()
            is_planned = model.plan(state, 0, option)

        groups = np.arange(model.n_groups(state, 0))
        prompts = state.prompts[0, groups]
        self._groups = np.repeat(groups, state.alloc.variant_of[0, prompts] - state.n_generated[0, groups])
        return prompts[self._groups]

    def _end_round(self, rewards: Array) -> None:
        n_correct = np.bincount(self._groups, weights=rewards).astype(np.int64)
        model.record_round(self._params, self._batch.state, 0, n_correct)


def make_sampler(
    method: str,
    sources: LongArray,
    seed: int,
    n_steps: int,
    n_rollouts: int,
    success_rates: Callable[[LongArray], Array],
) -> Sampler:
    """Return a method's sampler for rows with these sources. Only the oracle looks at their true success rates."""
    if method in ROUNDS_METHODS:
        problem = RolloutRounds(
            prompts=len(sources), sources=int(sources.max()) + 1, updates=n_steps, rollouts=n_rollouts
        )
        if method == "tuned_retry":
            return RoundsSampler(replace(problem, reserve=0.0), RetryConstants().as_rule(), sources, seed)
        return RoundsSampler(problem, load("budget_rounds").policy(problem), sources, seed)

    if method == "mopps":
        return MoppsSampler(len(sources), np.random.default_rng(seed))
    if method == "oracle":
        return OracleSampler(len(sources), seed, success_rates)
    return Allocator(len(sources), seed=seed, **({"sources": sources} | ALLOCATOR_OPTIONS[method]))
