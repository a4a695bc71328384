"""How each export style moves the pods of Kubernetes, and the pods that it therefore has to leave in place."""

from collections.abc import Mapping
from dataclasses import replace

import numpy as np

from allocenv.problems.vm.cluster.cluster import EVICTION, LIVE_MIGRATION, Cluster
from allocenv.problems.vm.readers.pinning import UNEVEN_SPREAD

METHODS = {"kubectl": EVICTION, "virtctl": LIVE_MIGRATION}  # by style

# Why a pod that needs this method stays, worded to follow a count.
_PIN_REASONS = {
    EVICTION: "can only move by an eviction (see --export kubectl)",
    LIVE_MIGRATION: "run a KubeVirt VM, which an eviction may shut down (see --export virtctl)",
}


def pin_for_style(snapshot: Cluster, style: str | None) -> Cluster:
    """Return the snapshot in which only those pods may move that the export style can move safely."""
    if style not in METHODS or not snapshot.owners:
        return snapshot

    reasons = {}
    for pod, is_movable in zip(snapshot.vm_ids, snapshot.movable.tolist(), strict=True):
        method = snapshot.owners[pod].method
        may_move = is_movable or snapshot.pin_reasons.get(pod) == UNEVEN_SPREAD  # a repair would release it
        if may_move and method != METHODS[style]:
            reasons[pod] = _PIN_REASONS[method]
    if not reasons:
        return snapshot
    return replace(_pin(snapshot, reasons), tightened=(*snapshot.tightened, f"moves by {METHODS[style]} only"))


def _pin(cluster: Cluster, reasons: Mapping[str, str]) -> Cluster:
    return replace(
        cluster,
        movable=cluster.movable & np.array([pod not in reasons for pod in cluster.vm_ids]),
        pin_reasons={**cluster.pin_reasons, **reasons},
        with_placeholders=None if cluster.with_placeholders is None else _pin(cluster.with_placeholders, reasons),
    )
