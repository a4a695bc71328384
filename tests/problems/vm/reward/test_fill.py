"""The objective `fill`: the typical pods, the value of a machine, FGD's measure, the searches and the bound."""

import numpy as np
import pytest

from allocenv.core.solving.clock import counted
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Waiting
from allocenv.problems.vm.cluster.workload import MAX_TYPICAL_SIZES, PodSize, typical_sizes
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.pending import build_with_waiting
from allocenv.problems.vm.reward.fill import N_PODS, fills_of, machine_fill, typical_table
from allocenv.problems.vm.reward.objective import objective_of
from allocenv.problems.vm.solvers.bounds import lower_bound
from allocenv.problems.vm.solvers.greedy import greedy
from allocenv.problems.vm.solvers.ruin_recreate import ruin_and_recreate
from allocenv.tools.vm.plan.stranding import measure_gpus
from tests.reference import vm_fill_reference
from tests.reference import vm_reference as reference
from tests.support.vm_examples import CORE, GIB, compiled_objective_of, random_gpu_cluster


def node(name, n_gpus=4, cores=64, gib=256):
    return PM(name, ({"gpu": 1000},) * n_gpus, {"cpu": cores * CORE, "memory": gib * GIB})


def pod(name, pm, gpus=(), cores=8, gib=32):
    return VM(name, pm, gpus, {"gpu": 1000} if gpus else {}, {"cpu": cores * CORE, "memory": gib * GIB})


def fill_of(cluster):
    return objective_of(cluster, compiled_objective_of(cluster, "fill"))


@pytest.mark.parametrize(("cores", "gib", "n_stranded"), [(1, 1, 0), (41, 1, 2), (1, 193, 3)])
def test_gpus_are_stranded_by_a_lack_of_cores_or_of_memory(cores, gib, n_stranded):
    cluster = build_cluster("test", [node("a")], [pod("train", "a", (0,)), pod("etl", "a", cores=cores, gib=gib)])

    assert fill_of(cluster) == pytest.approx(n_stranded / 3)
    assert objective_of(cluster, compiled_objective_of(cluster, "gpu:1")) == 0


def test_each_typical_size_counts_with_its_share_of_the_pods():
    pods = [pod(f"small-{gpu}", "a", (gpu,)) for gpu in range(3)] + [pod("large", "b", (0, 1, 2, 3))]

    # The free GPU suits three pods in four.
    assert fill_of(build_cluster("test", [node("a"), node("b")], pods)) == pytest.approx(1 / 4)


def test_a_pending_pod_is_among_the_typical_ones():
    waiting = [Waiting(pod("large", "", (0, 1, 2, 3)))]
    cluster = build_with_waiting("test", [node("a")], [pod("small", "a", (0,))], [], {}, waiting)

    assert fill_of(cluster) == pytest.approx(1 / 2)


def test_a_part_of_a_cluster_keeps_the_typical_pods_of_the_whole():
    pods = [pod("small", "a", (0,)), pod("large", "b", (0, 1, 2, 3))]
    cluster = build_cluster("test", [node("a"), node("b")], pods)

    assert fill_of(cluster.subcluster(np.array([0]))) == fill_of(cluster) == pytest.approx(1 / 2)


def test_rare_sizes_are_not_typical():
    counts = {PodSize(1, (500,)): 60, PodSize(1, (250,)): 36, PodSize(8, (1000,)): 4}

    assert typical_sizes(counts) == ((PodSize(1, (250,)), 36), (PodSize(1, (500,)), 60))


def test_if_no_size_is_common_the_typical_ones_span_all_sizes():
    typical = typical_sizes({PodSize(1, (demand,)): 1 for demand in range(1, 1001)})

    demands = [size.demand[0] for size, _ in typical]
    assert len(demands) == MAX_TYPICAL_SIZES
    assert np.mean(demands) == pytest.approx(500, abs=1)


def test_the_kernel_and_numpy_match_the_reference_on_any_free_amounts():
    rng = np.random.default_rng(0)
    for _ in range(10):
        cluster = random_gpu_cluster(rng, n_pms=4, n_attempts=20, max_gpus=4)
        typical = typical_table(cluster)
        free = rng.integers(0, cluster.capacity[:, :1] + 1, (len(cluster.capacity), 12))
        free[:4] = np.minimum(2 * free[:4], 1000)  # many GPUs are wholly free

        fills = fills_of(typical, free, cluster.n_cells, 1)

        for fill, amounts in zip(fills, np.ascontiguousarray(free.T), strict=True):
            assert machine_fill(typical, amounts, cluster.n_cells, 1) == fill
            usable_gpus = fill / typical[:, N_PODS].sum() / 1000
            assert usable_gpus == pytest.approx(vm_fill_reference.usable_gpus(cluster, amounts.tolist()))


def test_fgds_measure_matches_the_reference():
    rng = np.random.default_rng(2)
    for _ in range(10):
        cluster = random_gpu_cluster(rng)
        assert measure_gpus(cluster).fragmented == pytest.approx(vm_fill_reference.fgd_fragments(cluster))


def search(cluster, objective, max_moves, start=None, seconds=0.1):
    with counted():
        return ruin_and_recreate(cluster, objective, max_moves, seconds, np.random.default_rng(0), start)


def value_after(cluster, objective, moves):
    return reference.objective(cluster, objective, reference.replay(cluster, moves))


@pytest.mark.slow
def test_the_searches_lie_between_the_start_and_the_optimum_which_is_never_below_the_bound():
    rng = np.random.default_rng(1)
    n_improved = 0
    n_tight = 0
    for seed in range(12):
        cluster = random_gpu_cluster(rng, n_attempts=8)
        objective = compiled_objective_of(cluster, "fill")
        max_moves = 1 + seed % 2
        optimum = reference.lowest_value(cluster, objective, reference.after_displacing(cluster, max_moves))
        bound = lower_bound(cluster, objective, max_moves)

        greedy_plan = greedy(cluster, objective, max_moves)
        current = MutableCluster(cluster, objective)
        for move in greedy_plan.moves.tolist():
            current.move(*move)
        assert greedy_plan.objective == pytest.approx(value_after(cluster, objective, greedy_plan.moves))
        assert greedy_plan.objective == pytest.approx(current.objective())
        assert bound - 1e-9 <= optimum <= greedy_plan.objective + 1e-9 <= fill_of(cluster) + 2e-9

        moves = search(cluster, objective, max_moves, start=greedy_plan.moves)
        assert len(moves) <= max_moves
        assert optimum <= value_after(cluster, objective, moves) + 1e-9 <= greedy_plan.objective + 2e-9

        n_improved += greedy_plan.objective < fill_of(cluster) - 1e-9
        n_tight += optimum <= bound + 1e-9

    assert n_improved >= 6
    assert n_tight >= 1


@pytest.fixture
def crowded_gpus():
    """Five small pods have to leave a GPU node before a typical pod fits. Many others could move to no purpose."""
    nodes = [node("busy"), node("idle-1", 1), node("idle-2", 1), *(node(f"cpu-{i}", 0) for i in range(4))]
    pods = [pod(f"train-{gpu}", "busy", (gpu,), cores=16, gib=1) for gpu in range(4)]
    pods += [pod(f"web-{i}", f"idle-{1 + i % 2}", cores=3, gib=1) for i in range(42)]
    pods += [pod(f"other-{i}", f"cpu-{i % 4}", cores=1, gib=1) for i in range(60)]
    return build_cluster("test", nodes, pods)


def test_ruin_and_recreate_makes_the_moves_that_gain_only_together_and_no_others(crowded_gpus):
    objective = compiled_objective_of(crowded_gpus, "fill")
    assert len(greedy(crowded_gpus, objective, max_moves=14).moves) == 0

    moves = search(crowded_gpus, objective, max_moves=14)

    assert len(moves) == 10
    assert value_after(crowded_gpus, objective, moves) == 0


def test_ruin_and_recreate_stops_at_the_goal(crowded_gpus):
    objective = compiled_objective_of(crowded_gpus, "fill", goal=0.5)

    moves = search(crowded_gpus, objective, max_moves=14)

    assert len(moves) == 5
    assert value_after(crowded_gpus, objective, moves) == 0.5
