"""`order_moves`, which turns a target assignment into a sequence of legal moves."""

import numpy as np
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.problems.vm.solvers.ordering import order_moves
from tests.reference import vm_reference as reference
from tests.support.vm_examples import compiled_objective_of, random_cluster, two_node_cluster

# On two nearly full machines, the VMs of 30 and 40 cores should trade places, but neither fits beside the other.
DEADLOCKED_VMS = [(0, (0,), 30), (0, (1,), 44), (1, (0,), 40), (1, (1,), 44)]
DEADLOCKED_TARGET = ((1, 0), (0, 1), (0, 0), (1, 1))


def order(cluster, target, max_moves=None):
    """Return the moves towards a target, which gives the (machine, variant) of each VM."""
    bin_of, variant_of = np.array(target, np.int32).T.copy()
    return order_moves(cluster, compiled_objective_of(cluster), bin_of, variant_of, max_moves)


def random_walk(cluster, rng, n_steps):
    places = reference.home(cluster)
    for _ in range(n_steps):
        moves = reference.legal_moves(cluster, places)
        if not moves:
            break
        places = reference.with_move(places, *moves[rng.integers(len(moves))])
    return places


def without_identities(cluster, places):
    """Return an assignment in a form that does not change when interchangeable VMs trade places."""
    return sorted(
        (
            int(cluster.shape_of[vm]),
            int(cluster.class_of[vm]),
            float(cluster.cost[vm]),
            cluster.group_of[vm].tolist(),
            bool(cluster.movable[vm]),
            place,
        )
        for vm, place in enumerate(places)
    )


@settings(max_examples=60, derandomize=True)
@given(st.integers(0, 2**32 - 1))
def test_moves_towards_a_random_target_are_legal_and_reach_it_if_enough_are_allowed(seed):
    rng = np.random.default_rng(seed)
    cluster = random_cluster(rng, n_pms=3, n_vms=7, n_cells=int(rng.integers(1, 3)))
    target = random_walk(cluster, rng, n_steps=int(rng.integers(1, 8)))
    n_displaced = sum(place != start for place, start in zip(target, reference.home(cluster), strict=True))
    max_moves = None if rng.random() < 0.5 else int(rng.integers(n_displaced + 3))

    moves = order(cluster, target, max_moves)

    places = reference.replay(cluster, moves)
    assert len(moves) <= (n_displaced if max_moves is None else max_moves)
    if max_moves is not None and max_moves >= 2 * n_displaced:  # every VM may step aside once
        assert without_identities(cluster, places) == without_identities(cluster, target)


def test_interchangeable_vms_do_not_trade_places():
    cluster = two_node_cluster(2, [(0, (0,), 8), (1, (0,), 8), (1, (1,), 4)])

    moves = order(cluster, target=[(1, 0), (0, 0), (0, 1)])

    assert moves.tolist() == [[2, 0, 1]]


def test_a_chain_of_interchangeable_vms_becomes_one_move():
    """Each VM should go to the next machine. It is enough that the first goes to the last."""
    cluster = two_node_cluster(4, [(0, (0,), 8), (1, (0,), 8), (2, (0,), 8)])

    moves = order(cluster, target=[(1, 0), (2, 0), (3, 0)])

    assert len(moves) == 1
    assert sorted(pm for pm, _ in reference.replay(cluster, moves)) == [1, 2, 3]


def test_a_move_waits_until_its_target_has_room():
    """The first node of machine 1 is full until its VM leaves for machine 2."""
    cluster = two_node_cluster(3, [(0, (0,), 8), (1, (0,), 44)])

    moves = order(cluster, target=[(1, 0), (2, 0)])

    assert moves.tolist() == [[1, 2, 0], [0, 1, 0]]


def test_a_deadlock_is_resolved_by_an_extra_move_to_a_free_machine():
    cluster = two_node_cluster(3, DEADLOCKED_VMS)

    moves = order(cluster, DEADLOCKED_TARGET, max_moves=3)

    assert len(moves) == 3
    assert reference.replay(cluster, moves) == DEADLOCKED_TARGET


def test_deadlocked_moves_are_dropped_if_no_machine_is_free():
    cluster = two_node_cluster(2, DEADLOCKED_VMS)
    assert len(order(cluster, DEADLOCKED_TARGET, max_moves=5)) == 0


def test_moves_that_gain_a_chunk_come_first():
    """VM 0 leaves 16 free cores behind, which are a new chunk. VM 1 frees none."""
    cluster = two_node_cluster(3, [(0, (0,), 8), (1, (0,), 8), (0, (0,), 28), (1, (0,), 4), (2, (0,), 28)])

    moves = order(cluster, target=[(2, 0), (2, 0), (0, 0), (1, 0), (2, 0)])

    assert moves[:, 0].tolist() == [0, 1]
