"""Conversion of a placement into the actions that lead to it."""

import numpy as np

from allocenv.core import IntArray


def actions_to(start: IntArray, goal: IntArray) -> IntArray:
    """Return actions [n, 2] that turn the placement `start` [P] into `goal`, at most one per differing slot."""
    placement = start.copy()
    n_replicas = np.bincount(placement)
    wrong_slots = np.flatnonzero(placement != goal).tolist()
    actions = []

    while wrong_slots:
        target = next((slot for slot in wrong_slots if n_replicas[placement[slot]] > 1), None)
        if target is not None:
            source = int(np.flatnonzero(placement == goal[target])[0])
            n_replicas[placement[target]] -= 1
            n_replicas[goal[target]] += 1
        else:
            # Every expert to be replaced has only this replica, which another slot needs: exchange the two.
            source = wrong_slots[0]
            target = next(slot for slot in wrong_slots if goal[slot] == placement[source])
            placement[source] = placement[target]

        placement[target] = goal[target]
        actions.append((source, target))
        wrong_slots = [slot for slot in wrong_slots if placement[slot] != goal[slot]]

    return np.array(actions, np.int32).reshape(-1, 2)
