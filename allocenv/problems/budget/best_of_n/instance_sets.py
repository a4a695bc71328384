"""Tasks with samples of a fixed model, real and synthetic, and the named sets for evaluation."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.core import LongArray
from allocenv.core.instance_sets import bare_name
from allocenv.utils.io import read_text

SAMPLES = 100  # per task
COUNT = 16  # instances of a set
HUMANEVAL = Path(__file__).with_name("humaneval.json")
JUDGE_SEED, VALIDATION_SEED = 600_000, 600_001  # of the generator; training uses 0
VERSION = 1  # raised whenever the content of a set changes
# Name -> description; for `allocenv list best_of_n`.
INSTANCE_SETS = {
    "default": f"{COUNT} draws of HumanEval's 164 tasks, with 100 samples of CodeGen-16B each; needs no data",
    "validation": "made-up tasks with pass rates from the prior: to choose and tune by",
}


class Tasks(NamedTuple):
    """T tasks and the order of their samples."""

    passing: LongArray  # [T]  of SAMPLES samples
    needed: LongArray  # [T]  samples until the first that passes; SAMPLES + 1 if none does
    used: LongArray  # [T]


def first_pass(rng: np.random.Generator, passing: LongArray, samples: LongArray) -> LongArray:
    """Draw the position [T] of the first of `passing` [T] samples in a random order of `samples` [T], from 1 on.

    If none passes, it is the number of samples + 1.
    """
    drawn, k, n = np.arange(SAMPLES), passing[:, None], samples[:, None]
    failing = np.clip((n - k - drawn) / np.maximum(n - drawn, 1), 0.0, 1.0)  # chance that the next one fails too
    longer = np.cumprod(failing, axis=1)  # [T, SAMPLES]  chance that the first 1, 2, ... all fail
    # Inverse transform sampling: the number of first samples that all fail
    failures: LongArray = (longer > rng.random((len(passing), 1))).sum(axis=1)
    return 1 + np.minimum(failures, samples)


def ordered(rng: np.random.Generator, passing: LongArray) -> Tasks:
    """Return tasks with `passing` [T] passing samples each, in a random order."""
    everything = np.full(len(passing), SAMPLES)
    return Tasks(passing, first_pass(rng, passing, everything), np.zeros(len(passing), np.int64))


def made_up(rng: np.random.Generator, tasks: int, prior: tuple[float, float]) -> Tasks:
    """Return synthetic tasks, whose pass rates are drawn from the Beta `prior`."""
    return ordered(rng, rng.binomial(SAMPLES, rng.beta(*prior, tasks)))


def read_humaneval() -> LongArray:
    """Return how many of 100 samples of CodeGen-16B pass for each of HumanEval's 164 tasks."""
    return np.array([int(row, 16).bit_count() for row in json.loads(read_text(HUMANEVAL))["passed"]])


def instance_set(name: str, tasks: int, prior: tuple[float, float]) -> Iterator[tuple[str, Tasks]]:
    """Yield pairs (label, tasks). Raises ValueError for an unknown name or version, or more tasks than there are."""
    name = bare_name(name, VERSION)
    if name not in INSTANCE_SETS:
        raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")
    if name == "validation":
        for i in range(COUNT):
            yield f"made-up-{i}", made_up(np.random.default_rng([VALIDATION_SEED, i]), tasks, prior)
        return
    passing = read_humaneval()
    if tasks > len(passing):
        raise ValueError(f"Expected at most {len(passing)} tasks for the instance set {name!r}, got {tasks}.")
    for i in range(COUNT):
        rng = np.random.default_rng([JUDGE_SEED, i])
        yield f"humaneval-{i}", ordered(rng, rng.choice(passing, tasks, replace=False))
