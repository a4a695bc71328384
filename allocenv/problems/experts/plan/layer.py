"""Placement of one layer on a deployment, for `allocenv plan experts` and for serving engines.

Common parameters:

- `loads`: the token count per expert, [E].
- `current`: the expert whose weights each slot holds, [P].
- `target_imbalance`: the imbalance (hottest GPU / mean) at which to stop copying.
"""

import math

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.experts.balance import align_slots, imbalance
from allocenv.problems.experts.eplb import eplb
from allocenv.problems.experts.plan.deployment import Deployment
from allocenv.problems.experts.plan.duplicates import duplicate_slots, remove_duplicates
from allocenv.problems.experts.solvers.search import DEFAULT_TARGET_IMBALANCE, rebalance

TOLERANCE = 0.02  # an imbalance that is higher by more than this counts as clearly worse
MIN_GAIN = 0.005  # a smaller decrease in imbalance is not worth a copy
FLATTENING_EXPONENTS = np.linspace(0.9, 0.0, 10)  # applied to the loads when the search restarts


def place_from_scratch(
    loads: Array, deployment: Deployment, target_imbalance: float = DEFAULT_TARGET_IMBALANCE
) -> IntArray:
    """Return a placement [P] ignoring copy costs: EPLB's result, improved by search and free of duplicates."""
    n_gpus = deployment.gpus
    start = eplb(loads, *deployment)
    acceptable_imbalance = max(imbalance(loads, start, n_gpus) + MIN_GAIN, target_imbalance)
    best = _search_nodes(loads, start, deployment, max_copies=None, target_imbalance=target_imbalance)

    # EPLB's replica counts may be achievable only with duplicates. Flatter loads give hot experts fewer replicas.
    for exponent in FLATTENING_EXPONENTS:
        best_imbalance = imbalance(loads, best, n_gpus)
        if best_imbalance <= acceptable_imbalance:
            break

        start = eplb(loads**exponent, *deployment)
        candidate = _search_nodes(loads, start, deployment, max_copies=None, target_imbalance=target_imbalance)
        if imbalance(loads, candidate, n_gpus) < best_imbalance:
            best = candidate

    return best


def place_incrementally(
    loads: Array,
    current: IntArray,
    deployment: Deployment,
    max_copies: int,
    target_imbalance: float = DEFAULT_TARGET_IMBALANCE,
) -> IntArray:
    """Return a placement [P] that differs from `current` in at most `max_copies` slots.

    Experts stay on their node, so `current` must not split groups. Duplicates are removed first, unless that would
    leave the layer clearly worse off within the copy limit.
    """
    n_gpus = deployment.gpus
    before = imbalance(loads, current, n_gpus)

    placement = _search_nodes(loads, current, deployment, max_copies, target_imbalance)
    if imbalance(loads, placement, n_gpus) > before + TOLERANCE:
        placement = _search_nodes(loads, current, deployment, max_copies, target_imbalance, repair=False)

    has_fewer_duplicates = len(duplicate_slots(placement, n_gpus)) < len(duplicate_slots(current, n_gpus))
    gain = before - imbalance(loads, placement, n_gpus)
    if has_fewer_duplicates or gain > min(MIN_GAIN, target_imbalance - 1):
        return placement
    return current


def from_scratch_if_better(
    loads: Array,
    current: IntArray,
    placement: IntArray,
    deployment: Deployment,
    tolerance: float = TOLERANCE,
    target_imbalance: float = DEFAULT_TARGET_IMBALANCE,
) -> IntArray | None:
    """Return a from-scratch placement [P] if `placement` is more than `tolerance` worse than EPLB's, otherwise None.

    Also returns None if the gain is too small. Experts that stay on their GPU keep their slot in `current`.
    """
    n_gpus = deployment.gpus
    achieved_imbalance = imbalance(loads, placement, n_gpus)
    if achieved_imbalance <= max(target_imbalance, 1 + tolerance):
        return None
    if achieved_imbalance <= imbalance(loads, eplb(loads, *deployment), n_gpus) + tolerance:
        return None

    from_scratch = place_from_scratch(loads, deployment, target_imbalance)
    if imbalance(loads, from_scratch, n_gpus) < achieved_imbalance - MIN_GAIN:
        return align_slots(current, from_scratch, n_gpus)
    return None


def _search_nodes(
    loads: Array,
    current: IntArray,
    deployment: Deployment,
    max_copies: int | None,
    target_imbalance: float,
    repair: bool = True,
) -> IntArray:
    """Rebalance each node separately and return the placement [P]. With `repair`, remove duplicates first."""
    gpus_per_node = deployment.gpus // deployment.nodes
    placement = current.reshape(deployment.nodes, -1).copy()
    node_loads = np.array([loads[np.unique(experts)].sum() for experts in placement])

    # No GPU needs to be cooler than the mean of the hottest node.
    target_load = max(
        target_imbalance * node_loads.mean(), min(target_imbalance, DEFAULT_TARGET_IMBALANCE) * node_loads.max()
    )

    # Start with the coolest node, so that its unused copy budget passes to the hotter ones.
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

        local_placement = local_current
        if repair:
            local_placement = remove_duplicates(local_loads, local_placement, gpus_per_node, node_limit)
        if node_loads[node] > 0:
            node_target = target_load / node_loads[node]
            local_placement = rebalance(
                local_loads,
                local_current,
                gpus_per_node,
                node_limit,
                start=local_placement,
                target_imbalance=node_target,
            )
        placement[node] = experts[local_placement]

    return placement.ravel()
