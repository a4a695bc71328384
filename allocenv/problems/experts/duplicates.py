"""Second copies of an expert on one GPU. They take a slot and move no load to another GPU."""

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.problems.experts.model import level


def duplicate_slots(placement: IntArray, gpus: int) -> LongArray:
    """Return the slots of a placement [P] whose expert is in an earlier slot of the same GPU too."""
    slots = np.arange(len(placement))
    _, firsts = np.unique(placement * gpus + slots * gpus // len(slots), return_index=True)
    return np.delete(slots, firsts)


def remove_duplicates(loads: Array, placement: IntArray, gpus: int, max_copies: int) -> IntArray:
    """Return the placement [P] with other experts in its duplicate slots, changing at most `max_copies` slots.

    Each duplicate is replaced, or exchanged with a slot of another GPU, whichever levels the loads [E] most. Duplicates
    stay on a GPU that has more slots than there are experts.
    """
    loads = loads / (loads.sum() or 1.0)
    placement = placement.copy()

    while max_copies > 0 and len(placement) // gpus <= len(loads):
        duplicates = duplicate_slots(placement, gpus)
        if not len(duplicates):
            break

        slot = int(duplicates[0])
        replaced, exchanged = _levels_after(loads, placement, gpus, slot)
        if max_copies > len(duplicates) and exchanged.min() < replaced.min():
            partner = int(exchanged.argmin())
            placement[[slot, partner]] = placement[[partner, slot]]
            max_copies -= 2
        else:
            placement[slot] = replaced.argmin()
            max_copies -= 1

    return placement


def _levels_after(loads: Array, placement: IntArray, gpus: int, slot: int) -> tuple[Array, Array]:
    """Return the level of the GPUs with each expert [E] in the slot, and after an exchange with each slot [P].

    It is infinite where that makes a duplicate.
    """
    gpu_of = np.arange(len(placement)) * gpus // len(placement)
    gpu = gpu_of[slot]
    expert = placement[slot]
    one_hot = np.eye(gpus)
    copies = np.bincount(placement * gpus + gpu_of, minlength=len(loads) * gpus).reshape(-1, gpus)  # [E, G]

    shares = loads / copies.sum(axis=1)
    shifted = (shares[placement] - shares[expert])[:, None] * (one_hot[gpu] - one_hot[gpu_of])  # [P, G]
    exchanged = level(shares @ copies + shifted)
    exchanged[(copies[placement, gpu] > 0) | (copies[expert, gpu_of] > 0)] = np.inf

    copies[expert, gpu] -= 1
    without = copies * (loads / copies.sum(axis=1))[:, None]  # [E, G]  load of each expert while the slot is empty
    added = (copies + one_hot[gpu]) * (loads / (copies.sum(axis=1) + 1))[:, None]
    replaced = level(without.sum(axis=0) - without + added)
    replaced[copies[:, gpu] > 0] = np.inf

    return replaced, exchanged
