"""Instances of the rollout budget environment: simulated learners partway through training."""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.instance_sets import unknown_set
from allocenv.problems.budget.simulator import Learner, sample_learner, sample_traits

VERSION = 1  # incremented whenever the content of a set changes
LEARNERS_PER_SET = 16
SEEDS = {"test": 500_000, "validation": 500_001}  # far from the small seeds used in training

#: The description of each set, for `allocenv list budget`.
INSTANCE_SETS = {
    "test": f"{LEARNERS_PER_SET} simulated learners of all kinds, partway through training; needs no data",
    "validation": "the same with different seeds, for tuning and model selection",
}


class Instance(NamedTuple):
    """A learner and the point in training at which an episode starts."""

    learner: Learner
    warm_up_updates: int  # updates with equal groups before the episode starts
    snapshot: dict[str, Array] | None = None  # a mid-episode state row to resume from instead of warming up


def sample_instance(rng: np.random.Generator, n_prompts: int, max_warm_up: int) -> Instance:
    """Return a learner with random traits, which starts after 1 to `max_warm_up` updates."""
    learner = sample_learner(rng, n_prompts, sample_traits(rng))
    return Instance(learner, warm_up_updates=int(rng.integers(1, max_warm_up + 1)))


def instance_set(name: str, n_prompts: int, max_warm_up: int) -> Iterator[tuple[str, Instance]]:
    """Yield the (label, instance) pairs of a set. Raises ValueError for an unknown name."""
    if name not in INSTANCE_SETS:
        raise unknown_set(name, INSTANCE_SETS)

    for index in range(LEARNERS_PER_SET):
        rng = np.random.default_rng([SEEDS[name], index])
        yield f"learner-{index}", sample_instance(rng, n_prompts, max_warm_up)
