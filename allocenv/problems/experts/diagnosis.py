"""Warnings about the input of `allocenv plan experts`: loads that cannot be trusted, and flaws of a placement."""

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.experts.duplicates import duplicate_slots
from allocenv.problems.experts.placement import Deployment

MIN_TOKENS_PER_GPU = 400  # with fewer, chance alone changes a GPU's load by over 5 %


def load_warnings(loads: Array, gpus: int) -> list[str]:
    """Return a sentence for each sign that the loads [layers, experts] do not show the real traffic."""
    warnings = []
    experts = loads.shape[1]
    has_tokens = loads.sum(axis=1) > 0
    active = loads[has_tokens]

    idle = np.count_nonzero(active == 0, axis=1)
    if idle.min() >= max(experts // gpus, 1) or 2 * idle.max() >= experts:
        warnings.append(
            f"Up to {idle.max()} of the {experts} experts of a layer have no tokens. If these are the counts of some "
            "ranks only, add up those of all ranks."
        )

    # The first layers of many models are dense.
    empty_layers = np.count_nonzero(~has_tokens[has_tokens.argmax() :])
    if empty_layers:
        warnings.append(
            f"{empty_layers} later layers have no tokens. Unless they are dense, add the counts of all pipeline stages."
        )

    tokens_per_gpu = np.median(active.sum(axis=1)) / gpus
    if tokens_per_gpu < MIN_TOKENS_PER_GPU and not (active % 1).any():
        warnings.append(f"With {tokens_per_gpu:.0f} tokens per GPU, much of the imbalance is chance. Count for longer.")

    return warnings


def placement_flaws(held: IntArray, planned: IntArray, deployment: Deployment) -> list[str]:
    """Return a sentence for each kind of flaw of the placement `held` [layers, slots], and what the plan does to it."""
    flaws = []

    split_layers = sum(map(deployment.splits_groups, held))
    if split_layers:
        flaws.append(f"{split_layers} layers have a group of experts on several nodes; the plan places them anew.")

    duplicates = sum(len(duplicate_slots(layer, deployment.gpus)) for layer in held)
    remaining = sum(len(duplicate_slots(layer, deployment.gpus)) for layer in planned)
    if duplicates:
        flaws.append(f"Slots that repeat an expert of their GPU: {duplicates} now, {remaining} after the plan.")

    return flaws
