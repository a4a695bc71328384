"""Exact rescheduling on clusters small enough to work out by hand."""

import numpy as np
import pytest

from allocenv.core.clock import counted, perf_counter
from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import PM, VM, Cluster, Group
from allocenv.problems.vm.instances.calibrated import calibrated_cluster, churned_cluster
from allocenv.problems.vm.instances.sources import real_snapshot
from allocenv.problems.vm.model import allocate_state, dimensions_of, reset_row
from allocenv.problems.vm.objective import Objective, Rules, coefficients_of, compile_rules, objective_of
from allocenv.problems.vm.solvers.exact import solve_exact
from allocenv.problems.vm.solvers.full_model import BUILD_SECONDS_PER_PLACE, common_step, solve_model
from allocenv.problems.vm.solvers.kinds import kinds_of, moves_between, placement_of
from allocenv.problems.vm.solvers.lattice import lattice_of
from allocenv.problems.vm.solvers.ordering import order_moves


def cluster_of(pms: int, vms: list[tuple[int, int, int]], cores: int = 16, groups=(), **fields) -> Cluster:
    """Machines with two cells of 16 cores; VMs are (machine, cell, cores)."""
    return build_cluster(
        "made up",
        [PM(f"pm{n}", ({"cpu": cores * 1000},) * 2) for n in range(pms)],
        [
            VM(f"vm{i}", f"pm{pm}", (cell,), {"cpu": size * 1000}, **{k: v[i] for k, v in fields.items()})
            for i, (pm, cell, size) in enumerate(vms)
        ],
        groups,
    )


def rules_of(cluster: Cluster, text: str = "cpu:16", **options) -> Rules:
    return compile_rules(
        Objective.parse(text), cluster.n_cells, cluster.cell_resources, cluster.host_resources, **options
    )


# Two cells hold a VM of 8 cores each, two are free: 48 cores free, 2 chunks of 16, rate 1 - 32/48 = 1/3.
# Bringing the VMs together frees a third chunk: rate 0.
HALVES = [(0, 0, 8), (1, 0, 8)]


def test_two_halves_are_brought_together():
    cluster = cluster_of(2, HALVES)
    found = solve_exact(cluster, rules_of(cluster), 1, 5.0)
    assert found.objective == pytest.approx(0.0)
    assert found.proven
    assert found.bound == pytest.approx(0.0)
    assert (found.bin_of != cluster.bin_of).sum() + (found.variant_of != cluster.variant_of).sum() == 1


def test_no_moves_leave_everything_as_it_is():
    cluster = cluster_of(2, HALVES)
    found = solve_exact(cluster, rules_of(cluster), 0, 5.0)
    assert found.objective == pytest.approx(1 / 3)
    assert found.proven
    assert (found.bin_of == cluster.bin_of).all()


def test_no_more_moves_are_made_than_gain_anything():
    cluster = cluster_of(2, HALVES)
    found = solve_exact(cluster, rules_of(cluster), 2, 5.0)
    assert ((found.bin_of != cluster.bin_of) | (found.variant_of != cluster.variant_of)).sum() == 1


def test_a_move_that_costs_more_than_it_gains_is_not_made():
    cluster = cluster_of(2, HALVES, cost=[3.0, 3.0])
    # a chunk gains 1, the move costs 0.5 * 3 = 1.5 chunks
    found = solve_exact(cluster, rules_of(cluster, move_price=0.5), 2, 5.0)
    assert found.proven
    assert found.value == pytest.approx(1 / 3)
    # at 0.1 * 3 it pays: a chunk is worth 16/48
    found = solve_exact(cluster, rules_of(cluster, move_price=0.1), 2, 5.0)
    assert found.value == pytest.approx(0.3 * 16 / 48)
    assert found.objective == pytest.approx(0.0)


def test_the_cheaper_of_two_vms_moves():
    cluster = cluster_of(2, HALVES, cost=[1.0, 0.5])
    found = solve_exact(cluster, rules_of(cluster, move_price=0.1), 2, 5.0)
    assert (found.bin_of[0], found.variant_of[0]) == (0, 0)
    assert found.bin_of[1] == 0


def test_vms_that_may_not_move_stay():
    cluster = cluster_of(2, HALVES, movable=[False, False])
    found = solve_exact(cluster, rules_of(cluster), 2, 5.0)
    assert found.proven
    assert found.objective == pytest.approx(1 / 3)


def test_a_group_keeps_its_members_apart():
    cluster = cluster_of(2, HALVES, groups=[Group(("vm0", "vm1"))])
    assert solve_exact(cluster, rules_of(cluster), 2, 5.0).objective == pytest.approx(1 / 3)
    cluster = cluster_of(2, HALVES, groups=[Group(("vm0", "vm1"), limit=2)])
    assert solve_exact(cluster, rules_of(cluster), 2, 5.0).objective == pytest.approx(0.0)


def test_a_chunk_that_needs_two_moves_is_found():
    # vm0 and vm1 (4 cores each) share a cell with 8 free; cells with 4 free each take one of them.
    # Free: 8 + 4 + 4 + 0 = 16 in no whole chunk; afterwards 16 + 0 + 0 + 0.
    cluster = cluster_of(2, [(0, 0, 4), (0, 0, 4), (0, 1, 12), (1, 0, 12), (1, 1, 16)])
    assert solve_exact(cluster, rules_of(cluster), 1, 5.0).objective == pytest.approx(1.0)
    assert solve_exact(cluster, rules_of(cluster), 2, 5.0).objective == pytest.approx(0.0)


def test_the_fewest_moves_to_a_goal_are_found():
    # three pairs of halves: 6 cells half full, each pair brought together frees a chunk; 48 cores free
    cluster = cluster_of(3, [(n, cell, 8) for n in range(3) for cell in range(2)])
    # rates after 1, 2, 3 moves: 2/3, 1/3, 0
    found = solve_exact(cluster, rules_of(cluster, goal=0.4), 5, 5.0)
    assert (found.value, found.bound, found.proven) == (2, 2, True)
    assert found.objective == pytest.approx(1 / 3)


def test_a_goal_out_of_reach_gives_the_lowest_objective():
    cluster = cluster_of(3, [(n, cell, 8) for n in range(3) for cell in range(2)])
    found = solve_exact(cluster, rules_of(cluster, goal=0.0), 2, 5.0)
    assert found.proven
    assert found.value == pytest.approx(1 / 3)


def test_a_goal_already_reached_needs_no_move():
    cluster = cluster_of(2, HALVES)
    found = solve_exact(cluster, rules_of(cluster, goal=0.5), 2, 5.0)
    assert (found.value, found.bound, found.proven) == (0, 0, True)


def test_the_result_is_never_worse_than_the_start():
    cluster = cluster_of(2, HALVES)
    start = (np.array([0, 0], np.int32), np.array([0, 0], np.int32))
    found = solve_exact(cluster, rules_of(cluster), 1, 0.0, start)
    assert found.objective == pytest.approx(0.0)
    assert found.bound <= found.value


@pytest.mark.parametrize(
    ("bin_of", "message"),
    [([1, 0], "at most 1 VMs"), ([0, 0], "within its capacity")],
)
def test_a_start_that_breaks_the_rules_is_refused(bin_of, message):
    cluster = cluster_of(2, [(0, 0, 9), (1, 0, 10)])
    with pytest.raises(ValueError, match=message):
        solve_exact(cluster, rules_of(cluster), 1, 1.0, (np.array(bin_of), np.array([0, 0])))


def test_a_start_that_moves_a_fixed_vm_is_refused():
    cluster = cluster_of(2, HALVES, movable=[True, False])
    with pytest.raises(ValueError, match="may not move"):
        solve_exact(cluster, rules_of(cluster), 1, 1.0, (np.array([0, 0]), np.array([0, 0])))


def test_a_negative_number_of_moves_is_refused():
    cluster = cluster_of(2, HALVES)
    with pytest.raises(ValueError, match="max_moves >= 0, got -1"):
        solve_exact(cluster, rules_of(cluster), -1, 1.0)


def test_equal_vms_are_one_kind_and_counts_move_as_few_as_possible():
    cluster = cluster_of(2, [(0, 0, 4), (0, 0, 4), (1, 0, 4), (1, 1, 8)])
    kinds = kinds_of(cluster, rules_of(cluster))
    assert kinds.counts.sum((1, 2)).tolist() == [3, 1]
    after = kinds.counts.copy()
    after[0, 0, 0] -= 1
    after[0, 1, 0] += 1
    bin_of, variant_of = placement_of(cluster, kinds, after)
    assert (bin_of != cluster.bin_of).sum() == moves_between(kinds.counts, after).sum() == 1
    assert (variant_of == cluster.variant_of).all()


def test_machines_that_look_the_same_are_one_type():
    cluster = cluster_of(4, [(0, 0, 4), (1, 0, 4), (2, 1, 4)])
    rules = rules_of(cluster)
    lattice = lattice_of(cluster, rules, coefficients_of(cluster, rules), kinds_of(cluster, rules))
    assert lattice.type_of[0] == lattice.type_of[1]
    assert len(set(lattice.type_of.tolist())) == 3
    assert lattice.gain_tables.shape[1:] == (5, 5)  # 16 cores in steps of 4


def test_three_cells_have_no_lattice_but_are_solved():
    pms = [PM(f"pm{n}", ({"cpu": 4000},) * 3) for n in range(2)]
    vms = [VM(f"vm{n}", f"pm{n}", (n,), {"cpu": 2000}) for n in range(2)]
    cluster = build_cluster("made up", pms, vms)
    rules = rules_of(cluster, "cpu:4")
    assert lattice_of(cluster, rules, coefficients_of(cluster, rules), kinds_of(cluster, rules)) is None
    found = solve_exact(cluster, rules, 1, 10.0)
    # 20 cores free; at first 4 chunks, then 5
    assert (found.objective, found.proven) == (pytest.approx(0.0), True)


def test_gains_know_their_common_step():
    assert common_step(np.array([1.0, 0.5, 0.25])) == 0.25
    assert common_step(np.array([1.0, 2 / 3])) == pytest.approx(1 / 3)
    assert common_step(np.array([1.0, np.sqrt(2)])) == 0.0


def test_an_objective_is_to_the_last_bit_the_environments():
    cluster = cluster_of(3, [(0, 0, 3), (1, 1, 7), (2, 0, 5)])
    rules = rules_of(cluster, "0.7*cpu:16 + 0.3*cpu:8x2 + 0.1*empty")
    state = allocate_state(1, dimensions_of(cluster, terms=2))
    reset_row(state, rules, 0, cluster, 1)
    assert objective_of(cluster, rules, cluster.bin_of, cluster.variant_of) == state.objective[0]


@pytest.mark.data
@pytest.mark.parametrize(
    ("name", "max_moves", "rate"),
    # 0.5713 and 0.5500 are also what CP-SAT proves
    [("medium", 100, 0.2884), ("large", 50, 0.5713), ("large", 100, 0.5500)],
)
def test_the_optimum_of_a_real_cluster_is_proven(name, max_moves, rate):
    cluster = real_snapshot(name)
    found = solve_exact(cluster, rules_of(cluster), max_moves, 60.0)
    assert found.proven
    assert found.objective == pytest.approx(rate, abs=5e-5)
    assert (cluster.with_placement(found.bin_of, found.variant_of).used <= cluster.capacity).all()


@pytest.mark.data
@pytest.mark.parametrize("seed", [1000, 1001])
@pytest.mark.parametrize("max_moves", [10, 50])
def test_the_optimum_of_a_churned_cluster_is_proven_and_can_be_put_in_order(seed, max_moves):
    cluster = churned_cluster(real_snapshot("medium"), np.random.default_rng(seed))
    rules = rules_of(cluster)
    found = solve_exact(cluster, rules, max_moves, 60.0)
    assert found.proven
    moves = order_moves(cluster, rules, found.bin_of, found.variant_of, max_moves)
    bin_of, variant_of = cluster.bin_of.copy(), cluster.variant_of.copy()
    bin_of[moves[:, 0]], variant_of[moves[:, 0]] = moves[:, 1], moves[:, 2]
    assert objective_of(cluster, rules, bin_of, variant_of) == pytest.approx(found.objective)


def test_a_model_without_time_proves_nothing():
    cluster = calibrated_cluster(60, np.random.default_rng(0))
    rules = rules_of(cluster, "0.7*cpu:16 + 0.3*cpu:64x2")
    coefficients, kinds = coefficients_of(cluster, rules), kinds_of(cluster, rules)
    building = int(kinds.may_enter.sum()) * kinds.counts.shape[2] * BUILD_SECONDS_PER_PLACE
    with counted():
        found = solve_model(cluster, rules, coefficients, kinds, 20, 1.01 * building, kinds.counts)
    assert found is not None
    assert found.counts is not None or found.bound == np.inf  # not 0, which every plan would reach


def test_the_time_limit_is_kept():
    cluster = calibrated_cluster(100, np.random.default_rng(0))
    rules = rules_of(cluster, "0.7*cpu:16 + 0.3*cpu:64x2")
    with counted():
        found = solve_exact(cluster, rules, 20, 0.5)
        assert perf_counter() < 1.0
    assert found.bound <= found.value
