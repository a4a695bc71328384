"""Annealing keeps all rules of a cluster, and finds what brute force finds."""

import numpy as np
import pytest

from allocenv.core.solving import clock
from allocenv.problems.vm.solvers import annealing
from allocenv.problems.vm.solvers.annealing import anneal
from allocenv.problems.vm.solvers.layout import BIN, VARIANT, build_layout, copy_layout
from tests.reference import vm_reference as reference
from tests.support.vm_examples import compiled_objective_of, random_cluster, two_node_cluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("n_cells", [1, 2, 3])
def test_every_placement_of_a_hot_walk_can_be_reached_and_has_the_gain_that_it_keeps(n_cells):
    """A hot walk tries cycles and switches in both directions, which `anneal` would hide by dropping moves."""
    rng = np.random.default_rng(n_cells)
    max_moves = 12
    for seed in range(15):
        cluster = random_cluster(rng, n_pms=4, n_vms=14 * n_cells, n_cells=n_cells)
        cluster.group_limit[:] = 1  # with more in a rack, the order is not sure to be legal
        objective = compiled_objective_of(cluster, "cpu:8")
        home = build_layout(cluster, objective)
        layout = copy_layout(home)
        walk = annealing._start_walk(cluster, max_moves, seed)

        for _ in range(10):
            annealing._run_stage(layout, layout, home, walk, 5.0, 0.0)
            vms = walk.displaced_vms[: walk.n_displaced[annealing.CURRENT]]
            moves = np.column_stack([vms, layout.vms[vms, BIN], layout.vms[vms, VARIANT]])

            places = reference.replay(cluster, annealing._in_legal_order(cluster, moves))

            decrease = reference.value(cluster, objective) - reference.objective(cluster, objective, places)
            assert decrease == pytest.approx(walk.gain[annealing.CURRENT] * reference.reward_unit(cluster, objective))


@pytest.mark.parametrize(("move_price", "min_share"), [(0.0, 0.9), (0.4, 0.75)])
def test_it_usually_finds_the_optimum_of_a_small_cluster_and_never_loses(move_price, min_share):
    """With a high price, the potential can hide a move that only just pays."""
    rng = np.random.default_rng(1)
    n_improvable = 0
    n_optimal = 0
    for seed in range(30):
        cluster = random_cluster(rng, n_pms=3, n_vms=9)
        objective = compiled_objective_of(cluster, move_price=move_price)
        optimum = reference.lowest_value(cluster, objective, reference.after_sequences(cluster, 2))

        moves = anneal(cluster, objective, max_moves=2, seconds=0.02, seed=seed)

        places = reference.replay(cluster, moves)
        reached = reference.objective(cluster, objective, places) + reference.price(cluster, objective, places)
        assert len(moves) <= 2
        assert reached <= reference.value(cluster, objective) + 1e-9
        if optimum < reference.value(cluster, objective) - 1e-9:
            n_improvable += 1
            n_optimal += reached < optimum + 1e-9

    assert n_optimal >= min_share * n_improvable > 10


def test_it_moves_a_vm_within_its_machine():
    cluster = two_node_cluster(1, [(0, (0,), 28), (0, (0,), 8), (0, (1,), 36)])

    assert anneal(cluster, compiled_objective_of(cluster), 5, seconds=0.01, seed=0).tolist() == [[1, 0, 1]]


def test_it_ends_at_the_time_limit_and_repeats_with_its_seed():
    cluster = random_cluster(np.random.default_rng(0), n_pms=20, n_vms=100)

    plans = [anneal(cluster, compiled_objective_of(cluster), 20, 0.02, seed).tolist() for seed in (0, 0, 1)]

    assert plans[0] == plans[1] != plans[2]
    assert clock.now() == pytest.approx(3 * 0.02, rel=0.1)
