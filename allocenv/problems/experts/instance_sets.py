"""Layers whose expert loads drifted since the last rebalance, and the named sets for evaluation."""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.core.instance_sets import bare_name
from allocenv.problems.experts.eplb import eplb

SPREAD = 0.85  # standard deviation of the logarithm of the loads, as in issue 22 of github.com/deepseek-ai/EPLB
DRIFTS = {"small": 0.95, "large": 0.8}  # correlation of the logarithms between two rebalances
SEEDS = {"default": 700_000, "validation": 700_001}  # training uses smaller ones
COUNT = 12  # layers of each drift
VERSION = 1  # raised whenever the content of a set changes
# Name -> description; for `allocenv list experts`.
INSTANCE_SETS = {
    "default": f"{COUNT} layers after a small drift of the loads and {COUNT} after a large one",
    "validation": "other layers of the same kind: to choose and tune by",
}


class Layer(NamedTuple):
    """One mixture-of-experts layer at a rebalance."""

    loads: Array  # [E]  tokens of each expert
    held: IntArray  # [P]  expert in each slot, whose weights the GPUs have
    placement: IntArray  # [P]  expert in each slot as planned so far


def drifted(rng: np.random.Generator, experts: int, slots: int, gpus: int, correlation: float) -> Layer:
    """Return a layer with log-normal loads that was balanced by EPLB for earlier ones."""
    before, change = rng.normal(size=(2, experts))
    held = eplb(np.exp(SPREAD * before), slots, gpus)
    loads = np.exp(SPREAD * (correlation * before + np.sqrt(1.0 - correlation**2) * change))
    return Layer(loads, held, held)


def instance_set(name: str, experts: int, slots: int, gpus: int) -> Iterator[tuple[str, Layer]]:
    """Yield pairs (label, layer). Raises ValueError for an unknown name or version."""
    name = bare_name(name, VERSION)
    if name not in INSTANCE_SETS:
        raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")
    for drift, correlation in DRIFTS.items():
        for i in range(COUNT):
            rng = np.random.default_rng([SEEDS[name], i])
            yield f"{drift}-{i}", drifted(rng, experts, slots, gpus, correlation)
