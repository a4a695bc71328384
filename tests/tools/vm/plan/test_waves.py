"""Moves of one wave may run at the same time, and all waves together reach the placement of the plan."""

from collections import Counter

import numpy as np
import pytest

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Group
from allocenv.problems.vm.reward.objective import Objective, compile_objective
from allocenv.tools.vm.plan.waves import assign_waves
from tests.reference import vm_reference as reference
from tests.support.small_clusters import random_cluster, random_moves


def waves(cluster, steps, **caps) -> list[int]:
    objective = compile_objective(Objective.parse("cpu:16"), cluster)
    return assign_waves(cluster, objective, steps, **caps)


def three_hosts(groups=()):
    """Hosts a, b, c of 8 cores: a holds two VMs of 4, b one of 4, c none."""
    pms = [PM(name, ({"cpu": 8000},)) for name in "abc"]
    vms = [
        VM("a1", "a", (0,), {"cpu": 4000}),
        VM("a2", "a", (0,), {"cpu": 4000}),
        VM("b1", "b", (0,), {"cpu": 4000}),
    ]
    return build_cluster("x", pms, vms, groups)


def test_a_move_into_freed_room_comes_one_wave_later() -> None:
    # b1 moves to a, where a1 must have left first.
    assert waves(three_hosts(), [(0, 2, 0), (2, 0, 0)]) == [1, 2]


def test_independent_moves_share_a_wave_up_to_the_cap() -> None:
    steps = [(0, 1, 0), (1, 2, 0)]  # a1 -> b, a2 -> c
    assert waves(three_hosts(), steps) == [1, 1]
    assert waves(three_hosts(), steps, wave_cap=1) == [1, 2]
    assert waves(three_hosts(), steps, host_cap=1) == [1, 2]  # both leave a


def test_a_vm_moves_at_most_once_per_wave() -> None:
    assert waves(three_hosts(), [(0, 1, 0), (0, 2, 0)]) == [1, 2]


def test_two_vms_of_a_group_never_hold_the_same_host_during_a_wave() -> None:
    # b1 leaves b, then a1 may come; c takes one of the two only.
    cluster = three_hosts([Group(("a1", "b1"))])
    assert waves(cluster, [(2, 2, 0), (0, 1, 0)]) == [1, 2]


def test_a_move_does_not_overtake_one_that_it_would_block() -> None:
    # a1 -> c, b1 -> a (waits for a1), a2 -> c: touches a, where b1's move is still due.
    assert waves(three_hosts(), [(0, 2, 0), (2, 0, 0), (1, 2, 0)]) == [1, 2, 2]


def test_a_change_of_node_on_a_full_host_is_a_wave_of_its_own() -> None:
    pms = [PM("a", ({"cpu": 8000},) * 2, {"gpu": 1000}), PM("b", ({"cpu": 8000},) * 2)]
    vms = [VM("v", "a", (0,), {"cpu": 4000}, {"gpu": 1000}), VM("w", "b", (0,), {"cpu": 4000})]
    cluster = build_cluster("x", pms, vms)

    assert waves(cluster, [(0, 0, 1), (1, 0, 0)]) == [1, 2]  # the only GPU cannot be held twice


def assert_wave_keeps_limits(cluster, moves, wave_cap, host_cap):
    assert 1 <= len(moves) <= wave_cap
    assert len({vm for vm, _, _ in moves}) == len(moves)

    hosts = [host for vm, target, _ in moves for host in {int(cluster.bin_of[vm]), target}]
    assert max(Counter(hosts).values()) <= host_cap

    # A migrating VM holds its old and its new place at once.
    held = cluster.used.copy()
    for vm, target, variant in moves:
        held[:, target] += cluster.demand[cluster.shape_of[vm], variant]

    assert len(moves) == 1 or (held <= cluster.capacity).all()


@pytest.mark.slow
@pytest.mark.parametrize(("wave_cap", "host_cap"), [(1, 1), (3, 1), (5, 2), (100, 100)])
@pytest.mark.parametrize("n_cells", [1, 2])
def test_waves_are_legal_in_any_order_and_reach_the_same_placement(wave_cap: int, host_cap: int, n_cells: int) -> None:
    largest_wave = 0
    for seed in range(8):
        rng = np.random.default_rng(seed)
        cluster = random_cluster(seed, n_pms=8, n_vms=40, n_cells=n_cells)
        moves = random_moves(cluster, seed, 14)
        wave_of = waves(cluster, moves, wave_cap=wave_cap, host_cap=host_cap)

        expected = cluster
        for move in moves:
            expected = reference.moved(expected, *move)

        for wave in range(1, max(wave_of) + 1):
            wave_moves = [move for move, number in zip(moves, wave_of, strict=True) if number == wave]
            assert_wave_keeps_limits(cluster, wave_moves, wave_cap, host_cap)
            largest_wave = max(largest_wave, len(wave_moves))

            for index in rng.permutation(len(wave_moves)):
                assert reference.is_legal(cluster, reference.home(cluster), *wave_moves[index])
                cluster = reference.moved(cluster, *wave_moves[index])

        assert np.array_equal(cluster.bin_of, expected.bin_of)
        assert np.array_equal(cluster.variant_of, expected.variant_of)

    assert largest_wave > 1 or wave_cap == 1


def test_caps_below_one_are_refused() -> None:
    with pytest.raises(ValueError, match="at least 1"):
        waves(three_hosts(), [(0, 1, 0)], wave_cap=0)
