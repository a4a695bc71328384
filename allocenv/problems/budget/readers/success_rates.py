"""Per-visit success rates from a recorded run, smoothed over time. Replays treat them as ground truth."""

from pathlib import Path

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.problems.budget.readers.formats import PARQUET_MAGIC
from allocenv.problems.budget.readers.history import read_history
from allocenv.problems.budget.readers.real_run import GROUP_SIZE, NO_VISIT, RecordedRun, read_real_run, tuning_half
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.io import decode_text, read_content

PARTS = ("held-out", "tuning", "all")

# A visit is used only if at least this fraction of the prompts reach it. In the real run, 46 visits qualify.
MIN_VISIT_COVERAGE = 0.998

# The drift between visits is tiny compared with the sampling noise of 8 rollouts: binomial noise explains 0.0258 of the
# mean squared difference of 0.0259. Averaging over 10 to 20 visits is therefore appropriate; this kernel averages 17.
KERNEL_STD_VISITS = 5.0

# The Beta distribution of the real run's rates, whose parameters range over 0.30 to 0.35 and 0.34 to 0.71 during the
# run. As a prior, it keeps the rates of prompts that were never solved above 0.
PRIOR_ALPHA = 0.31
PRIOR_BETA = 0.45


def read_success_rates(path: Path | None, part: str) -> Array:
    """Return the smoothed success rates of P prompts over the first V visits (reached by nearly all), [P, V].

    Args:
        path: a rollout history or a file in the published run's format. Defaults to the published run.
        part: which prompts to use, one of PARTS.

    Raises:
        ValueError: the part is unknown or has no prompts.
        InputError: the file is invalid or has graded rewards.
        FileNotFoundError: the published run has not been downloaded.
    """
    if part not in PARTS:
        raise UserError(f"--part: expected one of {', '.join(PARTS)}, got {part!r}.")

    if path is None or _has_published_format(path):
        run = read_real_run(path)
    else:
        run = _read_history_as_run(path)

    tuning = tuning_half(run)
    in_part = {"held-out": ~tuning, "tuning": tuning, "all": np.ones_like(tuning)}[part]
    if not in_part.any():
        raise UserError(f"--part: expected prompts in part {part}, found none.")

    is_covered = (run.correct != NO_VISIT).mean(axis=0) >= MIN_VISIT_COVERAGE
    n_visits = len(is_covered) if is_covered.all() else int(np.argmin(is_covered))
    return smooth_rates(run.correct, run.rollouts)[in_part][:, :n_visits]


def smooth_rates(correct: IntArray, rollouts: LongArray | int = GROUP_SIZE) -> Array:
    """Return success rates, [P, V], from the outcomes of a `RecordedRun`. Each prompt is smoothed on its own."""
    visits = np.arange(correct.shape[1])
    kernel = np.exp(-0.5 * ((visits[:, None] - visits) / KERNEL_STD_VISITS) ** 2)

    was_visited = correct != NO_VISIT
    smoothed_correct = np.where(was_visited, correct, 0) @ kernel
    smoothed_rollouts = np.where(was_visited, rollouts, 0) @ kernel

    rates: Array = (smoothed_correct + PRIOR_ALPHA) / (smoothed_rollouts + PRIOR_ALPHA + PRIOR_BETA)
    return rates


def _has_published_format(path: Path) -> bool:
    if path.is_dir():
        return False

    data = read_content(path)
    if data.startswith(PARQUET_MAGIC):
        return False

    first_line, _, _ = decode_text(str(path), data).partition("\n")
    return "problem_id" in first_line


def _read_history_as_run(path: Path) -> RecordedRun:
    """Return the visits of a rollout history as a table, with the prompts numbered from 0."""
    history = read_history(path)
    if (history.correct % 1).any():
        expected = "rollouts that are right or wrong, because the replay samples new outcomes from success rates"
        raise InputError(str(path), "rewards", "graded rewards", expected)

    groups = np.flatnonzero(history.rollouts > 0)
    n_prompts = len(history.ids)
    max_visits = np.bincount(history.prompt[groups], minlength=n_prompts).max()

    correct = np.full((n_prompts, max_visits), NO_VISIT, np.int32)
    rollouts = np.zeros((n_prompts, max_visits), np.int64)
    n_visits = np.zeros(n_prompts, np.int64)
    for group in groups:
        prompt = history.prompt[group]
        correct[prompt, n_visits[prompt]] = history.correct[group]
        rollouts[prompt, n_visits[prompt]] = history.rollouts[group]
        n_visits[prompt] += 1

    return RecordedRun(np.arange(n_prompts), correct, rollouts)
