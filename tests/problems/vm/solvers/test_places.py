"""The place index, which sorts the targets of a VM into buckets by their free resources."""

from itertools import product

import numpy as np
import pytest

from allocenv.core.resource_state import has_room_in
from allocenv.problems.vm.solvers.layout import BIN, build_layout
from allocenv.problems.vm.solvers.moves import apply_move, is_legal
from allocenv.problems.vm.solvers.places import N_BUCKETS, build_place_index, update_places
from tests.reference import vm_reference as reference
from tests.support.vm_examples import random_cluster, rules_of


def assert_sorted_by_bucket(index, cluster):
    for family, n_variants in enumerate(index.n_variants):
        starts = index.start[family]
        n_places = starts[N_BUCKETS]
        order = index.order[family, :n_places]

        assert n_places == cluster.active.sum() * n_variants
        assert (index.rank[family, order] == np.arange(n_places)).all()
        assert (np.diff(index.bucket[family, order]) >= 0).all()
        for bucket in range(N_BUCKETS):
            assert (index.bucket[family, order[starts[bucket] : starts[bucket + 1]]] == bucket).all()


def assert_no_place_with_room_is_skipped(index, cluster, layout):
    """A search for a VM's target starts at the minimum bucket of its shape."""
    for shape, n_variants in enumerate(cluster.n_variants):
        family = index.family_of[shape]
        starts = index.start[family]
        candidates = index.order[family, starts[index.min_bucket[shape]] : starts[N_BUCKETS]].tolist()

        for pm, variant in product(np.flatnonzero(cluster.active), range(n_variants)):
            if has_room_in(layout.free, layout.demand, pm, shape, -1, variant):
                place = (int(pm) << int(index.variant_bits[family])) + variant
                assert place in candidates


@pytest.mark.parametrize("n_cells", [1, 2, 3])
def test_the_index_stays_sorted_and_complete_through_random_moves(n_cells):
    rng = np.random.default_rng(n_cells)
    cluster = random_cluster(rng, n_pms=4, n_vms=12, n_cells=n_cells)
    layout = build_layout(cluster, rules_of(cluster))
    index = build_place_index(cluster, layout)

    for _ in range(15):
        moves = [move for move in reference.all_moves(cluster) if is_legal(layout, *move)]
        vm, target, variant = moves[rng.integers(len(moves))]
        source = int(layout.vms[vm, BIN])

        apply_move(layout, vm, target, variant)
        update_places(index, layout.free, source)
        update_places(index, layout.free, target)

        assert_sorted_by_bucket(index, cluster)
        assert_no_place_with_room_is_skipped(index, cluster, layout)
