"""The benchmark of a changing cluster is legal and fair, and agrees with `evaluate` if nothing changes."""

import numpy as np
import pytest

import allocenv
from allocenv.problems.vm.instances.calibrated import CALIBRATIONS, calibrated_cluster, churned_cluster
from allocenv.problems.vm.instances.sources import real_snapshot
from allocenv.utils.files.io import read_json_object
from benchmarks.clusters import changing
from benchmarks.clusters.changing import METHODS, N_WAVES, NO_MOVES, ONE_PLAN, WAVE_SIZE, carry_out, draw_changes
from benchmarks.clusters.live_cluster import CHUNK, LiveCluster, Migration, Replacement

SEED = 3
RATE = 40


def small_cluster(kind="calibrated", n_pms=40):
    return calibrated_cluster(n_pms, np.random.default_rng(SEED), CALIBRATIONS[kind])


def assert_nothing_is_overfilled(cluster):
    """The snapshot adds up the demands afresh, so this does not rely on the simulation's own accounts."""
    snapshot = cluster.snapshot()
    assert (snapshot.used <= snapshot.capacity).all()
    assert np.array_equal(cluster.free, (snapshot.capacity - snapshot.used).T)


def test_no_machine_is_overfilled_whatever_moves_are_asked_for():
    start = small_cluster("crowded", n_pms=8)
    cluster = LiveCluster(start)
    rng = np.random.default_rng(SEED)

    n_moved = 0
    for replacements in draw_changes(start, RATE, SEED):
        cluster.change(replacements)
        assert_nothing_is_overfilled(cluster)

        for vm, before in list(cluster.vms.items()):
            variant = rng.integers(start.n_variants[before.shape])
            cluster.migrate([Migration(vm, rng.integers(start.n_pms), variant)])
            assert_nothing_is_overfilled(cluster)
            n_moved += cluster.vms[vm] != before

    assert n_moved > 0
    assert cluster.rejected


def test_the_move_of_a_departed_vm_is_skipped():
    cluster = LiveCluster(small_cluster())
    placement = cluster.vms[0]
    cluster.change([Replacement(departing=0, arriving=len(cluster.vms), shape=0, tie_breaker=0.0)])

    cluster.migrate([Migration(0, placement.pm, placement.variant)])

    assert 0 not in cluster.vms


def test_a_new_vm_takes_the_fullest_node_that_has_room():
    start = small_cluster()
    cluster = LiveCluster(start)
    demand = start.demand[0, 0, cluster.cpu_rows].max()

    cluster.change([Replacement(departing=0, arriving=start.n_vms, shape=0, tie_breaker=0.5)])

    _, pm, node = cluster.vms[start.n_vms]
    free_before = cluster.free[:, cluster.cpu_rows]
    free_before[pm, node] += demand
    assert free_before[pm, node] == free_before[free_before >= demand].min()


@pytest.mark.slow
@pytest.mark.parametrize("name", METHODS)
def test_all_methods_meet_the_same_changes(name):
    start = small_cluster("roomy")
    unmoved_waves = carry_out(NO_MOVES, start, draw_changes(start, RATE, SEED), SEED)
    waves = carry_out(METHODS[name], start, draw_changes(start, RATE, SEED), SEED)

    for wave, (unmoved, cluster) in enumerate(zip(unmoved_waves, waves, strict=True)):
        assert_nothing_is_overfilled(cluster)
        rejected = cluster.rejected | unmoved.rejected  # whether a large VM finds room does depend on the moves
        assert sizes_of(cluster, without=rejected) == sizes_of(unmoved, without=rejected)
        assert max(cluster.vms.keys() | cluster.rejected) == start.n_vms - 1 + wave * RATE // 2

    assert cluster.vms != unmoved.vms


def sizes_of(cluster, without):
    return {vm: placement.shape for vm, placement in cluster.vms.items() if vm not in without}


@pytest.mark.slow
def test_without_changes_one_plan_gains_what_evaluate_reports():
    start = small_cluster(n_pms=120)
    free_chunks = (start.capacity - start.used)[LiveCluster(start).cpu_rows].sum() / CHUNK

    gains = changing.gains_of(METHODS[ONE_PLAN], start, rate=0, seed=0)
    results = allocenv.evaluate("vm", against="planner", instances=[start], max_moves=N_WAVES * WAVE_SIZE)
    (row,) = results.final().rows

    assert row.metrics["moves"] > (N_WAVES - 1) * WAVE_SIZE  # so the last wave counts too
    assert gains[-1] == pytest.approx(row.metrics["gain"] * free_chunks)


@pytest.mark.slow
@pytest.mark.data
@pytest.mark.parametrize("name", [changing.AGENT, changing.HEURISTIC, ONE_PLAN])
def test_the_first_stored_cluster_can_be_recomputed(name):
    seed = read_json_object(changing.RESULTS_FILE)["seeds"][0]
    start = churned_cluster(real_snapshot("medium"), np.random.default_rng(seed))

    assert changing.gains_of(METHODS[name], start, RATE, seed) == changing.stored_gains(RATE)[name][0].tolist()


def test_looking_again_gains_a_lot_and_learning_a_little():
    gains = changing.stored_gains(RATE)
    looking_again = changing.final_lead(gains, changing.PLANNING_ANEW, ONE_PLAN)
    learning = changing.final_lead(gains, changing.AGENT, changing.PLANNING_ANEW)

    assert 0 < learning.low < learning.high < looking_again.low

    for rate in (0, 10):
        tie = changing.final_lead(changing.stored_gains(rate), changing.AGENT, changing.PLANNING_ANEW)
        assert tie.low <= 0 <= tie.high
