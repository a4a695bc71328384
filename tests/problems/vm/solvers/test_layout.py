"""The arrays on which the searches work, checked against the reference."""

import numpy as np
import pytest

from allocenv.problems.vm.solvers.layout import (
    ACTIVE,
    BIN,
    FIRST,
    NEXT,
    VARIANT,
    build_layout,
)
from allocenv.problems.vm.solvers.moves import apply_move, is_legal, leave_gain, move_gain, objective_at
from tests.reference import vm_reference as reference
from tests.support.vm_examples import compiled_objective_of, random_cluster, two_node_cluster

OBJECTIVES = (
    "cpu:16",
    "cpu:16x2",
    "empty",
    "0.7*cpu:8 + 0.3*memory:16",
    "cpu:8 + 0.5*cpu:12 + 0.2*disk:3 + 0.1*empty",
    "cpu:20x2 + cpu:8 + empty",
    "balance",
    "fill",
    "0.5*fill + cpu:8",
    "cpu:16 + 0.5*balance",
)


@pytest.mark.parametrize("objective", OBJECTIVES)
@pytest.mark.parametrize("n_cells", [1, 2, 3])
def test_legal_moves_gains_and_the_objective_match_the_reference(objective, n_cells):
    rng = np.random.default_rng(n_cells)
    for _ in range(3):
        cluster = random_cluster(rng, n_pms=3, n_vms=7, n_cells=n_cells)
        compiled_objective = compiled_objective_of(cluster, objective, move_price=0.25)
        layout = build_layout(cluster, compiled_objective)
        places = reference.home(cluster)

        for _ in range(4):
            moves = reference.legal_moves(cluster, places)
            assert [move for move in reference.all_moves(cluster) if is_legal(layout, *move)] == moves
            if not moves:
                break

            move = moves[rng.integers(len(moves))]
            objective_before, _ = objective_at(layout)
            gain = move_gain(layout, *move)
            apply_move(layout, *move)
            places = reference.with_move(places, *move)

            expected = reference.objective(cluster, compiled_objective, places)
            assert objective_at(layout) == pytest.approx(
                (expected, reference.price(cluster, compiled_objective, places)), abs=1e-12
            )
            assert objective_before - layout.unit * gain == pytest.approx(expected, abs=1e-12)
            assert reference.as_places(layout.vms[:, BIN], layout.vms[:, VARIANT]) == places


def linked_vms(layout, pm):
    vms = []
    vm = layout.pms[pm, FIRST]
    while vm >= 0:
        vms.append(vm)
        vm = layout.vms[vm, NEXT]
    return vms


def test_the_linked_list_of_a_machine_holds_its_movable_vms():
    rng = np.random.default_rng(5)
    cluster = random_cluster(rng, n_pms=3, n_vms=8)
    layout = build_layout(cluster, compiled_objective_of(cluster))

    for _ in range(20):
        moves = [move for move in reference.all_moves(cluster) if is_legal(layout, *move)]
        apply_move(layout, *moves[rng.integers(len(moves))])

    for pm in range(cluster.n_pms):
        expected = np.flatnonzero((layout.vms[:, BIN] == pm) & layout.movable)
        assert sorted(linked_vms(layout, pm)) == expected.tolist()


def test_gains_are_counted_in_chunks_of_the_most_valuable_term():
    cluster = two_node_cluster(2, [(0, (0,), 28)])
    free_cores = 16 + 44 + 44 + 44
    n_chunks = 1 + 2 + 2 + 2

    layout = build_layout(cluster, compiled_objective_of(cluster, "cpu:16"))

    assert layout.unit == pytest.approx(16 / free_cores)
    assert objective_at(layout)[0] == pytest.approx(1 - 16 * n_chunks / free_cores)
    assert leave_gain(layout, 0) == 1  # 44 cores hold one chunk more than 16
    assert layout.pms[:, ACTIVE].tolist() == [1, 1]


def test_an_objective_in_too_fine_a_unit_is_refused():
    cluster = two_node_cluster(1, [(0, (0,), 1)], cores=40_000)
    with pytest.raises(ValueError, match="coarser unit"):
        build_layout(cluster, compiled_objective_of(cluster, "cpu:0.001"))
