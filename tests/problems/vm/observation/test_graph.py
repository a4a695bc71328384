"""The graph of a cluster holds exactly the legal migrations, says what they do, and grows in proportion."""

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Group
from allocenv.problems.vm.observation.graph import schema
from allocenv.problems.vm.observation.graph.migrations import LARGE_GROUP
from allocenv.problems.vm.observation.graph.survey import MANY_SHAPES
from allocenv.problems.vm.problem import VMRescheduling
from tests.reference.vm_graph_reference import half_moves
from tests.support.vm_small_clusters import CHUNKS, legal_actions, snapshots

LABELS = np.array(schema.SCHEMA.relations["follow_up"].labels)


def half_moves_in(graph, chunk):
    """Read what the reference returns from the features and the labels."""
    edges = graph.edges["follow_up"]
    kind_signs = graph.nodes["kind"].features[:, schema.KIND_SIGN]
    np.testing.assert_array_equal(kind_signs[edges.senders], LABELS[edges.labels, 1])

    found = []
    for node, features in enumerate(graph.choices.features.tolist()):
        if features[schema.MOVE_IS_STOP] or features[schema.MOVE_IS_INTERNAL]:
            continue

        labels = LABELS[edges.labels[edges.receivers == node]].tolist()
        follow_ups = sorted((sign, room, wraps / 2, round(1 / tight - 1)) for _, sign, room, wraps, _, tight in labels)
        has_size = features[schema.MOVE_SIZE] > -1
        remainder = has_size * round(chunk * (features[schema.MOVE_AFTER + schema.AMOUNT_REMAINDER] + 1.5) / 3)
        sign = features[schema.MOVE_SIGN]
        wraps = sign * features[schema.MOVE_WRAPS] / 2
        room = round(chunk * (features[schema.MOVE_OTHER_ROOM] / 2) ** 2)
        gains = [gain / 2 for gain in features[schema.MOVE_GAINS :]]
        found.append((graph.choices.bins[node], sign, remainder, wraps, follow_ups, room, gains))
    return sorted(found)


def play_and_compare(start, objective, seed, n_moves):
    problem = VMRescheduling.on(start, objective=objective, max_moves=n_moves)
    batch = Batch(problem, 1)
    batch.reset(seed=0)
    rng = np.random.default_rng(seed)

    for _ in range(n_moves):
        graph = batch.graph()
        decisions = graph.decisions()
        cluster = problem.snapshot(start, batch.state, 0)
        assert sorted(decisions[:, :2].tolist()) == legal_actions(batch)
        expected = half_moves(start, cluster, problem.chunk_unit, batch.observe().slots[0])
        assert half_moves_in(graph, problem.chunk_unit.chunk) == expected

        vm, placement, departure, arrival = rng.choice(decisions)
        reward = batch.step([[vm, placement]]).rewards[0]
        if vm == start.n_vms:
            return

        # The two halves of a move between machines add up to its reward.
        source, target = graph.choices.bins[[departure, arrival]]
        assert (source, target) == (cluster.bin_of[vm], placement // problem.sizes.variants)
        if source != target:
            assert graph.choices.features[[departure, arrival], schema.MOVE_WRAPS].sum() / 2 == pytest.approx(reward)


@settings(max_examples=100, suppress_health_check=list(HealthCheck))
@given(snapshot=snapshots(), objective=st.sampled_from(CHUNKS), seed=st.integers(0, 2**16))
def test_the_graphs_of_a_random_episode_match_the_reference(snapshot, objective, seed):
    play_and_compare(build_cluster("test", *snapshot), objective, seed, n_moves=4)


@pytest.mark.slow
def test_the_graphs_of_nodes_with_many_gpus_match_the_reference():
    for cluster in VMRescheduling("gpus", 4, "gpu:1").validation_instances(6):
        play_and_compare(cluster, "gpu:1", seed=0, n_moves=2)


def cluster_with_many_sizes(n_sizes, n_pms):
    rng = np.random.default_rng(0)
    sizes = rng.choice(np.arange(100, 5000), n_sizes, replace=False)
    sizes = np.concatenate([sizes, rng.choice(sizes, n_sizes // 4)]).tolist()

    pms = [PM(f"pm{index}", ({"cpu": sum(sizes[index::n_pms]) + 6000},), {}) for index in range(n_pms)]
    vms = [VM(f"vm{index}", f"pm{index % n_pms}", (0,), {"cpu": size}) for index, size in enumerate(sizes)]
    return build_cluster("test", pms, vms)


@pytest.mark.slow
@pytest.mark.parametrize("n_sizes", [MANY_SHAPES, MANY_SHAPES + 1])
def test_the_graph_of_many_sizes_matches_the_reference(n_sizes):
    play_and_compare(cluster_with_many_sizes(n_sizes, n_pms=2), "cpu:4", seed=0, n_moves=1)


def test_the_follow_ups_of_a_half_move_do_not_grow_with_the_number_of_sizes():
    def follow_ups_per_half_move(n_sizes):
        cluster = cluster_with_many_sizes(n_sizes, n_pms=n_sizes // 10)
        batch = Batch(VMRescheduling.on(cluster, objective="cpu:4"), 1)
        batch.reset(seed=0)
        graph = batch.graph()
        return len(graph.edges["follow_up"].senders) / len(graph.choices.features)

    assert follow_ups_per_half_move(400) < 1.2 * follow_ups_per_half_move(120)


def test_pods_can_change_their_gpu_on_a_node_without_free_cores():
    node = PM("node", ({"gpu": 1000},) * 2, {"cpu": 2})
    pods = [VM(f"pod{gpu}", "node", (gpu,), {"gpu": 500}, {"cpu": 1}) for gpu in range(2)]
    problem = VMRescheduling.on(build_cluster("test", [node], pods), objective="gpu:1")
    batch = Batch(problem, 1)
    batch.reset(seed=0)
    graph = batch.graph()

    assert graph.choices.features[graph.options.nodes, schema.MOVE_IS_INTERNAL].any()
    assert sorted(graph.decisions()[:, :2].tolist()) == legal_actions(batch)


def test_the_members_of_a_large_group_share_a_menu_without_losing_a_move():
    pms = [PM(f"pm{index}", ({"cpu": 8000},) * 2, {}) for index in range(LARGE_GROUP + 2)]
    vms = [VM(f"vm{index}", f"pm{index}", (0,), {"cpu": 1000}) for index in range(LARGE_GROUP)]

    play_and_compare(build_cluster("test", pms, vms, [Group(tuple(vm.id for vm in vms))]), "cpu:4", seed=0, n_moves=6)


@pytest.mark.slow
@pytest.mark.parametrize(("source", "objective"), [("calibrated", "cpu:16"), ("pods", "cpu:4")])
@pytest.mark.parametrize("observation", ["full", "plain"])
def test_the_graph_grows_in_proportion_to_the_cluster(source, objective, observation):
    def n_entries(n_pms):
        batch = Batch(VMRescheduling(source, n_pms, objective, observation=observation), 1)
        batch.reset(seed=0)
        graph = batch.graph()
        tables = (*graph.nodes.values(), *graph.edges.values(), graph.picks, graph.options, graph.exclusions)
        return sum(table.starts[-1] for table in tables)

    assert n_entries(800) <= 8**1.1 * n_entries(100)


@pytest.mark.parametrize("objective", ["empty", "balance", "cpu:16x2", "cpu:16 + memory:64", "pending"])
def test_other_objectives_have_no_graph(objective):
    assert VMRescheduling(n_pms=8, objective=objective).graph_schema is None
