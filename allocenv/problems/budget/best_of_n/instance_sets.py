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
INSTANCES_PER_SET = 16
HUMANEVAL = Path(__file__).with_name("humaneval.json")
EVALUATION_SEED = 600_000  # far from the small seeds of training
VALIDATION_SEED = 600_001
VERSION = 1  # raised whenever the content of a set changes

#: The description of each set, for `allocenv list best_of_n`.
INSTANCE_SETS = {
    "default": f"{INSTANCES_PER_SET} draws of HumanEval's 164 tasks, with 100 CodeGen-16B samples each; needs no data",
    "validation": "synthetic tasks with pass rates from the prior, for tuning and model selection",
}


class Tasks(NamedTuple):
    """T tasks and the order of their samples."""

    passing: LongArray  # [T]  how many of the SAMPLES samples pass
    needed: LongArray  # [T]  samples until the first that passes; SAMPLES + 1 if none does
    used: LongArray  # [T]  samples taken so far


def first_pass(rng: np.random.Generator, passing: LongArray, samples: LongArray) -> LongArray:
    """Draw the position [T] of the first of `passing` [T] samples in a random order of `samples` [T], from 1 on.

    If none passes, it is the number of samples + 1.
    """
    n_drawn = np.arange(SAMPLES)
    n_failing_left = (samples - passing)[:, None] - n_drawn
    n_left = samples[:, None] - n_drawn
    next_fails = np.clip(n_failing_left / np.maximum(n_left, 1), 0.0, 1.0)
    all_fail = np.cumprod(next_fails, axis=1)  # [T, SAMPLES]  the probability that the first 1, 2, ... samples all fail

    # Inverse transform sampling of the number of failures before the first pass
    failures: LongArray = (all_fail > rng.random((len(passing), 1))).sum(axis=1)
    return 1 + np.minimum(failures, samples)


def shuffle_samples(rng: np.random.Generator, passing: LongArray) -> Tasks:
    """Return tasks with `passing` [T] passing samples each, in a random order."""
    n_samples = np.full(len(passing), SAMPLES)
    return Tasks(passing, first_pass(rng, passing, n_samples), np.zeros(len(passing), np.int64))


def synthetic_tasks(rng: np.random.Generator, tasks: int, prior: tuple[float, float]) -> Tasks:
    """Return synthetic tasks, whose pass rates are drawn from the Beta `prior`."""
    return shuffle_samples(rng, rng.binomial(SAMPLES, rng.beta(*prior, tasks)))


def read_humaneval() -> LongArray:
    """Return how many of 100 samples of CodeGen-16B pass for each of HumanEval's 164 tasks."""
    bit_masks = json.loads(read_text(HUMANEVAL))["passed"]  # hexadecimal, with one bit per sample
    return np.array([int(mask, 16).bit_count() for mask in bit_masks])


def instance_set(name: str, tasks: int, prior: tuple[float, float]) -> Iterator[tuple[str, Tasks]]:
    """Yield pairs (label, tasks). Raises ValueError for an unknown name or version, or more tasks than there are."""
    name = bare_name(name, VERSION)
    if name not in INSTANCE_SETS:
        raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")

    if name == "validation":
        for i in range(INSTANCES_PER_SET):
            yield f"made-up-{i}", synthetic_tasks(np.random.default_rng([VALIDATION_SEED, i]), tasks, prior)
        return

    passing = read_humaneval()
    if tasks > len(passing):
        raise ValueError(f"Expected at most {len(passing)} tasks for the instance set {name!r}, got {tasks}.")

    for i in range(INSTANCES_PER_SET):
        rng = np.random.default_rng([EVALUATION_SEED, i])
        yield f"humaneval-{i}", shuffle_samples(rng, rng.choice(passing, tasks, replace=False))
