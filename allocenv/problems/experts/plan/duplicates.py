"""Duplicates: extra replicas of an expert on the same GPU. They take up a slot without spreading any load."""

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.problems.experts.balance import gpu_of_slots, replicas_on_gpus, smooth_max


def duplicate_slots(placement: IntArray, n_gpus: int) -> LongArray:
    """Return the slots of a placement [P] whose expert is also in an earlier slot of the same GPU."""
    expert_gpu_pairs = placement * n_gpus + gpu_of_slots(len(placement), n_gpus)
    _, first_slots = np.unique(expert_gpu_pairs, return_index=True)
    return np.delete(np.arange(len(placement)), first_slots)


def remove_duplicates(loads: Array, placement: IntArray, n_gpus: int, max_copies: int) -> IntArray:
    """Return the placement [P] with its duplicates replaced by other experts, changing at most `max_copies` slots.

    Each duplicate is replaced, or exchanged with a slot of another GPU, whichever balances the loads [E] better.
    Duplicates remain if a GPU has more slots than there are experts.
    """
    placement = placement.copy()
    if len(placement) // n_gpus > len(loads):
        return placement

    loads = loads / (loads.sum() or 1.0)
    copies_left = max_copies

    while copies_left > 0:
        duplicates = duplicate_slots(placement, n_gpus)
        if len(duplicates) == 0:
            break

        slot = int(duplicates[0])
        replacement_scores = _score_replacements(loads, placement, n_gpus, slot)
        exchange_scores = _score_exchanges(loads, placement, n_gpus, slot)

        can_afford_exchange = copies_left > len(duplicates)
        if can_afford_exchange and exchange_scores.min() < replacement_scores.min():
            partner = int(exchange_scores.argmin())
            placement[[slot, partner]] = placement[[partner, slot]]
            copies_left -= 2
        else:
            placement[slot] = replacement_scores.argmin()
            copies_left -= 1

    return placement


def _score_exchanges(loads: Array, placement: IntArray, n_gpus: int, slot: int) -> Array:
    """Return `smooth_max` after exchanging `slot` with each slot, [P]; infinity where that creates a duplicate."""
    gpu_of = gpu_of_slots(len(placement), n_gpus)
    gpu = gpu_of[slot]
    expert = placement[slot]
    replicas_per_gpu = replicas_on_gpus(placement, len(loads), n_gpus)
    one_hot = np.eye(n_gpus)

    replica_loads = loads / replicas_per_gpu.sum(axis=1)
    load_differences = replica_loads[placement] - replica_loads[expert]
    changes = load_differences[:, None] * (one_hot[gpu] - one_hot[gpu_of])  # [P, G]

    scores = smooth_max(replica_loads @ replicas_per_gpu + changes)
    scores[(replicas_per_gpu[placement, gpu] > 0) | (replicas_per_gpu[expert, gpu_of] > 0)] = np.inf
    return scores


def _score_replacements(loads: Array, placement: IntArray, n_gpus: int, slot: int) -> Array:
    """Return `smooth_max` after putting each expert in `slot`, [E]; infinity where that creates a duplicate."""
    gpu = gpu_of_slots(len(placement), n_gpus)[slot]
    replicas_per_gpu = replicas_on_gpus(placement, len(loads), n_gpus)
    replicas_per_gpu[placement[slot], gpu] -= 1
    n_replicas = replicas_per_gpu.sum(axis=1)

    # Each expert's load on each GPU, [E, G], without and with a replica in the slot.
    without_slot = replicas_per_gpu * (loads / n_replicas)[:, None]
    with_slot = (replicas_per_gpu + np.eye(n_gpus)[gpu]) * (loads / (n_replicas + 1))[:, None]

    scores = smooth_max(without_slot.sum(axis=0) - without_slot + with_slot)
    scores[replicas_per_gpu[:, gpu] > 0] = np.inf
    return scores
