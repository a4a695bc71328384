"""Pools of prompts from real data: the published samples and GRPO run, or the log of a user's trainer."""

import os
from collections.abc import Iterable, Sequence
from functools import cache, lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.problems.budget.instances.log_rates import Visits, draw_rates, mixed_shares, smoothed_counts
from allocenv.problems.budget.instances.pool import CORRECT, N_LENGTHS, N_STAGES, WRONG, Pool, as_lengths
from allocenv.problems.budget.reward import GRPO_GROUP
from allocenv.utils.display.log import warn_once
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.files.io import FileVersion, missing_file
from allocenv.utils.files.paths import data_file
from allocenv.utils.hashing import checksum
from allocenv.utils.notes import Note

if TYPE_CHECKING:  # a reader is imported only when a file is read
    from allocenv.problems.budget.readers.history import RolloutHistory
    from allocenv.problems.budget.readers.published import ModelSamples

SYNTHETIC = "synthetic"

#: Published data, by their names in `allocenv data get`.
PUBLISHED_FILES = {"boinf": "test_time/samples.csv.xz", "grpo": "reasoning/grpo_trajectories.csv.xz"}
MIN_QUESTIONS_OF_A_MODEL = 100  # four models of `boinf` answered only the 30 questions of AIME

# The Beta distribution of the real run's rates. As a prior, it keeps prompts that were never solved above 0.
PRIOR_ALPHA = 0.31
PRIOR_BETA = 0.45

KEY_DIGITS = 15  # hexadecimal digits that fit into a signed 64-bit integer


class SimulatedLog(NamedTuple):
    """The pool that is made from a user's log, and how it compares with that log."""

    pool: Pool
    passes: float  # the log's rollouts, as passes over its prompts with groups of 8
    logged_mixed: float  # the share of its groups that have both outcomes
    simulated_mixed: float  # the expected share, if the same groups were sampled from the pool
    notes: tuple[Note, ...]  # those of its reader
    ids: tuple[str, ...]  # of the pool's prompts


def load_pools(source: str | os.PathLike[str], columns: str | None = None) -> dict[str, Pool]:
    """Return the pools of a published data set or of a rollout log, by name. `boinf` has one for each model.

    Raises:
        MissingData: the published data set has not been downloaded.
        InputError: the log is missing or invalid.
    """
    name = os.fspath(source)
    if name in PUBLISHED_FILES:
        return _published_pools(name, data_file(PUBLISHED_FILES[name]))
    return {"log": load_log(name, columns).pool}


def load_log(name: str, columns: str | None = None) -> SimulatedLog:
    """Return the simulation of a rollout log. Raises InputError if the log is missing or invalid."""
    if not Path(name).exists():
        names = (SYNTHETIC, *PUBLISHED_FILES)
        raise missing_file(name, f", nor a built-in source among {', '.join(names)}{did_you_mean(name, names)}")
    return _simulate_log(FileVersion.of(Path(name)), columns)


@lru_cache(maxsize=4)  # a training builds its problem many times
def _simulate_log(version: FileVersion, columns: str | None) -> SimulatedLog:
    from allocenv.problems.budget.readers.history import read_log

    history = read_log(version.path, columns)
    for note in history.notes:  # an environment or a training has no table below which they could stand
        warn_once(str(note))

    source = _source_numbers(history.sources)
    prompts = _outcomes_by_prompt(history)
    pool = Pool(draw_rates(prompts, source, history.identities), _lengths(history), source, _keys_of_log(history))
    passes = float(history.rollouts.sum()) / (GRPO_GROUP * pool.n_prompts)
    return SimulatedLog(pool, passes, *mixed_shares(prompts, pool.rates), history.notes, tuple(history.ids))


def _pool_of_published_run(history: "RolloutHistory") -> Pool:
    """Return the pool of the set `grpo`. Its prompts have so many visits that the posterior mean will do."""
    correct, rollouts = np.stack([smoothed_counts(visits) for visits in _outcomes_by_prompt(history)], axis=1)
    rates = (correct + PRIOR_ALPHA) / (rollouts + PRIOR_ALPHA + PRIOR_BETA)
    return Pool(rates, _lengths(history), _source_numbers(history.sources), _keys(history.ids))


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

    return Pool(rates, as_lengths(lengths), _source_numbers(samples.datasets), _keys(samples.ids))


@cache
def _published_pools(name: str, path: Path) -> dict[str, Pool]:
    from allocenv.problems.budget.readers.published import read_grpo_run, read_samples

    if name == "grpo":
        return {name: _pool_of_published_run(read_grpo_run(path))}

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


def _visits_by_prompt(history: "RolloutHistory") -> Iterable[tuple[int, LongArray]]:
    sampled_visits = np.flatnonzero(history.rollouts > 0)
    return _group(history.prompt[sampled_visits], sampled_visits)


def _outcomes_by_prompt(history: "RolloutHistory") -> list[Visits]:
    visits = dict(_visits_by_prompt(history))
    rows_of_prompts = (visits.get(prompt, np.zeros(0, np.int64)) for prompt in range(len(history.ids)))
    return [Visits(history.correct[rows], history.rollouts[rows]) for rows in rows_of_prompts]


def _lengths(history: "RolloutHistory") -> IntArray:
    """Return the possible lengths of each prompt's rollouts. Without those of all visits, each costs one token."""
    lengths = np.ones((len(history.ids), 2, N_LENGTHS))
    if history.has_tokens:
        lengths *= history.tokens.sum() / history.rollouts.sum()
        for prompt, visits in _visits_by_prompt(history):
            lengths[prompt] = _quantiles(history.tokens[visits] / history.rollouts[visits])
    return as_lengths(lengths)


def _source_numbers(sources: Sequence[str]) -> IntArray:
    _, numbers = np.unique(sources, return_inverse=True)
    return numbers.astype(np.int32)


def _quantiles(values: Array) -> Array:
    """Return N_LENGTHS of the values, evenly spaced by rank."""
    ranks = (np.arange(N_LENGTHS) + 0.5) * len(values) / N_LENGTHS
    quantiles: Array = np.sort(values)[ranks.astype(int)]
    return quantiles


def _keys_of_log(history: "RolloutHistory") -> LongArray:
    """Return the prompts' keys. The last bit chooses the half, and stays the same if the data set gets a name."""
    names = zip(history.identities, history.sources, strict=True)
    keys = _keys(f"{identity}\n{source}" if source else identity for identity, source in names)
    return (keys & ~1) | (_keys(history.identities) & 1)


def _keys(ids: Iterable[str]) -> LongArray:
    return np.array([int(checksum(prompt_id)[:KEY_DIGITS], 16) for prompt_id in ids], np.int64)
