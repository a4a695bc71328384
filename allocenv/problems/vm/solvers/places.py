"""Index of places by free amount, to draw a random place with room in constant time.

A place is one way in which a machine can hold a VM, `(pm << bits) + variant`. Places for VMs with the same number of
nodes form a class. Places are sorted by the free amount of the scarcest resource, the minimum over the place's cells.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import LongArray
from allocenv.jit import kernel
from allocenv.problems.vm.cluster import INT_MAX, Cluster
from allocenv.problems.vm.solvers.layout import ACTIVE, Layout

BUCKETS = 64


class Places(NamedTuple):
    """Places of each class, sorted by bucket in ascending order. Only `put` modifies them."""

    class_of: LongArray  # [S]  class of the shape's places
    need: LongArray  # [S]  bucket of the shape's demand on the scarcest resource
    rows: LongArray  # [classes, V, cells]  rows of the scarcest resource, or -1
    n_variants: LongArray  # [classes]
    bits: LongArray  # [classes]
    shift: LongArray  # [classes]  bucket = free amount >> shift
    order: LongArray  # [classes, places]
    rank: LongArray  # [classes, places]  position in `order`, or -1: on an inactive machine
    bucket: LongArray  # [classes, places]
    start: LongArray  # [classes, BUCKETS + 1]  start of each bucket in `order`; last: number of places


def places_of(cluster: Cluster, layout: Layout) -> Places:
    """Build the index of the layout's places."""
    classes = np.unique(cluster.shape_nodes) if len(cluster.shape_nodes) else np.zeros(1, np.int64)
    class_of = np.searchsorted(classes, cluster.shape_nodes).astype(np.int64)
    n_variants = np.array([len(cluster.variants[nodes]) for nodes in classes], np.int64)
    rows = np.full((len(classes), int(n_variants.max()), max(1, int(classes.max()))), -1, np.int64)
    shift = np.zeros(len(classes), np.int64)
    need = np.zeros(len(class_of), np.int64)
    for i, nodes in enumerate(classes):
        row, stride = _deciding(cluster, int(nodes))
        if row < 0:
            continue
        for v, cells in enumerate(cluster.variants[nodes]):
            mine = [row + k * stride for k in cells] or [row]
            rows[i, v, : len(mine)] = mine
        largest = layout.capacity[:, rows[i][rows[i] >= 0]].max()  # cells may be unequal
        shift[i] = max(0, int(largest).bit_length() - 6)
        shapes = np.flatnonzero(class_of == i)
        need[shapes] = layout.demand[shapes, :, row].max(axis=1) >> shift[i]
    bits = np.array([int(n - 1).bit_length() for n in n_variants], np.int64)
    size = layout.room.shape[0] << int(bits.max())
    places = Places(
        class_of=class_of,
        need=need,
        rows=rows,
        n_variants=n_variants,
        bits=bits,
        shift=shift,
        order=np.zeros((len(classes), size), np.int64),
        rank=np.full((len(classes), size), -1, np.int64),
        bucket=np.zeros((len(classes), size), np.int64),
        start=np.zeros((len(classes), BUCKETS + 1), np.int64),
    )
    _sort(places, layout)
    return places


def _deciding(cluster: Cluster, nodes: int) -> tuple[int, int]:
    """Return the row of the scarcest resource on cell 0, and its stride between cells; row -1 if there is none."""
    c, cells = len(cluster.cell_resources), cluster.n_cells * len(cluster.cell_resources)
    offered = np.maximum(cluster.capacity[:, cluster.active].sum(axis=1, dtype=np.int64), 1)
    share = cluster.used[:, cluster.active].sum(axis=1) / offered
    if nodes > 0 and c > 0:
        return int(share[:cells].reshape(-1, c).sum(axis=0).argmax()), c
    if len(share) > cells:
        return cells + int(share[cells:].argmax()), 0
    return -1, 0


def _sort(places: Places, layout: Layout) -> None:
    """Compute `order`, `rank`, `bucket` and `start` from scratch."""
    pms = np.flatnonzero(layout.pms[:, ACTIVE])
    for i, n in enumerate(places.n_variants):
        rows = places.rows[i, :n]
        free = np.where(rows < 0, INT_MAX, layout.room[pms][:, np.maximum(rows, 0)]).min(2)  # [active, variants]
        bucket = np.where(rows[:, 0] < 0, 0, np.minimum(free >> places.shift[i], BUCKETS - 1)).ravel()
        place = ((pms[:, None] << places.bits[i]) + np.arange(n)).ravel()
        order = np.argsort(bucket, kind="stable")
        places.bucket[i, place] = bucket
        places.order[i, : len(place)] = place[order]
        places.rank[i, place[order]] = np.arange(len(place))
        places.start[i] = np.searchsorted(bucket[order], np.arange(BUCKETS + 1))


@kernel
def _bucket_of(p, room, i, pm, variant):
    """Return the current bucket of a place of class i."""
    if p.rows[i, variant, 0] < 0:
        return 0
    least = room[pm, p.rows[i, variant, 0]]
    for k in range(1, p.rows.shape[2]):
        if p.rows[i, variant, k] >= 0:
            least = min(least, room[pm, p.rows[i, variant, k]])
    return min(least >> p.shift[i], BUCKETS - 1)


@kernel
def put(p, room, pm):
    """Re-sort the machine's places after its free amounts have changed."""
    for i in range(p.n_variants.size):
        for variant in range(p.n_variants[i]):
            place = (pm << p.bits[i]) + variant
            new = _bucket_of(p, room, i, pm, variant)
            while p.bucket[i, place] < new:  # swap with the last of its bucket, whose end moves down
                p.bucket[i, place] += 1
                p.start[i, p.bucket[i, place]] -= 1
                _swap(p, i, p.rank[i, place], p.start[i, p.bucket[i, place]])
            while p.bucket[i, place] > new:  # swap with the first of its bucket, whose start moves up
                _swap(p, i, p.rank[i, place], p.start[i, p.bucket[i, place]])
                p.start[i, p.bucket[i, place]] += 1
                p.bucket[i, place] -= 1


@kernel
def _swap(p, i, a, b):
    first, second = p.order[i, a], p.order[i, b]
    p.order[i, a], p.order[i, b] = second, first
    p.rank[i, first], p.rank[i, second] = b, a
