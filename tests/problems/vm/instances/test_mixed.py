"""The sources `scheduled`, `mixed` and `blended`, on which the default agent trains."""

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.vm.instances.mixed import CALIBRATED_SHARE, with_common_resources
from allocenv.problems.vm.instances.scheduled import CHUNK
from allocenv.problems.vm.problem import VMRescheduling


def start(cluster, objective):
    batch = Batch(VMRescheduling.on(cluster, objective=objective), 1)
    batch.reset(seed=0)
    return batch


@pytest.mark.slow
@pytest.mark.parametrize("source", ["scheduled", "mixed", "blended"])
@pytest.mark.parametrize("n_pms", [1, 40])
def test_clusters_keep_their_capacities_and_fit_the_state(source, n_pms):
    problem = VMRescheduling(source, n_pms)
    clusters = problem.validation_instances(24)
    for cluster in clusters:
        assert 1 <= cluster.n_pms <= n_pms
        assert (cluster.used <= cluster.capacity).all()

    batch = Batch(problem, len(clusters))
    batch.load(clusters)
    assert not batch.step(random_legal(np.random.default_rng(0))(batch)).illegal.any()
    for row in range(0, batch.n, 4):
        problem.check(batch.state, row)


def test_a_scheduler_leaves_full_cells_and_vms_of_whole_chunks():
    clusters = VMRescheduling("scheduled", 40).validation_instances(30)
    is_full = np.concatenate([cluster.used[0] == cluster.capacity[0] for cluster in clusters])
    sizes = np.concatenate([cluster.shape_demand[cluster.shape_of, 0] for cluster in clusters])

    assert is_full.mean() > 0.3
    assert (sizes % CHUNK == 0).mean() > 0.1


@pytest.mark.slow
def test_the_mix_has_gpu_clusters_and_anti_affinity():
    clusters = VMRescheduling("mixed", 30).validation_instances(40)

    assert 0.1 < np.mean([cluster.used[cluster.row_of("host_cpu")].any() for cluster in clusters]) < 0.4
    assert any(cluster.group_names for cluster in clusters)


@pytest.mark.slow
def test_only_the_blend_has_the_sizes_of_the_default_clusters():
    def share_of_default_sizes(source):
        sizes = VMRescheduling().sample_instance(np.random.default_rng(0)).shape_demand
        clusters = VMRescheduling(source, 30).validation_instances(90)
        return np.mean([np.array_equal(cluster.shape_demand[:, :2], sizes) for cluster in clusters])

    assert share_of_default_sizes("mixed") == 0
    assert share_of_default_sizes("blended") == pytest.approx(CALIBRATED_SHARE, abs=0.15)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "objective"),
    [("scheduled", "cpu:16"), ("varied", "cpu:16"), ("gridlocked", "gpu:1"), ("calibrated", "cpu:16")],
)
def test_a_cluster_has_the_same_graphs_and_rewards_in_the_mix(source, objective):
    rng = np.random.default_rng(0)

    for cluster in VMRescheduling(source, 20, objective).validation_instances(6):
        batch = start(cluster, objective)
        mixed_batch = start(with_common_resources(cluster), "cpu:16")

        for _ in range(4):
            graph = batch.graph()
            mixed_graph = mixed_batch.graph()
            np.testing.assert_allclose(mixed_graph.context, graph.context, atol=1e-6)
            np.testing.assert_equal(mixed_graph.edges, graph.edges)
            for name, nodes in graph.nodes.items():
                np.testing.assert_allclose(mixed_graph.nodes[name].features, nodes.features, atol=1e-6)

            decision = rng.integers(len(graph.decisions()), size=1)
            outcome = batch.step(graph.decisions()[decision, :2])
            assert mixed_batch.step(mixed_graph.decisions()[decision, :2]).rewards == pytest.approx(outcome.rewards)
