"""Places sorted by what is free."""

import numpy as np
import pytest

from allocenv.core.resource_state import has_room_in
from allocenv.problems.vm.objective import Objective, compile_rules
from allocenv.problems.vm.solvers.layout import BIN, build_layout
from allocenv.problems.vm.solvers.moves import apply_move, is_legal
from allocenv.problems.vm.solvers.places import N_BUCKETS, build_place_index, update_places
from tests.reference import vm_reference as reference
from tests.support.vm_examples import random_cluster


@pytest.mark.parametrize("n_cells", [1, 2, 3])
def test_every_place_with_room_lies_beyond_the_bucket_of_what_is_needed(n_cells):
    rng = np.random.default_rng(n_cells)
    cluster = random_cluster(rng, n_pms=4, n_vms=12, n_cells=n_cells)
    rules = compile_rules(Objective.parse("cpu:16"), n_cells, cluster.cell_resources, cluster.host_resources)
    layout = build_layout(cluster, rules)
    places = build_place_index(cluster, layout)
    for _ in range(15):
        moves = [
            (vm, *place)
            for vm in range(cluster.n_vms)
            for place in reference.destinations(cluster, vm)
            if is_legal(layout, vm, *place)
        ]
        vm, pm, variant = moves[rng.integers(len(moves))]
        source = int(layout.vms[vm, BIN])
        apply_move(layout, vm, pm, variant)
        update_places(places, layout.free, source)
        update_places(places, layout.free, pm)
        for i in range(len(places.n_variants)):
            n = places.start[i, N_BUCKETS]
            assert n == cluster.active.sum() * places.n_variants[i]
            order = places.order[i, :n]
            assert (places.rank[i, order] == np.arange(n)).all()
            assert (np.diff(places.bucket[i, order]) >= 0).all()
            for bucket in range(N_BUCKETS):
                inside = order[places.start[i, bucket] : places.start[i, bucket + 1]]
                assert (places.bucket[i, inside] == bucket).all()
        for shape in range(len(cluster.shape_nodes)):
            i = places.family_of[shape]
            beyond = set(
                places.order[i, places.start[i, places.min_bucket[shape]] : places.start[i, N_BUCKETS]].tolist()
            )
            for pm in np.flatnonzero(cluster.active):
                for variant in range(cluster.n_variants[shape]):
                    if has_room_in(layout.free, layout.demand, pm, shape, -1, variant):
                        assert (int(pm) << int(places.variant_bits[i])) + variant in beyond
