"""The pictures and the text show the numbers of the model."""

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.render import figure as render
from allocenv.problems.vm.render.fragmentation import view_of_clusters, view_of_row
from allocenv.tools.vm.output.overview import draw_fragments
from allocenv.utils.display.plotting import to_pixels

CELL = {"cpu": 8000, "memory": 8192}


def small_cluster():
    """Return a cluster in which p has 8 + 4 free cores and one free GPU, q has 8 + 8, and a third machine is off."""
    pms = [PM("p", (CELL, CELL), {"gpu": 2000}), PM("q", (CELL, CELL)), PM("off", (CELL,), active=False)]
    vms = [VM("a", "p", (1,), {"cpu": 4000}, {"gpu": 1000}), VM("b", "off", (0,), {"cpu": 1000})]
    return build_cluster("test", pms, vms)


def play(problem, n_moves=0):
    """Return a batch of one row after some random moves."""
    batch = Batch(problem, 1)
    batch.reset(seed=0)

    policy = random_legal(np.random.default_rng(0))
    for _ in range(n_moves):
        assert not batch.step(policy(batch)).terminated[0]
    return batch


def view_of(batch):
    return view_of_row(batch.problem.compiled_objective, batch.state.model, 0, batch.problem.clusters.example)


def test_the_text_counts_numa_nodes_by_their_leftover_cores():
    problem = VMRescheduling.on(small_cluster(), objective="cpu:8")

    text = problem.render_text(play(problem).state, 0)

    assert text.splitlines() == [
        "8-core fragment rate 0.1429 -> 0.1429, 0 moves",  # 3 chunks in 28 free cores: 1 - 24/28
        "8-core chunks that fit: 3 -> 3",
        "left over  0 1 2 3 4 5 6 7  (up to so many cores)",
        "before     3 0 0 0 1 0 0 0  (NUMA nodes)",
        "after      3 0 0 0 1 0 0 0",
    ]


@pytest.mark.parametrize("objective", ["cpu:16", "cpu:32x2", "memory:64"])
def test_the_fragment_rate_shown_equals_the_objective(objective):
    batch = play(VMRescheduling(n_pms=5, objective=objective), n_moves=10)

    view = view_of(batch)

    assert view.fragment_rate(view.after) == pytest.approx(batch.costs()[0])
    assert view.fragment_rate(view.before) == pytest.approx(batch.state.model.start_objective[0])


def test_a_host_level_resource_is_shown_per_machine():
    view = view_of(play(VMRescheduling.on(small_cluster(), objective="gpu:2")))

    assert view.before.tolist() == [[1000, 0, 0]]
    assert view.cells_name == "machines"
    assert view.fragment_rate(view.before) == 1.0


def test_a_row_and_its_snapshot_give_the_same_view():
    problem = VMRescheduling(n_pms=5)
    cluster = problem.sample_instance(np.random.default_rng(0))
    batch = Batch(problem, 1)
    batch.load([cluster])
    policy = random_legal(np.random.default_rng(0))
    for _ in range(3):
        batch.step(policy(batch))

    snapshot_view = view_of_clusters(cluster, problem.compiled_objective, problem.snapshot(cluster, batch.state, 0))

    for row_field, snapshot_field in zip(view_of(batch), snapshot_view, strict=True):
        np.testing.assert_array_equal(row_field, snapshot_field)


def test_the_histogram_of_a_large_chunk_has_wider_bins():
    view = view_of(play(VMRescheduling.on(small_cluster(), objective="memory:64")))

    assert view.bin_labels()[:3] == ["0", "4", "8"]
    assert view.histogram(view.before).tolist() == [0, 0, 4] + [0] * 13  # four nodes have 8 GiB free


@pytest.mark.slow
@pytest.mark.parametrize(("n_pms", "objective"), [(1, "cpu:16"), (40, "cpu:64x2"), (300, "empty")])
def test_a_figure_is_drawn_for_any_cluster_size(n_pms, objective):
    problem = VMRescheduling(n_pms=n_pms, objective=objective)
    cluster = problem.sample_instance(np.random.default_rng(0))

    view = view_of_clusters(cluster, problem.compiled_objective, cluster)
    picture = to_pixels(draw_fragments(view))

    assert view.fragments(view.before).sum() == pytest.approx(view.fragment_rate(view.before) * view.before.sum())
    assert picture.std() > 10  # it is not blank


@pytest.mark.slow
def test_a_move_changes_the_figure_and_its_headline():
    cluster = small_cluster()
    objective = VMRescheduling.on(cluster, objective="cpu:8").compiled_objective

    unchanged = view_of_clusters(cluster, objective, cluster)
    changed = view_of_clusters(cluster, objective, cluster.with_placement(np.array([1, 2]), cluster.variant_of))

    assert (to_pixels(draw_fragments(unchanged)) != to_pixels(draw_fragments(changed))).any()
    assert "1 move" in render.headline(changed)
