"""An index of places by their free amount, from which a random place with room can be drawn in constant time.

A place is one way in which a machine can hold a VM, numbered `(pm << variant_bits) + variant`. Shapes that take the
same number of cells have the same places, and form a *family*. A family's places are sorted into buckets by the free
amount of the scarcest resource, taking the minimum over the place's cells.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.jit import by_address, kernel
from allocenv.problems.vm.cluster import INT_MAX, Cluster
from allocenv.problems.vm.solvers.layout import ACTIVE, Layout

BUCKET_BITS = 6
N_BUCKETS = 2**BUCKET_BITS
NO_RESOURCE = -1


@by_address
class PlaceIndex(NamedTuple):
    """The places of F families, in ascending order of their buckets. `update_places` keeps it up to date."""

    family_of: LongArray  # [S]
    min_bucket: LongArray  # [S]  the places in lower buckets have no room for the shape
    resources: LongArray  # [F, V, cells]  the scarcest resource on each cell of a variant, padded with NO_RESOURCE
    n_variants: LongArray  # [F]
    variant_bits: LongArray  # [F]
    shift: LongArray  # [F]  bucket = free amount >> shift
    order: LongArray  # [F, places]  the places on active machines
    rank: LongArray  # [F, places]  the position of each place in `order`; -1 on inactive machines
    bucket: LongArray  # [F, places]
    start: LongArray  # [F, N_BUCKETS + 1]  where each bucket starts in `order`, followed by the number of places


def build_place_index(cluster: Cluster, layout: Layout) -> PlaceIndex:
    """Return the index of the layout's places."""
    cells_taken = np.unique(cluster.shape_nodes) if len(cluster.shape_nodes) else np.zeros(1, np.int64)  # [F]
    n_families = len(cells_taken)
    family_of = np.searchsorted(cells_taken, cluster.shape_nodes).astype(np.int64)

    n_variants = np.array([len(cluster.variants[n_cells]) for n_cells in cells_taken], np.int64)
    variant_bits = np.array([int(count - 1).bit_length() for count in n_variants], np.int64)
    n_places = cluster.n_pms << int(variant_bits.max())
    max_cells = max(1, int(cells_taken.max()))

    index = PlaceIndex(
        family_of=family_of,
        min_bucket=np.zeros(len(family_of), np.int64),
        resources=np.full((n_families, int(n_variants.max()), max_cells), NO_RESOURCE, np.int64),
        n_variants=n_variants,
        variant_bits=variant_bits,
        shift=np.zeros(n_families, np.int64),
        order=np.zeros((n_families, n_places), np.int64),
        rank=np.full((n_families, n_places), -1, np.int64),
        bucket=np.zeros((n_families, n_places), np.int64),
        start=np.zeros((n_families, N_BUCKETS + 1), np.int64),
    )
    for family, n_cells in enumerate(cells_taken.tolist()):
        _define_buckets(index, cluster, layout, family, n_cells)
        _sort_places(index, layout, family)
    return index


def _define_buckets(index: PlaceIndex, cluster: Cluster, layout: Layout, family: int, n_cells: int) -> None:
    """Set the family's `resources` and `shift`, and the `min_bucket` of its shapes."""
    resource, stride = _scarcest_resource(cluster, n_cells)
    if resource == NO_RESOURCE:
        return

    resources = index.resources[family]
    for variant, cells in enumerate(cluster.variants[n_cells]):
        rows = [resource + cell * stride for cell in cells] or [resource]
        resources[variant, : len(rows)] = rows

    max_capacity = layout.capacity[:, resources[resources != NO_RESOURCE]].max()  # cells may be unequal
    index.shift[family] = max(0, int(max_capacity).bit_length() - BUCKET_BITS)

    shapes = np.flatnonzero(index.family_of == family)
    index.min_bucket[shapes] = layout.demand[shapes, :, resource].max(axis=1) >> index.shift[family]


def _scarcest_resource(cluster: Cluster, n_cells: int) -> tuple[int, int]:
    """Return the most utilised resource for VMs that span `n_cells` cells: its row on cell 0, and its stride."""
    capacity = np.maximum(cluster.capacity[:, cluster.active].sum(axis=1, dtype=np.int64), 1)
    utilisation = cluster.used[:, cluster.active].sum(axis=1) / capacity
    cell_utilisation = utilisation[: cluster.n_cell_rows]
    host_utilisation = utilisation[cluster.n_cell_rows :]

    stride = len(cluster.cell_resources)
    if n_cells > 0 and stride > 0:
        return int(cell_utilisation.reshape(-1, stride).sum(axis=0).argmax()), stride
    if len(host_utilisation):
        return cluster.n_cell_rows + int(host_utilisation.argmax()), 0
    return NO_RESOURCE, 0


def _sort_places(index: PlaceIndex, layout: Layout, family: int) -> None:
    """Compute the family's `order`, `rank`, `bucket` and `start` from scratch."""
    pms = np.flatnonzero(layout.pms[:, ACTIVE])
    n_variants = index.n_variants[family]
    places = ((pms[:, None] << index.variant_bits[family]) + np.arange(n_variants)).ravel()

    resources = index.resources[family, :n_variants]
    free_per_cell = np.where(resources == NO_RESOURCE, INT_MAX, layout.free[pms][:, np.maximum(resources, 0)])
    buckets = np.minimum(free_per_cell.min(axis=2) >> index.shift[family], N_BUCKETS - 1)  # [pms, variants]
    buckets = np.where(resources[:, 0] == NO_RESOURCE, 0, buckets).ravel()

    order = np.argsort(buckets, kind="stable")
    index.bucket[family, places] = buckets
    index.order[family, : len(places)] = places[order]
    index.rank[family, places[order]] = np.arange(len(places))
    index.start[family] = np.searchsorted(buckets[order], np.arange(N_BUCKETS + 1))


@kernel
def update_places(index: PlaceIndex, free: IntArray, pm: int) -> None:
    """Move the machine's places to their new buckets after its free amounts, [N, R], have changed."""
    for family in range(index.n_variants.size):
        for variant in range(index.n_variants[family]):
            place = (pm << index.variant_bits[family]) + variant
            bucket = index.bucket[family, place]
            new_bucket = _bucket_of(index, free, family, pm, variant)

            # A place crosses one boundary at a time: it swaps with the place at the boundary, which then shifts.
            while bucket < new_bucket:
                bucket += 1
                index.start[family, bucket] -= 1
                _swap(index, family, index.rank[family, place], index.start[family, bucket])
            while bucket > new_bucket:
                _swap(index, family, index.rank[family, place], index.start[family, bucket])
                index.start[family, bucket] += 1
                bucket -= 1
            index.bucket[family, place] = bucket


@kernel
def _bucket_of(index: PlaceIndex, free: IntArray, family: int, pm: int, variant: int) -> int:
    if index.resources[family, variant, 0] < 0:
        return 0

    min_free = free[pm, index.resources[family, variant, 0]]
    for i in range(1, index.resources.shape[2]):
        resource = index.resources[family, variant, i]
        if resource >= 0:
            min_free = min(min_free, free[pm, resource])

    bucket: int = min(min_free >> index.shift[family], N_BUCKETS - 1)
    return bucket


@kernel
def _swap(index: PlaceIndex, family: int, rank: int, other_rank: int) -> None:
    place = index.order[family, rank]
    other_place = index.order[family, other_rank]
    index.order[family, rank] = other_place
    index.order[family, other_rank] = place
    index.rank[family, place] = other_rank
    index.rank[family, other_place] = rank
