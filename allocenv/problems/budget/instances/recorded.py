"""Pools of prompts from real data: the published samples and GRPO run, or the log of a user's trainer."""

import os
from collections.abc import Iterable
from functools import cache, lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.instances.pool import CORRECT, N_LENGTHS, N_STAGES, WRONG, Pool, as_lengths
from allocenv.utils.display.log import warn_once
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import InputError
from allocenv.utils.files.io import FileVersion
from allocenv.utils.files.paths import data_file
from allocenv.utils.hashing import checksum

if TYPE_CHECKING:  # a reader is imported only when a file is read
    from allocenv.problems.budget.readers.history import RolloutHistory
    from allocenv.problems.budget.readers.published import ModelSamples

SYNTHETIC = "synthetic"

#: Published data, by their names in `allocenv data get`.
PUBLISHED_FILES = {"boinf": "test_time/samples.csv.xz", "grpo": "reasoning/grpo_trajectories.csv.xz"}
MIN_QUESTIONS_OF_A_MODEL = 100  # four models of `boinf` answered only the 30 questions of AIME

# In the real run, binomial noise explains 0.0258 of the mean squared difference of 0.0259 between consecutive visits.
# Rates drift so slowly that it is right to average over 10 to 20 visits; this kernel averages 17.
KERNEL_STD_VISITS = 5.0

# The Beta distribution of the real run's rates. As a prior, it keeps prompts that were never solved above 0.
PRIOR_ALPHA = 0.31
PRIOR_BETA = 0.45

KEY_DIGITS = 15  # hexadecimal digits that fit into a signed 64-bit integer


def load_pools(source: str | os.PathLike[str], columns: str | None = None) -> dict[str, Pool]:
    """Return the pools of a published data set or of a rollout log, by name. `boinf` has one for each model.

    Raises:
        MissingData: the published data set has not been downloaded.
        InputError: the log is missing or invalid.
    """
    name = os.fspath(source)
    if name in PUBLISHED_FILES:
        return _published_pools(name, data_file(PUBLISHED_FILES[name]))

    if not Path(name).exists():
        names = (SYNTHETIC, *PUBLISHED_FILES)
        raise InputError(name, "source", name, f"{', '.join(names)} or a rollout log{did_you_mean(name, names)}")
    return {"log": _pool_of_log(FileVersion.of(Path(name)), columns)}


@lru_cache(maxsize=4)  # a training builds its problem many times
def _pool_of_log(version: FileVersion, columns: str | None) -> Pool:
    from allocenv.problems.budget.readers.history import read_history

    history = read_history(version.path, columns)
    for note in history.notes:
        warn_once(note)
    return pool_from_history(history)


def pool_from_history(history: "RolloutHistory") -> Pool:
    """Return the pool whose rates are a log's, smoothed over each prompt's visits. The stages span the whole log.

    Without the lengths of all visits, every rollout costs one token.
    """
    n_prompts = len(history.ids)
    rates = np.full((n_prompts, N_STAGES), PRIOR_ALPHA / (PRIOR_ALPHA + PRIOR_BETA))
    lengths = np.ones((n_prompts, 2, N_LENGTHS))
    if history.has_tokens:
        lengths *= history.tokens.sum() / history.rollouts.sum()

    sampled_visits = np.flatnonzero(history.rollouts > 0)
    for prompt, visits in _group(history.prompt[sampled_visits], sampled_visits):
        rates[prompt] = _smooth_rates(history.correct[visits], history.rollouts[visits])
        if history.has_tokens:
            lengths[prompt] = _quantiles(history.tokens[visits] / history.rollouts[visits])

    _, source = np.unique(history.sources, return_inverse=True)
    return Pool(rates, as_lengths(lengths), source.astype(np.int32), _keys(history.ids))


def pool_from_samples(samples: "ModelSamples") -> Pool:
    """Return the pool of a fixed model, with its data sets as sources. Its rates are the shares of correct samples."""
    n_prompts = len(samples.ids)
    rates = np.zeros((n_prompts, N_STAGES))
    lengths = np.ones((n_prompts, 2, N_LENGTHS))

    for prompt, rows in _group(samples.question, np.arange(len(samples.question))):
        rates[prompt] = samples.correct[rows].mean()
        for outcome in (WRONG, CORRECT):
            tokens = samples.tokens[rows][samples.correct[rows] == outcome]
            if len(tokens) > 0:
                lengths[prompt, outcome] = _quantiles(tokens)

    _, source = np.unique(samples.datasets, return_inverse=True)
    return Pool(rates, as_lengths(lengths), source.astype(np.int32), _keys(samples.ids))


@cache
def _published_pools(name: str, path: Path) -> dict[str, Pool]:
    from allocenv.problems.budget.readers.published import read_grpo_run, read_samples

    if name == "grpo":
        return {name: pool_from_history(read_grpo_run(path))}

    return {
        model: pool_from_samples(samples)
        for model, samples in read_samples(path).items()
        if len(samples.ids) >= MIN_QUESTIONS_OF_A_MODEL
    }


def _group(prompts: LongArray, rows: LongArray) -> Iterable[tuple[int, LongArray]]:
    """Return each distinct prompt with its rows, which keep their order."""
    order = np.argsort(prompts, kind="stable")
    distinct_prompts, starts = np.unique(prompts[order], return_index=True)
    return zip(distinct_prompts.tolist(), np.split(rows[order], starts)[1:], strict=True)


def _smooth_rates(correct: Array, rollouts: LongArray) -> Array:
    """Return a prompt's success rate in each stage, [K], given its visits in chronological order."""
    visits = np.arange(len(correct))
    stage_positions = np.linspace(0, len(correct) - 1, N_STAGES)
    weights = np.exp(-0.5 * ((stage_positions[:, None] - visits) / KERNEL_STD_VISITS) ** 2)

    rates: Array = (weights @ correct + PRIOR_ALPHA) / (weights @ rollouts + PRIOR_ALPHA + PRIOR_BETA)
    return rates


def _quantiles(values: Array) -> Array:
    """Return N_LENGTHS of the values, evenly spaced by rank."""
    ranks = (np.arange(N_LENGTHS) + 0.5) * len(values) / N_LENGTHS
    quantiles: Array = np.sort(values)[ranks.astype(int)]
    return quantiles


def _keys(ids: Iterable[str]) -> LongArray:
    return np.array([int(checksum(prompt_id)[:KEY_DIGITS], 16) for prompt_id in ids], np.int64)
