"""Real and synthetic best-of-n tasks, and the named instance sets used for evaluation."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.core import LongArray
from allocenv.core.instance_sets import bare_name
from allocenv.utils.io import read_text

SAMPLES_PER_TASK = 100
INSTANCES_PER_SET = 16
HUMANEVAL = Path(__file__).with_name("humaneval.json")
EVALUATION_SEED = 600_000  # far from the small seeds used in training
VALIDATION_SEED = 600_001
VERSION = 1  # incremented whenever the content of a set changes

#: The description of each set, for `allocenv list best_of_n`.
INSTANCE_SETS = {
    "default": f"{INSTANCES_PER_SET} draws of HumanEval's 164 tasks, with 100 CodeGen-16B samples each; needs no data",
    "validation": "synthetic tasks with pass rates from the prior, for tuning and model selection",
}


class Tasks(NamedTuple):
    """T tasks and the order of their samples."""

    passing: LongArray  # [T]  the number of passing samples
    needed: LongArray  # [T]  1-based position of the first passing sample; SAMPLES_PER_TASK + 1 if none passes
    used: LongArray  # [T]  samples taken so far


def sample_first_pass(rng: np.random.Generator, n_passing: LongArray, n_samples: LongArray) -> LongArray:
    """Shuffle each task's samples and return the 1-based position of the first passing one, [T].

    Args:
        rng: the random generator.
        n_passing: the number of passing samples per task, [T]. If it is 0, the position is `n_samples + 1`.
        n_samples: the total number of samples per task, [T].
    """
    n_drawn = np.arange(SAMPLES_PER_TASK)
    n_failing_left = (n_samples - n_passing)[:, None] - n_drawn
    n_left = n_samples[:, None] - n_drawn
    next_fail_prob = np.clip(n_failing_left / np.maximum(n_left, 1), 0.0, 1.0)
    all_fail_prob = np.cumprod(next_fail_prob, axis=1)  # column n: the first n + 1 samples all fail

    # Inverse transform sampling of the number of failures before the first pass
    n_failures: LongArray = (all_fail_prob > rng.random((len(n_passing), 1))).sum(axis=1)
    return 1 + np.minimum(n_failures, n_samples)


def shuffle_samples(rng: np.random.Generator, passing: LongArray) -> Tasks:
    """Return tasks with `passing` [T] passing samples each, in a random order."""
    n_samples = np.full(len(passing), SAMPLES_PER_TASK)
    return Tasks(passing, sample_first_pass(rng, passing, n_samples), np.zeros(len(passing), np.int64))


def synthetic_tasks(rng: np.random.Generator, n_tasks: int, prior: tuple[float, float]) -> Tasks:
    """Return synthetic tasks, whose pass rates are drawn from the Beta `prior`."""
    return shuffle_samples(rng, rng.binomial(SAMPLES_PER_TASK, rng.beta(*prior, n_tasks)))


def read_humaneval() -> LongArray:
    """Return the number of passing CodeGen-16B samples, out of 100, for each of HumanEval's 164 tasks."""
    bit_masks = json.loads(read_text(HUMANEVAL))["passed"]  # hexadecimal, with one bit per sample
    return np.array([int(mask, 16).bit_count() for mask in bit_masks])


def instance_set(name: str, n_tasks: int, prior: tuple[float, float]) -> Iterator[tuple[str, Tasks]]:
    """Yield (label, tasks) pairs. Raises ValueError for an unknown name or version, or too many tasks."""
    name = bare_name(name, VERSION)
    if name not in INSTANCE_SETS:
        raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")

    if name == "validation":
        for i in range(INSTANCES_PER_SET):
            yield f"made-up-{i}", synthetic_tasks(np.random.default_rng([VALIDATION_SEED, i]), n_tasks, prior)
        return

    passing = read_humaneval()
    if n_tasks > len(passing):
        raise ValueError(f"Expected at most {len(passing)} tasks for the instance set {name!r}, got {n_tasks}.")

    for i in range(INSTANCES_PER_SET):
        rng = np.random.default_rng([EVALUATION_SEED, i])
        yield f"humaneval-{i}", shuffle_samples(rng, rng.choice(passing, n_tasks, replace=False))
