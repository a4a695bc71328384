"""Synthetic families of clusters, the source `varied`, and the instance sets made of them."""

import numpy as np
import pytest

import allocenv
from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.registry import spec_of
from allocenv.problems.vm.cluster.cluster import broken_groups
from allocenv.problems.vm.instances.families import ODD, PODS, Family, VariedSource, family_cluster, random_family
from allocenv.problems.vm.observation.arrays import VM_FILLS_REMAINDER
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.utils.hashing import fingerprint


def varied_clusters(n_pms, n_clusters):
    return [VariedSource(n_pms).sample_instance(np.random.default_rng(seed)) for seed in range(n_clusters)]


def fills_remainder(cluster, vm, chunk=16_000):
    """Return whether another cell's remainder is exactly the VM's cores modulo a chunk."""
    size = cluster.shape_demand[cluster.shape_of[vm], 0] % chunk
    own_cell = (cluster.cells_of(vm, cluster.variant_of[vm])[0], cluster.bin_of[vm])
    cpu_rows = [cluster.row_of("cpu", cell) for cell in range(cluster.n_cells)]

    all_remainders = (cluster.capacity - cluster.used)[cpu_rows] % chunk
    remainders = [remainder for cell, remainder in np.ndenumerate(all_remainders) if cell != own_cell]
    return size > 0 and size in remainders


@pytest.mark.parametrize("n_pms", [1, 7, 60])
def test_varied_clusters_keep_their_capacities_and_groups_and_fit_the_state(n_pms):
    clusters = varied_clusters(n_pms, 60)
    for cluster in clusters:
        assert 1 <= cluster.n_pms <= n_pms
        assert (cluster.used <= cluster.capacity).all()
        assert not broken_groups(cluster)

    problem = VMRescheduling(source="varied", n_pms=n_pms, max_moves=3)
    batch = Batch(problem, len(clusters))
    batch.load(clusters)
    policy = random_legal(np.random.default_rng(0))
    for _ in range(problem.max_moves):
        assert not batch.step(policy(batch)).illegal.any()
    for row in range(0, batch.n, 6):
        problem.check(batch.state, row)


def test_the_fit_feature_matches_a_count_over_all_other_cells():
    problem = VMRescheduling(source="varied", n_pms=6, max_moves=4)
    clusters = varied_clusters(problem.n_pms, 12)
    batch = Batch(problem, len(clusters))
    batch.load(clusters)
    policy = random_legal(np.random.default_rng(0))

    for _ in range(problem.max_moves):
        features = batch.observe().slots[:, :, VM_FILLS_REMAINDER]
        for row, start in enumerate(clusters):
            cluster = problem.snapshot(start, batch.state, row)
            assert features[row, : cluster.n_vms].tolist() == [
                fills_remainder(cluster, vm) for vm in range(cluster.n_vms)
            ]
        batch.step(policy(batch))


def test_random_families_vary_in_every_field_and_differ_from_the_test_families():
    families = [random_family(np.random.default_rng(seed)) for seed in range(100)]
    for field in Family._fields:
        assert len({getattr(family, field) for family in families}) > 1, field

    # The fixed families are not among them.
    assert not {ODD.vm_cores, PODS.vm_cores} & {family.vm_cores for family in families}


def test_memory_is_the_scarcer_resource_in_some_varied_clusters_only():
    utilisations = [
        cluster.used.sum(axis=1) / cluster.capacity.sum(axis=1).clip(1) for cluster in varied_clusters(30, 60)
    ]
    is_memory_scarcer = [memory > cores for cores, memory, *_ in utilisations]
    assert 0 < np.mean(is_memory_scarcer) < 0.5


def test_a_machine_takes_every_offered_vm_that_fits():
    family = Family(node_sizes=((10, 12),), vm_cores=(3,), gib_per_core=(2,), n_nodes=2, departure_prob=0.0)
    cluster = family_cluster(family, 5, np.random.default_rng(0))

    vms_per_node = np.bincount(2 * cluster.bin_of + cluster.variant_of)
    assert vms_per_node.tolist() == [2] * 10  # the cores would suffice for three, but the memory does not


@pytest.mark.parametrize(
    ("name", "expected"),
    [("odd", "a11f133f839d"), ("pods", "4c055d39d8c7"), ("pods_large", "36a089309fcd"), ("test", "74990cdbf83b")],
)
def test_a_set_changes_only_with_its_version(name, expected):
    _, cluster = next(VMRescheduling().instance_set(name))

    assert spec_of(VMRescheduling).instance_set_version == 1
    assert fingerprint(cluster).startswith(expected)


@pytest.mark.parametrize("name", ["odd", "pods"])
def test_no_validation_cluster_is_a_test_cluster(name):
    test_clusters = {fingerprint(cluster) for _, cluster in VMRescheduling().instance_set(name)}
    validation_clusters = {fingerprint(cluster) for _, cluster in VMRescheduling().instance_set(f"{name}_validation")}
    assert len(test_clusters | validation_clusters) == 40


def test_a_set_brings_its_objective_unless_the_user_names_one():
    options = {"instances": "pods", "against": "greedy", "limit": 1}
    assert allocenv.evaluate("vm", **options).params == {"objective": "cpu:4"}
    assert allocenv.evaluate("vm", objective="cpu:2", **options).params == {"objective": "cpu:2"}


@pytest.mark.data
def test_openb_samples_are_gpu_machines_with_fragments():
    _, cluster = next(VMRescheduling().instance_set("openb"))
    assert (cluster.capacity[cluster.row_of("gpu")] > 0).all()
    assert (cluster.used <= cluster.capacity).all()

    (row,) = allocenv.evaluate("vm", instances="openb", objective="gpu:1", against="look_ahead", limit=1).rows
    assert row.objective < row.start


@pytest.mark.parametrize("source", ["gpus", "gridlocked"])
@pytest.mark.parametrize("n_pms", [1, 30])
def test_gpu_clusters_keep_their_capacities_and_fit_the_state(source, n_pms):
    problem = VMRescheduling(source, n_pms, objective="gpu:1")
    clusters = problem.validation_instances(4)

    Batch(problem, len(clusters)).load(clusters)
    assert all((cluster.used <= cluster.capacity).all() for cluster in clusters)


@pytest.mark.slow
def test_in_gridlocked_clusters_most_gains_need_a_look_ahead():
    options = {"source": "gridlocked", "n_pms": 40, "max_moves": 12, "objective": "gpu:1"}
    rows = allocenv.evaluate("vm", against="greedy,look_ahead", **options).rows

    gain = {
        name: sum(row.start - row.objective for row in rows if row.method == name) for name in ("greedy", "look_ahead")
    }
    assert gain["look_ahead"] > 2 * gain["greedy"] > 0
