"""GPU loads and imbalance under a placement. A placement [P] lists the expert in each slot, GPU by GPU."""

import numpy as np

from allocenv.core import Array, IntArray, LongArray

NORM_ORDER = 16


def gpu_of_slots(n_slots: int, n_gpus: int) -> LongArray:
    """Return the GPU of each slot, [P]."""
    return np.arange(n_slots) * n_gpus // n_slots


def replicas_on_gpus(placement: IntArray, n_experts: int, n_gpus: int) -> LongArray:
    """Return the number of replicas of each expert on each GPU, [E, G]."""
    expert_gpu_pairs = placement * n_gpus + gpu_of_slots(len(placement), n_gpus)
    return np.bincount(expert_gpu_pairs, minlength=n_experts * n_gpus).reshape(n_experts, n_gpus)


def sum_by_gpu(slot_loads: Array, n_gpus: int) -> Array:
    """Return the load of each GPU, [G], from the load of each slot, [P]."""
    totals: Array = slot_loads.reshape(n_gpus, -1).sum(axis=1)
    return totals


def gpu_loads_for(loads: Array, placement: IntArray, n_gpus: int) -> Array:
    """Return the load of each GPU, [G], given the expert loads [E] and a placement [P]."""
    replica_loads = loads / np.bincount(placement, minlength=len(loads))
    return sum_by_gpu(replica_loads[placement], n_gpus)


def imbalance(loads: Array, placement: IntArray, n_gpus: int) -> float:
    """Return the load of the hottest GPU divided by the mean, for the loads [E] of one layer; 1 if all are zero."""
    totals = gpu_loads_for(loads, placement, n_gpus)
    if not totals.any():
        return 1.0
    return float(totals.max() / totals.mean())


def smooth_max(gpu_loads: Array) -> Array:
    """Return the power mean of order 16 over the last axis: close to the maximum, but sensitive to every hot GPU."""
    mean: Array = (gpu_loads**NORM_ORDER).mean(axis=-1) ** (1 / NORM_ORDER)
    return mean


def align_slots(current: IntArray, placement: IntArray, n_gpus: int) -> IntArray:
    """Return `placement` reordered within each GPU, so that experts that stay there keep their slot in `current`.

    The GPU loads are unchanged, but fewer weights have to be copied.
    """
    aligned_placement = placement.copy()
    for slots in np.arange(len(current)).reshape(n_gpus, -1):
        unplaced_experts = placement[slots].tolist()
        free_slots = []

        for slot, expert in zip(slots.tolist(), current[slots].tolist(), strict=True):
            if expert in unplaced_experts:
                unplaced_experts.remove(expert)
                aligned_placement[slot] = expert
            else:
                free_slots.append(slot)

        aligned_placement[free_slots] = unplaced_experts
    return aligned_placement
