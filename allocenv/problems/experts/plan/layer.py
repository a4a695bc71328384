"""Placement of one layer on a deployment, for `allocenv plan experts` and for serving engines.

Throughout, `loads` [E] are the tokens of each expert, `current` [P] is the expert whose weights each slot holds, and
`enough` is the imbalance (hottest GPU / mean) at which to stop copying.
"""

import math

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.experts.balance import align_slots, imbalance
from allocenv.problems.experts.eplb import eplb
from allocenv.problems.experts.plan.deployment import Deployment
from allocenv.problems.experts.plan.duplicates import duplicate_slots, remove_duplicates
from allocenv.problems.experts.solvers.search import DEFAULT_ENOUGH, rebalance

TOLERANCE = 0.02  # a placement whose imbalance is higher by more than this is clearly worse
MIN_GAIN = 0.005  # a smaller decrease in imbalance is not worth a copy
FLATTENING_EXPONENTS = np.linspace(0.9, 0.0, 10)  # of the loads, for restarts of the search


def place_from_scratch(loads: Array, deployment: Deployment, enough: float = DEFAULT_ENOUGH) -> IntArray:
    """Return a placement [P] for when copying is free: EPLB's, improved by search and without duplicates."""
    n_gpus = deployment.gpus
    start = eplb(loads, *deployment)
    target = max(imbalance(loads, start, n_gpus) + MIN_GAIN, enough)
    best = _search_nodes(loads, start, deployment, max_copies=None, enough=enough)

    # EPLB's numbers of replicas may work only with duplicates. Flatter loads give hot experts fewer replicas.
    for exponent in FLATTENING_EXPONENTS:
        best_imbalance = imbalance(loads, best, n_gpus)
        if best_imbalance <= target:
            break

        start = eplb(loads**exponent, *deployment)
        candidate = _search_nodes(loads, start, deployment, max_copies=None, enough=enough)
        if imbalance(loads, candidate, n_gpus) < best_imbalance:
            best = candidate

    return best


def place_incrementally(
    loads: Array, current: IntArray, deployment: Deployment, max_copies: int, enough: float = DEFAULT_ENOUGH
) -> IntArray:
    """Return a placement [P] that differs from `current` in at most `max_copies` slots.

    Experts stay on their node, so `current` must not split groups. Duplicates are removed first, unless the limit then
    leaves the layer clearly worse than it was.
    """
    n_gpus = deployment.gpus
    before = imbalance(loads, current, n_gpus)

    placement = _search_nodes(loads, current, deployment, max_copies, enough)
    if imbalance(loads, placement, n_gpus) > before + TOLERANCE:
        placement = _search_nodes(loads, current, deployment, max_copies, enough, repair=False)

    repaired = len(duplicate_slots(placement, n_gpus)) < len(duplicate_slots(current, n_gpus))
    gain = before - imbalance(loads, placement, n_gpus)
    if repaired or gain > min(MIN_GAIN, enough - 1):
        return placement
    return current


def from_scratch_if_better(
    loads: Array,
    current: IntArray,
    placement: IntArray,
    deployment: Deployment,
    tolerance: float = TOLERANCE,
    enough: float = DEFAULT_ENOUGH,
) -> IntArray | None:
    """Return a placement [P] from scratch if the imbalance of `placement` exceeds EPLB's by more than `tolerance`.

    Otherwise, or if it gains too little, return None. Experts that stay on their GPU keep their slot in `current`.
    """
    n_gpus = deployment.gpus
    achieved = imbalance(loads, placement, n_gpus)
    if achieved <= max(enough, 1 + tolerance):
        return None
    if achieved <= imbalance(loads, eplb(loads, *deployment), n_gpus) + tolerance:
        return None

    from_scratch = place_from_scratch(loads, deployment, enough)
    if imbalance(loads, from_scratch, n_gpus) < achieved - MIN_GAIN:
        return align_slots(current, from_scratch, n_gpus)
    return None


def _search_nodes(
    loads: Array, current: IntArray, deployment: Deployment, max_copies: int | None, enough: float, repair: bool = True
) -> IntArray:
    """Return the placement [P] after rebalancing each node separately; with `repair`, after removing its duplicates."""
    gpus_per_node = deployment.gpus // deployment.nodes
    placement = current.reshape(deployment.nodes, -1).copy()
    node_loads = np.array([loads[np.unique(experts)].sum() for experts in placement])

    # No GPU needs to be cooler than the mean of the hottest node.
    target_load = max(enough * node_loads.mean(), min(enough, DEFAULT_ENOUGH) * node_loads.max())

    # The coolest node comes first, so that hotter ones get the copies that it does not need.
    for n_done, node in enumerate(np.argsort(node_loads, kind="stable")):
        if max_copies is None:
            node_limit = 2 * deployment.slots  # more than any repair needs
        else:
            copies_left = max_copies - np.count_nonzero(placement.ravel() != current)
            node_limit = math.ceil(copies_left / (deployment.nodes - n_done))

        # The search numbers the node's experts from 0.
        experts, local_indices = np.unique(placement[node], return_inverse=True)
        local_current = local_indices.astype(np.int32)
        local_loads = loads[experts]

        local = local_current
        if repair:
            local = remove_duplicates(local_loads, local, gpus_per_node, node_limit)
        if node_loads[node] > 0:
            node_enough = target_load / node_loads[node]
            local = rebalance(local_loads, local_current, gpus_per_node, node_limit, start=local, enough=node_enough)
        placement[node] = experts[local]

    return placement.ravel()
