"""Layers whose expert loads have drifted since the last rebalance, and the named sets for evaluation."""

from collections.abc import Iterator

import numpy as np

from allocenv.core.instance_sets import bare_name
from allocenv.problems.experts.eplb import eplb
from allocenv.problems.experts.model import Layer

LOG_LOAD_STD = 0.85  # as in the counts in issue 22 of github.com/deepseek-ai/EPLB
DRIFT_CORRELATIONS = {"small": 0.95, "large": 0.8}  # correlation of the log loads between two rebalances

VERSION = 1  # incremented whenever the content of a set changes
SEEDS = {"default": 700_000, "validation": 700_001}  # training uses smaller seeds
LAYERS_PER_DRIFT = 12
INSTANCE_SETS = {
    "default": f"{LAYERS_PER_DRIFT} layers after a small drift of the loads and {LAYERS_PER_DRIFT} after a large one",
    "validation": "other layers of the same kind, for model selection and tuning",
}


def sample_layer(rng: np.random.Generator, n_experts: int, n_slots: int, n_gpus: int, correlation: float) -> Layer:
    """Return a layer with log-normal loads, which EPLB has balanced for earlier loads.

    `correlation` is the correlation between the earlier and the present log loads.
    """
    earlier, noise = rng.normal(size=(2, n_experts))
    present = correlation * earlier + np.sqrt(1.0 - correlation**2) * noise

    current = eplb(np.exp(LOG_LOAD_STD * earlier), n_slots, n_gpus)
    return Layer(loads=np.exp(LOG_LOAD_STD * present), current=current, placement=current)


def instance_set(name: str, n_experts: int, n_slots: int, n_gpus: int) -> Iterator[tuple[str, Layer]]:
    """Yield (label, layer) for each instance in the named set.

    Raises:
        ValueError: the name or its version is unknown.
    """
    name = bare_name(name, VERSION)
    if name not in INSTANCE_SETS:
        raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")

    for drift, correlation in DRIFT_CORRELATIONS.items():
        for index in range(LAYERS_PER_DRIFT):
            rng = np.random.default_rng([SEEDS[name], index])
            yield f"{drift}-{index}", sample_layer(rng, n_experts, n_slots, n_gpus, correlation)
