"""Instances: simulated learners at some point of their training, random or from a named, fixed set."""

from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np

from allocenv.core.instance_sets import bare_name
from allocenv.problems.budget.simulator import REAL_RUN, Learner, draw_learner, draw_traits

LEARNERS = 16
JUDGE_SEED, VALIDATION_SEED = 500_000, 500_001  # of the generator; training uses 0
VERSION = 1  # raised whenever the content of a set changes
# Name -> description; for `allocenv list budget`.
INSTANCE_SETS = {
    "default": f"{LEARNERS} made-up learners of all kinds, somewhere in their training; needs no data",
    "validation": "the same of other seeds: to choose and tune by",
}


class Instance(NamedTuple):
    """Learner, and the number of its updates with equal groups before the episode."""

    learner: Learner
    warm: int  # updates
    saved: dict[str, Any] | None = None  # arrays of a row in the middle of an episode


def draw_instance(rng: np.random.Generator, prompts: int, most_warm: int) -> Instance:
    """Draw a learner with random traits after 1 to `most_warm` updates."""
    learner = draw_learner(rng, prompts, draw_traits(rng), REAL_RUN)
    return Instance(learner, int(rng.integers(1, most_warm + 1)))


def instance_set(name: str, prompts: int, most_warm: int) -> Iterator[tuple[str, Instance]]:
    """Yield pairs (label, instance). Raises ValueError for an unknown name or version."""
    name = bare_name(name, VERSION)
    if name not in INSTANCE_SETS:
        raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")
    seed = VALIDATION_SEED if name == "validation" else JUDGE_SEED
    for i in range(LEARNERS):
        yield f"learner-{i}", draw_instance(np.random.default_rng([seed, i]), prompts, most_warm)
