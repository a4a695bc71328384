"""Exact rescheduling on clusters small enough to work out by hand."""

import numpy as np
import pytest

from allocenv.core.solving import clock
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Group
from allocenv.problems.vm.instances.calibrated import calibrated_cluster, churned_cluster
from allocenv.problems.vm.instances.sources import real_snapshot
from allocenv.problems.vm.model import allocate_state, dimensions_of, reset_row
from allocenv.problems.vm.reward.objective import coefficients_of, objective_of
from allocenv.problems.vm.solvers.exact.full_model import BUILD_SECONDS_PER_PLACE, common_step, solve_model
from allocenv.problems.vm.solvers.exact.lattice import lattice_of
from allocenv.problems.vm.solvers.exact.solver import solve_exact
from allocenv.problems.vm.solvers.exact.vm_classes import moves_between, placement_of, vm_classes_of
from allocenv.problems.vm.solvers.ordering import order_moves
from tests.support.vm_examples import CORE, compiled_objective_of

CORES_PER_CELL = 16

# Two cells are half full and two are empty, so 32 of the 48 free cores lie in chunks: a fragment rate of 1/3.
# Moving the two VMs together frees a third chunk, for a rate of 0.
TWO_HALVES = [(0, 0, 8), (1, 0, 8)]

# All cells of three machines are half full. The rates after one, two and three moves are 2/3, 1/3 and 0.
SIX_HALVES = [(pm, cell, 8) for pm in range(3) for cell in range(2)]


def cluster_of(vms: list[tuple[int, int, int]], n_pms: int = 2, groups=(), **vm_fields) -> Cluster:
    """Return machines with two cells. Each VM is (machine, cell, cores); `vm_fields` hold one value per VM."""
    pms = [PM(f"pm{index}", ({"cpu": CORES_PER_CELL * CORE},) * 2) for index in range(n_pms)]

    records = []
    for index, (pm, cell, cores) in enumerate(vms):
        fields = {name: values[index] for name, values in vm_fields.items()}
        records.append(VM(f"vm{index}", f"pm{pm}", (cell,), {"cpu": cores * CORE}, **fields))
    return build_cluster("made up", pms, records, groups)


def solve(cluster: Cluster, max_moves: int, seconds: float = 5.0, start_pms=None, **rule_options):
    """Solve exactly. `start_pms` is a known solution that puts each VM on the first cell of this machine."""
    start = None if start_pms is None else (np.array(start_pms, np.int32), np.zeros(cluster.n_vms, np.int32))
    return solve_exact(cluster, compiled_objective_of(cluster, **rule_options), max_moves, seconds, start)


def test_two_half_chunks_are_moved_together():
    cluster = cluster_of(TWO_HALVES)

    result = solve(cluster, max_moves=1)

    assert result.objective == pytest.approx(0.0)
    assert result.proven
    assert result.bound == pytest.approx(0.0)
    assert (result.bin_of != cluster.bin_of).sum() + (result.variant_of != cluster.variant_of).sum() == 1


def test_a_limit_of_zero_moves_changes_nothing():
    cluster = cluster_of(TWO_HALVES)

    result = solve(cluster, max_moves=0)

    assert result.objective == pytest.approx(1 / 3)
    assert result.proven
    assert (result.bin_of == cluster.bin_of).all()


def test_moves_that_gain_nothing_are_not_made():
    cluster = cluster_of(TWO_HALVES)

    result = solve(cluster, max_moves=2)

    has_moved = (result.bin_of != cluster.bin_of) | (result.variant_of != cluster.variant_of)
    assert has_moved.sum() == 1


def test_a_move_that_costs_more_than_it_gains_is_not_made():
    # The move gains one chunk and costs 0.5 * 3 chunks.
    result = solve(cluster_of(TWO_HALVES, cost=[3.0, 3.0]), max_moves=2, move_price=0.5)

    assert result.proven
    assert result.value == pytest.approx(1 / 3)


def test_a_move_that_gains_more_than_it_costs_is_made_and_paid_for():
    # The move costs 0.1 * 3 chunks, and a chunk is 16 of the 48 free cores.
    result = solve(cluster_of(TWO_HALVES, cost=[3.0, 3.0]), max_moves=2, move_price=0.1)

    assert result.value == pytest.approx(0.3 * 16 / 48)
    assert result.objective == pytest.approx(0.0)


def test_the_cheaper_of_two_vms_moves():
    result = solve(cluster_of(TWO_HALVES, cost=[1.0, 0.5]), max_moves=2, move_price=0.1)

    assert result.bin_of.tolist() == [0, 0]
    assert result.variant_of[0] == 0


def test_pinned_vms_stay():
    result = solve(cluster_of(TWO_HALVES, movable=[False, False]), max_moves=2)

    assert result.proven
    assert result.objective == pytest.approx(1 / 3)


@pytest.mark.parametrize(("limit", "fragment_rate"), [(1, 1 / 3), (2, 0.0)])
def test_members_of_a_group_share_a_machine_only_within_its_limit(limit, fragment_rate):
    cluster = cluster_of(TWO_HALVES, groups=[Group(("vm0", "vm1"), limit=limit)])
    assert solve(cluster, max_moves=2).objective == pytest.approx(fragment_rate)


def test_a_chunk_that_needs_two_moves_is_found():
    """The cells have 8, 4, 4 and 0 free cores. The first becomes a chunk once both its VMs have left."""
    cluster = cluster_of([(0, 0, 4), (0, 0, 4), (0, 1, 12), (1, 0, 12), (1, 1, 16)])

    assert solve(cluster, max_moves=1).objective == pytest.approx(1.0)
    assert solve(cluster, max_moves=2).objective == pytest.approx(0.0)


def test_a_goal_is_reached_with_the_fewest_moves():
    result = solve(cluster_of(SIX_HALVES, n_pms=3), max_moves=5, goal=0.4)

    assert result.value == result.bound == 2  # with a goal, these count moves
    assert result.proven
    assert result.objective == pytest.approx(1 / 3)


def test_a_goal_out_of_reach_gives_the_lowest_objective():
    result = solve(cluster_of(SIX_HALVES, n_pms=3), max_moves=2, goal=0.0)

    assert result.proven
    assert result.value == pytest.approx(1 / 3)


def test_a_goal_that_is_already_reached_needs_no_move():
    result = solve(cluster_of(TWO_HALVES), max_moves=2, goal=0.5)

    assert result.value == result.bound == 0
    assert result.proven


def test_the_result_is_no_worse_than_the_start_even_without_time():
    result = solve(cluster_of(TWO_HALVES), max_moves=1, seconds=0.0, start_pms=[0, 0])

    assert result.objective == pytest.approx(0.0)
    assert result.bound <= result.value


@pytest.mark.parametrize(("start_pms", "message"), [([1, 0], "at most 1 VMs"), ([0, 0], "within its capacity")])
def test_a_start_that_breaks_the_rules_is_refused(start_pms, message):
    cluster = cluster_of([(0, 0, 9), (1, 0, 10)])
    with pytest.raises(ValueError, match=message):
        solve(cluster, max_moves=1, start_pms=start_pms)


def test_a_start_that_moves_a_pinned_vm_is_refused():
    cluster = cluster_of(TWO_HALVES, movable=[True, False])
    with pytest.raises(ValueError, match="may not move"):
        solve(cluster, max_moves=1, start_pms=[0, 0])


def test_a_negative_number_of_moves_is_refused():
    with pytest.raises(ValueError, match="max_moves >= 0, got -1"):
        solve(cluster_of(TWO_HALVES), max_moves=-1)


def test_equal_vms_form_one_kind_and_new_counts_take_the_fewest_moves():
    cluster = cluster_of([(0, 0, 4), (0, 0, 4), (1, 0, 4), (1, 1, 8)])
    vm_classes = vm_classes_of(cluster, compiled_objective_of(cluster))
    assert vm_classes.counts.sum(axis=(1, 2)).tolist() == [3, 1]

    # One VM of the first class goes from machine 0 to machine 1.
    new_counts = vm_classes.counts.copy()
    new_counts[0, 0, 0] -= 1
    new_counts[0, 1, 0] += 1
    bin_of, variant_of = placement_of(cluster, vm_classes, new_counts)

    assert (bin_of != cluster.bin_of).sum() == moves_between(vm_classes.counts, new_counts).sum() == 1
    assert (variant_of == cluster.variant_of).all()


def test_machines_with_equal_contents_form_one_type():
    cluster = cluster_of([(0, 0, 4), (1, 0, 4), (2, 1, 4)], n_pms=4)
    objective = compiled_objective_of(cluster)

    lattice = lattice_of(cluster, objective, coefficients_of(cluster, objective), vm_classes_of(cluster, objective))

    assert lattice.machine_class_of[0] == lattice.machine_class_of[1]
    assert len(set(lattice.machine_class_of.tolist())) == 3
    assert lattice.gain_tables.shape[1:] == (5, 5)  # 0 to 16 cores in steps of 4


def test_machines_with_three_cells_are_solved_without_a_lattice():
    pms = [PM(f"pm{index}", ({"cpu": 4 * CORE},) * 3) for index in range(2)]
    vms = [VM(f"vm{index}", f"pm{index}", (index,), {"cpu": 2 * CORE}) for index in range(2)]
    cluster = build_cluster("made up", pms, vms)
    objective = compiled_objective_of(cluster, "cpu:4")
    assert (
        lattice_of(cluster, objective, coefficients_of(cluster, objective), vm_classes_of(cluster, objective)) is None
    )

    result = solve_exact(cluster, objective, max_moves=1, seconds=10.0)

    assert result.objective == pytest.approx(0.0)  # the 20 free cores form five chunks instead of four
    assert result.proven


def test_common_step_divides_all_gains_or_is_zero():
    assert common_step(np.array([1.0, 0.5, 0.25])) == 0.25
    assert common_step(np.array([1.0, 2 / 3])) == pytest.approx(1 / 3)
    assert common_step(np.array([1.0, np.sqrt(2)])) == 0.0


def test_the_objective_equals_that_of_the_environment_to_the_last_bit():
    cluster = cluster_of([(0, 0, 3), (1, 1, 7), (2, 0, 5)], n_pms=3)
    objective = compiled_objective_of(cluster, "0.7*cpu:16 + 0.3*cpu:8x2 + 0.1*empty")
    state = allocate_state(1, dimensions_of(cluster, terms=2))

    reset_row(state, objective, 0, cluster, 1)

    assert objective_of(cluster, objective, cluster.bin_of, cluster.variant_of) == state.objective[0]


@pytest.mark.data
@pytest.mark.parametrize(
    ("name", "max_moves", "fragment_rate"),
    [("medium", 100, 0.2884), ("large", 50, 0.5713), ("large", 100, 0.5500)],  # CP-SAT also proves the last two
)
def test_the_optimum_of_a_real_cluster_is_proven(name, max_moves, fragment_rate):
    cluster = real_snapshot(name)

    result = solve(cluster, max_moves, seconds=60.0)

    assert result.proven
    assert result.objective == pytest.approx(fragment_rate, abs=5e-5)
    assert (cluster.with_placement(result.bin_of, result.variant_of).used <= cluster.capacity).all()


@pytest.mark.data
@pytest.mark.parametrize("seed", [1000, 1001])
@pytest.mark.parametrize("max_moves", [10, 50])
def test_the_optimum_of_a_churned_cluster_is_proven_and_reachable_by_a_sequence_of_moves(seed, max_moves):
    cluster = churned_cluster(real_snapshot("medium"), np.random.default_rng(seed))
    objective = compiled_objective_of(cluster)

    result = solve_exact(cluster, objective, max_moves, seconds=60.0)
    moves = order_moves(cluster, objective, result.bin_of, result.variant_of, max_moves)

    assert result.proven
    assert objective_of(cluster.after_moves(moves.tolist()), objective) == pytest.approx(result.objective)


def test_a_model_that_runs_out_of_time_proves_nothing():
    cluster = calibrated_cluster(60, np.random.default_rng(0))
    objective = compiled_objective_of(cluster, "0.7*cpu:16 + 0.3*cpu:64x2")
    coefficients = coefficients_of(cluster, objective)
    vm_classes = vm_classes_of(cluster, objective)
    build_seconds = int(vm_classes.may_enter.sum()) * vm_classes.counts.shape[2] * BUILD_SECONDS_PER_PLACE

    with clock.counted():
        result = solve_model(cluster, objective, coefficients, vm_classes, 20, 1.01 * build_seconds, vm_classes.counts)

    # The bound is on the gain. A bound of 0 would make every plan look optimal.
    assert result is not None
    assert result.counts is not None or result.bound == np.inf


@pytest.mark.slow
def test_the_solver_stops_near_its_time_limit():
    cluster = calibrated_cluster(100, np.random.default_rng(0))

    with clock.counted():
        result = solve(cluster, max_moves=20, seconds=0.5, objective="0.7*cpu:16 + 0.3*cpu:64x2")
        counted_seconds = clock.now()

    assert counted_seconds < 1.0
    assert result.bound <= result.value


def test_a_bound_that_was_cut_short_is_no_negative_fragment_rate():
    clusters = [calibrated_cluster(20, np.random.default_rng(seed)) for seed in range(3)]

    with clock.counted():
        bounds = np.array([solve(cluster, max_moves=10, seconds=0.05).bound for cluster in clusters])

    assert bounds[np.isfinite(bounds)].min() >= 0
