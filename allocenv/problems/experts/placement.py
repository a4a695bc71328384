"""Placement of one layer on a deployment, for `allocenv plan experts` and for serving engines."""

import math
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.experts.duplicates import duplicate_slots, remove_duplicates
from allocenv.problems.experts.eplb import eplb
from allocenv.problems.experts.model import imbalance, settled
from allocenv.problems.experts.search import ENOUGH, rebalance

TOLERANCE = 0.02  # of hottest GPU / mean: a placement that is hotter by more is clearly worse
MIN_GAIN = 0.005  # of hottest GPU / mean: less is not worth a copy
FLATTENING = np.linspace(0.9, 0.0, 10)  # exponents of the loads, for further starts of the search


class Deployment(NamedTuple):
    """Sizes of an expert-parallel layer. Each group of consecutive experts has to lie on one node."""

    slots: int
    gpus: int
    groups: int = 1
    nodes: int = 1

    def splits_groups(self, placement: IntArray) -> bool:
        """Return whether the placement [P] has a group on several nodes."""
        group_of = placement * self.groups // (placement.max() + 1)
        return sum(len(np.unique(groups)) for groups in np.split(group_of, self.nodes)) > self.groups


def place_afresh(loads: Array, deployment: Deployment, enough: float = ENOUGH) -> IntArray:
    """Return a placement [P] for the loads [E] where copying is free: EPLB's, improved, without duplicates."""
    gpus = deployment.gpus
    start = eplb(loads, *deployment)
    target = max(imbalance(loads, start, gpus) + MIN_GAIN, enough)
    best = _search_nodes(loads, start, deployment, None, enough)

    # EPLB's numbers of copies may work only with duplicates. Flatter loads give hot experts fewer copies.
    for exponent in FLATTENING:
        if imbalance(loads, best, gpus) <= target:
            break
        candidate = _search_nodes(loads, eplb(loads**exponent, *deployment), deployment, None, enough)
        best = min(best, candidate, key=lambda placement: imbalance(loads, placement, gpus))

    return best


def place_incrementally(
    loads: Array, held: IntArray, deployment: Deployment, max_copies: int, enough: float = ENOUGH
) -> IntArray:
    """Return a placement [P] for the loads [E] that differs from `held` [P] in at most `max_copies` slots.

    Experts stay on their node, so `held` must not split groups. Duplicates are removed first, unless the limit then
    leaves the layer clearly worse than it was.
    """
    gpus = deployment.gpus
    before = imbalance(loads, held, gpus)
    placement = _search_nodes(loads, held, deployment, max_copies, enough)
    if imbalance(loads, placement, gpus) > before + TOLERANCE:
        placement = _search_nodes(loads, held, deployment, max_copies, enough, repair=False)

    repaired = len(duplicate_slots(placement, gpus)) < len(duplicate_slots(held, gpus))
    gain = before - imbalance(loads, placement, gpus)
    return placement if repaired or gain > min(MIN_GAIN, enough - 1) else held


def fresh_if_better(
    loads: Array,
    held: IntArray,
    placement: IntArray,
    deployment: Deployment,
    tolerance: float = TOLERANCE,
    enough: float = ENOUGH,
) -> IntArray | None:
    """Return a fresh placement [P] if `placement` is hotter than EPLB's by more than `tolerance`, else None.

    Experts that stay on the GPU where `held` has them keep their slot.
    """
    gpus = deployment.gpus
    reached = imbalance(loads, placement, gpus)
    if reached <= max(enough, 1 + tolerance) or reached <= imbalance(loads, eplb(loads, *deployment), gpus) + tolerance:
        return None

    fresh = place_afresh(loads, deployment, enough)
    return settled(held, fresh, gpus) if imbalance(loads, fresh, gpus) < reached - MIN_GAIN else None


def _search_nodes(
    loads: Array, held: IntArray, deployment: Deployment, max_copies: int | None, enough: float, repair: bool = True
) -> IntArray:
    """Rebalance each node on its own. The coolest comes first, so that hotter ones get the copies it does not need."""
    gpus = deployment.gpus // deployment.nodes
    placement = held.reshape(deployment.nodes, -1).copy()
    node_loads = np.array([loads[np.unique(experts)].sum() for experts in placement])
    # No GPU needs to be cooler than the mean of the hottest node.
    target = max(enough * node_loads.mean(), min(enough, ENOUGH) * node_loads.max())

    for done, node in enumerate(np.argsort(node_loads, kind="stable")):
        limit = 2 * deployment.slots  # more than any repair needs
        if max_copies is not None:
            copies_left = max_copies - np.count_nonzero(placement.ravel() != held)
            limit = math.ceil(copies_left / (deployment.nodes - done))

        experts, positions = np.unique(placement[node], return_inverse=True)
        local = positions.astype(np.int32)
        start = remove_duplicates(loads[experts], local, gpus, limit) if repair else local
        if node_loads[node] > 0:
            start = rebalance(loads[experts], local, gpus, limit, start, enough=target / node_loads[node])
        placement[node] = experts[start]

    return placement.ravel()
