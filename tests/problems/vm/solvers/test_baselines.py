"""The published baselines for VM rescheduling: filter and score, POP, and vector packing."""

import numpy as np
import pytest

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, Cluster
from allocenv.problems.vm.instances.calibrated import calibrated_cluster
from allocenv.problems.vm.reward.objective import objective_of
from allocenv.problems.vm.solvers.baselines import ScoredCluster, filter_score, pop, vector_packing
from tests.reference import vm_reference as reference
from tests.support.vm_crowded_clusters import crowded_cluster
from tests.support.vm_examples import compiled_objective_of

AMPLE_SECONDS = 30.0
BASELINES = [filter_score, pop, vector_packing]
OBJECTIVES = ["cpu:4", "cpu:4x2", "0.5*cpu:4 + 0.5*memory:4", "cpu:3 + 0.5*empty"]


@pytest.mark.parametrize("baseline", BASELINES)
@pytest.mark.parametrize("seed", range(12))
def test_every_move_is_legal_and_the_objective_does_not_rise(baseline, seed):
    cluster = crowded_cluster(seed, cells=1 if seed % 3 == 0 else 2, tied_memory=seed % 2 == 0)
    objective = compiled_objective_of(cluster, OBJECTIVES[seed % len(OBJECTIVES)])
    max_moves = 3

    moves = baseline(cluster, objective, max_moves, 1.0, np.random.default_rng(seed))

    assert moves.dtype == np.int32
    assert moves.shape[1] == 3
    assert len(moves) <= max_moves

    places = reference.replay(cluster, moves)
    assert reference.objective(cluster, objective, places) <= reference.value(cluster, objective) + 1e-9


@pytest.mark.parametrize("baseline", BASELINES)
def test_the_same_seed_gives_the_same_moves(baseline):
    cluster = calibrated_cluster(20, np.random.default_rng(1))
    objective = compiled_objective_of(cluster)

    first = baseline(cluster, objective, 6, AMPLE_SECONDS, np.random.default_rng(5))
    second = baseline(cluster, objective, 6, AMPLE_SECONDS, np.random.default_rng(5))

    assert first.tolist() == second.tolist()


@pytest.mark.parametrize("baseline", BASELINES)
def test_a_cluster_without_vms_is_left_alone(baseline):
    cluster = build_cluster("made up", [PM("a", ({"cpu": 4000},)), PM("b", ({"cpu": 4000},))], [])
    assert len(baseline(cluster, compiled_objective_of(cluster, "cpu:4"), 5, 1.0, np.random.default_rng(0))) == 0


def fragment_rate_after(baseline, cluster: Cluster, max_moves: int, **options) -> float:
    objective = compiled_objective_of(cluster)
    moves = baseline(cluster, objective, max_moves, AMPLE_SECONDS, np.random.default_rng(0), **options)
    return objective_of(cluster.after_moves(moves.tolist()), objective)


@pytest.mark.slow
@pytest.mark.parametrize("baseline", BASELINES)
@pytest.mark.parametrize("seed", range(3))
def test_a_fragmented_cluster_gains_a_chunk(baseline, seed):
    cluster = calibrated_cluster(60, np.random.default_rng(seed))
    rate_before = objective_of(cluster, compiled_objective_of(cluster))

    assert fragment_rate_after(baseline, cluster, max_moves=32) < rate_before - 1e-9


def test_pop_without_partitioning_is_at_least_as_good_as_the_heuristics():
    cluster = calibrated_cluster(30, np.random.default_rng(3))

    optimum = fragment_rate_after(pop, cluster, max_moves=8, parts=1)

    assert optimum <= fragment_rate_after(pop, cluster, max_moves=8, parts=4) + 1e-9
    assert optimum <= fragment_rate_after(filter_score, cluster, max_moves=8) + 1e-9


def test_removing_a_vm_and_putting_it_back_gains_nothing():
    cluster = crowded_cluster(3)
    placement = ScoredCluster(cluster, compiled_objective_of(cluster, "cpu:4"))
    leave_gains = placement.leave_gains()
    places = reference.home(cluster)

    for vm in np.flatnonzero(np.isfinite(leave_gains)).tolist():
        placement.remove(vm)
        entry_gain = placement.entry_gains(vm)[places[vm]]
        assert not np.isfinite(entry_gain) or leave_gains[vm] + entry_gain == pytest.approx(0.0)
        placement.place(vm, *places[vm])

    assert (placement.free == cluster.capacity - cluster.used).all()
