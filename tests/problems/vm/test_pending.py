"""The environment with the objective `pending`: its instances and its rewards."""

import numpy as np
import pytest
from matplotlib.text import Text

import allocenv
from allocenv.agents.solvers.portfolio import default_portfolio
from allocenv.core.batch import Batch
from allocenv.core.solving.replay import replay as replay_actions
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.registry import solvers_of
from allocenv.problems.vm.cluster.cluster import PM, VM, Waiting
from allocenv.problems.vm.pending import build_with_waiting, placeholder_mask
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.packing.ejection import eject
from allocenv.problems.vm.solvers.packing.reachable import search_reachable
from tests.reference.vm_reference import replay


def cluster_with_priorities(priorities):
    """Return one machine with room for a waiting VM of each of these priorities."""
    waiting = [Waiting(VM(f"new{i}", "", (0,), {"cpu": 1000}), priority) for i, priority in enumerate(priorities)]
    return build_with_waiting("test", [PM("a", ({"cpu": 8000},))], [], [], {}, waiting).with_placeholders


def test_the_objective_is_the_weight_of_the_vms_that_are_still_pending():
    """The VM of the higher priority outweighs the two others together."""
    cluster = cluster_with_priorities([0, 0, 7])
    problem = VMRescheduling.on(cluster, objective="pending")

    costs = replay_actions(problem, cluster, np.array([[0, 0], [2, 0], [1, 0]], np.int32)).costs

    assert costs.tolist() == [5, 4, 1, 0]


def test_a_problem_refuses_a_cluster_whose_priorities_have_other_weights():
    problem = VMRescheduling.on(cluster_with_priorities([0, 0, 7]), objective="pending")

    with pytest.raises(allocenv.UserError, match=r"weights 3, 1, got .* weights 2, 1"):
        Batch(problem, 1).load([cluster_with_priorities([0, 7, 7])])


def test_on_the_set_pending_making_room_beats_placing_only_what_fits():
    results = allocenv.evaluate("vm", instances="pending", against="greedy,ejection", limit=4, progress=False)

    means = results.to_pandas().objective
    assert means["ejection"] < means["greedy"]


def test_the_picture_tells_pending_vms_from_machines():
    cluster = cluster_with_priorities([0, 0, 7])
    problem = VMRescheduling.on(cluster, objective="pending")
    batch = Batch(problem, 1)
    batch.load([cluster])
    batch.step(np.array([[2, 0]], np.int32))

    figure = problem.render_figure(batch.state, 0)

    texts = [text.get_text() for text in figure.findobj(Text)]
    assert problem.render_text(batch.state, 0) == "Pending VMs: 3 at the start, 2 after 1 move"
    assert problem.render_text(batch.state, 0) in texts
    assert [label.get_text() for label in figure.axes[0].get_xticklabels()] == ["0"]


@pytest.mark.parametrize("n_pms", [4, 16])
def test_every_sampled_cluster_is_valid_and_has_waiting_vms(n_pms):
    problem = VMRescheduling(objective="pending", n_pms=n_pms)
    max_vms, max_pms, *_ = problem.dims
    rng = np.random.default_rng(0)

    for _ in range(20):
        cluster = problem.sample_instance(rng)
        is_placeholder = placeholder_mask(cluster)
        vms_per_machine = np.bincount(cluster.bin_of, minlength=cluster.n_pms)

        assert (~is_placeholder).sum() == n_pms
        assert is_placeholder.any()
        assert set(vms_per_machine[is_placeholder]) == {1}
        assert (cluster.used <= cluster.capacity).all()
        assert cluster.n_vms <= max_vms
        assert cluster.n_pms <= max_pms


def test_ejection_needs_only_one_migration_where_one_is_enough():
    problem = VMRescheduling(objective="pending", n_pms=4)
    rng = np.random.default_rng(1)

    n_compared = 0
    for _ in range(60):
        cluster = problem.sample_instance(rng)
        if placeholder_mask(cluster).sum() > 1:
            continue

        optimal_moves = search_reachable(cluster, problem.compiled_objective, 1, np.inf).moves
        moves = eject(cluster, problem.compiled_objective, max_moves=10, max_migrations=10)

        replay(cluster, moves)  # asserts that every move is legal
        if len(optimal_moves) == 2:  # one migration, then the placement of the waiting VM
            assert len(moves) == 2
            n_compared += 1

    assert n_compared > 3


def test_ejection_ends_with_a_placement_and_only_placements_are_rewarded():
    problem = VMRescheduling(objective="pending", n_pms=8, max_moves=40)
    rng = np.random.default_rng(1)
    cluster = problem.sample_instance(rng)

    ejection = solvers_of(problem)["ejection"].solver
    actions = ejection(problem, cluster, SolverOptions(1.0, rng)).actions
    rewards = replay_actions(problem, cluster, actions).rewards

    places_waiting_vm = placeholder_mask(cluster)[cluster.bin_of[actions[:, 0]]]
    assert places_waiting_vm[-1]
    assert ((rewards > 0) == places_waiting_vm).all()


def test_the_planner_does_not_use_the_agent_for_fragments_on_pending_vms():
    assert "vmr2l" in default_portfolio(VMRescheduling(objective="cpu:16", n_pms=4))
    assert "vmr2l" not in default_portfolio(VMRescheduling(objective="pending", n_pms=4))
