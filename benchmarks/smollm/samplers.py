"""The methods of the benchmark by name. The published ones are the library's, which `budget/rounds` simulates."""

from dataclasses import replace
from functools import partial

import numpy as np

from allocenv import load
from allocenv.core import Array, LongArray
from allocenv.core.batch import Batch
from allocenv.problems.budget.rounds import model
from allocenv.problems.budget.rounds.instances import N_HELD_OUT, Instance
from allocenv.problems.budget.rounds.methods import SAMPLERS, Retry, ShuffledGroups
from allocenv.problems.budget.rounds.problem import RolloutRounds
from allocenv.problems.budget.rounds.sampler import MakeSampler, PromptSampler, TrainingRun
from allocenv.problems.budget.rounds.solvers import RetryConstants
from allocenv.utils.code.imports import import_subclass, is_import_path
from allocenv.utils.errors import UserError


class RetryOneSource(Retry):
    """The rule `retry`, without being told the sources."""

    def __init__(self, run: TrainingRun) -> None:
        super().__init__(run._replace(sources=np.zeros_like(run.sources)))


class PolicySampler(PromptSampler):
    """The pretrained agent of `budget/rounds`, or its heuristic `tuned_retry`.

    The environment only keeps the books, since all outcomes are the real model's.
    """

    def __init__(self, run: TrainingRun, is_agent: bool) -> None:
        super().__init__(run)
        n_sources = int(run.sources.max()) + 1
        problem = RolloutRounds(
            prompts=run.n_prompts, sources=n_sources, updates=run.n_updates, rollouts=run.n_rollouts
        )
        if not is_agent:
            problem = replace(problem, reserve=0.0)

        prompt_zeros = np.zeros(run.n_prompts)
        source_zeros = np.zeros((n_sources, N_HELD_OUT))
        instance = Instance(run.sources, prompt_zeros, prompt_zeros, source_zeros[:, 0], source_zeros, run.seed)

        self._params = problem.model_params
        self._policy = load("budget_rounds").policy(problem) if is_agent else RetryConstants().as_rule()
        self._batch = Batch(problem, 1)
        self._batch.load([instance])
        self._groups = np.zeros(0, np.int64)  # the group of each rollout of the latest round

    def choose(self) -> LongArray:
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


METHODS: dict[str, MakeSampler] = {
    **SAMPLERS,
    "equal_3": partial(ShuffledGroups, size=3),
    "retry_one_source": RetryOneSource,
    "rounds": partial(PolicySampler, is_agent=True),
    "tuned_retry": partial(PolicySampler, is_agent=False),
}


def find_method(name: str) -> MakeSampler:
    """Return one of `METHODS`, or a user's sampler by its `module:Class`. Raises UserError for any other name."""
    if is_import_path(name):
        sampler_class: MakeSampler = import_subclass(name, PromptSampler)
        return sampler_class

    if name not in METHODS:
        raise UserError(f"Expected a method, one of {', '.join(METHODS)} or module:Class; got {name!r}.")
    return METHODS[name]
