"""The values of a new trial. All trials have the same seed, so one with earlier values would repeat that run."""

import math
from collections.abc import Hashable, Mapping, Sequence
from itertools import count
from typing import Any

import numpy as np
import optuna
from optuna.distributions import BaseDistribution, CategoricalDistribution, FloatDistribution, IntDistribution
from optuna.trial import FrozenTrial, TrialState

from allocenv.agents.config import SearchRange

N_GUIDED_DRAWS = 20  # if the sampler only repeats earlier trials in so many draws, the values are drawn at random


def new_values(ranges: Mapping[str, SearchRange], trials: Sequence[FrozenTrial], seed: int) -> dict[str, Any] | None:
    """Return values by dotted key that none of the trials has had, or None if the ranges hold no others.

    They depend only on the arguments, so a resumed search continues as an uninterrupted one does.
    """
    sampler_seed = int(np.random.SeedSequence([seed, len(trials)]).generate_state(1)[0])
    drafts = optuna.create_study(sampler=optuna.samplers.TPESampler(seed=sampler_seed))
    drafts.add_trials(map(_as_evidence, trials))
    tried = {_setting(trial) for trial in trials if trial.params.keys() == ranges.keys()}

    for n_draws in count():
        if n_draws == N_GUIDED_DRAWS:
            drafts.sampler = optuna.samplers.RandomSampler(seed=sampler_seed)

        draft = drafts.ask()
        values = {key: search_range.suggest(draft, key) for key, search_range in ranges.items()}
        if _setting(draft) not in tried:
            return values
        if len(tried) >= math.prod(map(_n_values, draft.distributions.values())):
            break
    return None


def _as_evidence(trial: FrozenTrial) -> FrozenTrial:
    """Return a failed trial as a pruned one. The sampler ignores failures, and so would keep returning to them."""
    if trial.state != TrialState.FAIL:
        return trial
    return optuna.trial.create_trial(state=TrialState.PRUNED, params=trial.params, distributions=trial.distributions)


def _setting(trial: FrozenTrial | optuna.Trial) -> Hashable:
    """Return a key for the trial's values. It counts steps, since the sampler's 0.6 + 5 * 0.05 may not be 0.85."""
    positions = {}
    for key, value in trial.params.items():
        distribution = trial.distributions[key]
        is_stepped = isinstance(distribution, FloatDistribution) and distribution.step
        positions[key] = _n_steps(distribution, value) if is_stepped else value
    return frozenset(positions.items())


def _n_values(distribution: BaseDistribution) -> float:
    if isinstance(distribution, CategoricalDistribution):
        return len(set(distribution.choices))

    assert isinstance(distribution, FloatDistribution | IntDistribution)
    return _n_steps(distribution, distribution.high) + 1 if distribution.step else math.inf


def _n_steps(distribution: Any, value: float) -> int:
    n_steps: int = round((value - distribution.low) / distribution.step)
    return n_steps
