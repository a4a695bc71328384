"""Ejection against its reference, on clusters larger than its shortlist, and within its limits."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.vm.cluster.cluster import PM, VM, Waiting
from allocenv.problems.vm.pending import build_with_waiting, waiting_mask
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.solvers.packing.chains import MAX_MACHINES
from allocenv.problems.vm.solvers.packing.ejection import eject
from allocenv.problems.vm.solvers.registry import PENDING_SOLVERS
from tests.reference import vm_reference as reference
from tests.reference.vm_ejection_reference import fewest_victims, greedy_targets

CORES = 16
NO_LIMIT = 1000


def cluster_of(machines, waiting, pinned=()):
    """Return a cluster with placeholders, given the cores of each machine's VMs, and those of the waiting VMs."""
    pms = [PM(f"pm{pm}", ({"cpu": CORES},)) for pm in range(len(machines))]
    vms = [
        VM(f"vm{pm}-{index}", f"pm{pm}", (0,), {"cpu": cores}, movable=pm not in pinned)
        for pm, sizes in enumerate(machines)
        for index, cores in enumerate(sizes)
    ]
    entries = [Waiting(VM(f"new{index}", "", (0,), {"cpu": cores})) for index, cores in enumerate(waiting)]
    return build_with_waiting("test", pms, vms, [], {}, entries).with_placeholders


def checked_moves(cluster, seconds=np.inf):
    weights = planning_problem(cluster, "pending", NO_LIMIT).compiled_objective
    moves = eject(cluster, weights, NO_LIMIT, NO_LIMIT, seconds)
    reference.replay(cluster, moves)  # asserts that every move is legal
    return moves


@pytest.mark.slow
@settings(max_examples=200)
@given(seed=st.integers(0, 10**6))
def test_one_victim_is_enough_exactly_where_it_is_for_the_reference(seed):
    rng = np.random.default_rng(seed)
    sizes = rng.integers(1, 8, size=(4, 4))
    machines = [row[row.cumsum() <= CORES].tolist() for row in sizes]
    cluster = cluster_of(machines, waiting=[int(rng.integers(3, 12))], pinned=[int(rng.integers(8))])

    n_moves = len(checked_moves(cluster))

    n_victims = fewest_victims(cluster, cluster.n_vms - 1, max_victims=1)
    if n_victims is None:
        assert n_moves == 0 or n_moves > 2
    else:
        assert n_moves == n_victims + 1


@pytest.mark.parametrize(
    ("machines", "n_moves"),
    [
        ([[4, 4, 8], [12], [12]], 3),  # two victims
        ([[3, 3, 2, 8], [13], [13], [14]], 4),  # three victims
        ([[6, 8], [3, 10], [13]], 3),  # a victim that ejects another VM
    ],
)
def test_longer_chains_are_found(machines, n_moves):
    assert len(checked_moves(cluster_of(machines, waiting=[8]))) == n_moves


def test_machines_that_lack_little_but_cannot_make_room_do_not_crowd_out_one_that_can():
    n_pinned = 2 * MAX_MACHINES
    cluster = cluster_of([[9]] * n_pinned + [[7, 8]], waiting=[8], pinned=range(n_pinned))

    assert checked_moves(cluster)[-1, 1] == n_pinned


def test_the_machine_that_lacks_least_is_found_among_many():
    n_full = 2 * MAX_MACHINES
    cluster = cluster_of([[8, 8]] * n_full + [[1, 8], [15]], waiting=[8])

    assert checked_moves(cluster)[:, 1].tolist() == [n_full + 1, n_full]


def test_without_time_it_still_follows_the_greedy_rule():
    assert len(checked_moves(cluster_of([[4, 6], [10], [13]], waiting=[3, 10]), seconds=0.0)) == 3
    assert len(checked_moves(cluster_of([[6, 8], [3, 10], [13]], waiting=[8]), seconds=0.0)) == 0  # needs a chain


@pytest.mark.parametrize("seconds", [0.0, np.inf])
def test_any_number_of_small_vms_can_make_way(seconds):
    assert len(checked_moves(cluster_of([[1] * 12] * 4, waiting=[14]), seconds)) == 10 + 1


@pytest.mark.slow
@settings(max_examples=200)
@given(seed=st.integers(0, 10**6))
def test_the_greedy_rule_makes_the_moves_of_its_reference(seed):
    rng = np.random.default_rng(seed)
    machines = [row[row.cumsum() <= CORES].tolist() for row in rng.integers(1, 6, size=(5, 5))]
    size = int(rng.integers(3, 15))

    moves = checked_moves(cluster_of(machines, waiting=[size]), seconds=0.0)

    assert moves[:, 1].tolist() == greedy_targets(machines, size, CORES)


def test_the_steps_of_vms_that_stay_waiting_are_not_spent_on_migrations():
    cluster = cluster_of([[1, 8]] * 6, waiting=[8] * 5)
    problem = planning_problem(cluster, "pending", max_moves=2)

    solution = PENDING_SOLVERS["ejection"].solver(problem, cluster, SolverOptions(10.0, np.random.default_rng(0)))

    assert np.count_nonzero(~waiting_mask(cluster)[solution.actions[:, 0]]) == 2


@pytest.mark.parametrize(("max_moves", "n_placed"), [(1, 0), (2, 1), (3, 1), (4, 2), (5, 2)])
def test_it_places_only_as_many_vms_as_max_moves_allows(max_moves, n_placed):
    """Each VM takes two moves: one that makes room, and its own."""
    cluster = cluster_of([[1, 8]] * 6, waiting=[8] * 5)
    weights = planning_problem(cluster, "pending", NO_LIMIT).compiled_objective

    moves = eject(cluster, weights, max_moves, max_migrations=NO_LIMIT)

    assert len(moves) == 2 * n_placed
