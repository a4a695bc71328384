"""Input warnings for `allocenv plan experts`: unreliable loads and flawed placements."""

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.experts.plan.deployment import Deployment
from allocenv.problems.experts.plan.duplicates import duplicate_slots

MIN_TOKENS_PER_GPU = 400  # below this, sampling noise changes a GPU's load by over 5 %


def load_warnings(loads: Array, n_gpus: int) -> list[str]:
    """Return warnings if the loads [layers, experts] look unrepresentative of the real traffic."""
    warnings = []
    n_experts = loads.shape[1]
    has_tokens = loads.sum(axis=1) > 0
    active_loads = loads[has_tokens]

    n_idle = np.count_nonzero(active_loads == 0, axis=1)
    experts_per_gpu = max(n_experts // n_gpus, 1)
    if n_idle.min() >= experts_per_gpu or 2 * n_idle.max() >= n_experts:
        warnings.append(
            f"Up to {n_idle.max()} of the {n_experts} experts of a layer have no tokens. If these counts cover only "
            "some ranks, sum them over all ranks."
        )

    # The first layers of many models are dense, so only later ones are suspicious.
    first_active = has_tokens.argmax()
    n_empty = np.count_nonzero(~has_tokens[first_active:])
    if n_empty:
        warnings.append(
            f"{n_empty} later layers have no tokens. Unless they are dense, add the counts of all pipeline stages."
        )

    tokens_per_gpu = np.median(active_loads.sum(axis=1)) / n_gpus
    are_counts = not (active_loads % 1).any()
    if are_counts and tokens_per_gpu < MIN_TOKENS_PER_GPU:
        warnings.append(f"With {tokens_per_gpu:.0f} tokens per GPU, much of the imbalance is noise. Record for longer.")

    return warnings


def placement_warnings(current: IntArray, planned: IntArray, deployment: Deployment) -> list[str]:
    """Return warnings about flaws in the current placement [layers, slots], and how the plan repairs them."""
    warnings = []

    n_split = sum(deployment.splits_groups(layer) for layer in current)
    if n_split:
        warnings.append(
            f"{n_split} layers have a group of experts on several nodes; the plan places them from scratch."
        )

    n_before = sum(len(duplicate_slots(layer, deployment.gpus)) for layer in current)
    n_after = sum(len(duplicate_slots(layer, deployment.gpus)) for layer in planned)
    if n_before:
        warnings.append(f"Slots that repeat an expert of their GPU: {n_before} now, {n_after} after the plan.")

    return warnings
