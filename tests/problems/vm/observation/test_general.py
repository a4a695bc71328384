"""The columns of view 2: drains against their definition, shares of the best gain, and the rule that follows drains."""

from dataclasses import dataclass

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import random_legal
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.problems.vm.observation import general
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.shortest_drain import shortest_drain
from allocenv.utils.errors import UserError
from tests.reference import vm_reference
from tests.reference.vm_drains_reference import ReferenceDrain
from tests.support.vm_small_clusters import legal_actions, snapshots

ANY_EXAMPLE = settings(max_examples=60, suppress_health_check=list(HealthCheck))


def batch_on(cluster, objective="empty", max_moves=12, problem_class=VMRescheduling, view=2):
    batch = Batch(problem_class.on(cluster, objective=objective, max_moves=max_moves, view=view), 1)
    batch.reset(seed=0)
    return batch


def cluster_of(*machines):
    """Return machines of 10 cores that hold VMs of these sizes. A negative size is a VM that may not move."""
    pms = [PM(f"p{pm}", ({"cpu": 10_000},)) for pm in range(len(machines))]
    sizes = [(pm, size) for pm, sizes in enumerate(machines) for size in sizes]
    vms = [
        VM(f"v{vm}", f"p{pm}", (0,), {"cpu": 1000 * abs(size)}, movable=size > 0) for vm, (pm, size) in enumerate(sizes)
    ]
    return build_cluster("test", pms, vms, [])


#: The 6 needs the place of the 4, which needs that of the 2, which fits on the last machine.
CHAIN = cluster_of([6], [4, -4], [2, -6], [-8])


def assert_drains_match_the_reference(start, batch):
    """Compare the present drains, and return how many blockers they have."""
    cluster = batch.problem.snapshot(start, batch.state, 0)
    obs = batch.observe()
    drains = batch.state.drains
    n_blockers = 0

    pms = np.flatnonzero(drains.length[0])
    keys = list(zip(drains.length[0, pms], (drains.effort[0, pms] % 1).round(9), strict=True))

    for pm, key in zip(pms, keys, strict=True):
        is_shown = not any(other < key and other[1] <= key[1] for other in keys)
        moves = ReferenceDrain(start, cluster, drains.is_spared[0], pm).moves()
        assert len(moves) == drains.length[0, pm] <= batch.state.model.steps_left[0]
        assert vm_reference.is_legal(cluster, vm_reference.home(cluster), *moves[0])
        if not len(cluster.group_scope):
            assert all(machine != pm for machine, _ in vm_reference.replay(cluster, moves))

        for index, (vm, target, variant) in enumerate(moves):
            if drains.drained_pm[0, vm] == pm:
                features = obs.slots[0, vm]
                assert drains.target[0, vm].tolist() == [target, variant]
                assert (features[general.VM_DRAIN_RANK] > 0) == (is_shown and index == 0)
                assert features[general.VM_IS_BLOCKER] == (is_shown and cluster.bin_of[vm] != pm)
                assert features[general.VM_DRAIN_SHARE] == pytest.approx(is_shown * min(keys)[0] / len(moves))
                n_blockers += cluster.bin_of[vm] != pm

    assert obs.slots[0, -1, general.VM_DRAIN_SHARE] == (not drains.length.any())
    assert obs.slots[0, :, general.VM_DRAIN_RANK].max() == drains.length.any()
    return n_blockers


@ANY_EXAMPLE
@given(snapshot=snapshots(max_pms=5, max_vms=14), seed=st.integers(0, 2**16))
def test_the_drains_of_a_random_episode_match_the_reference(snapshot, seed):
    start = build_cluster("test", *snapshot)
    batch = batch_on(start)
    policy = random_legal(np.random.default_rng(seed))

    for _ in range(3):
        assert_drains_match_the_reference(start, batch)
        batch.step(policy(batch))


@pytest.mark.parametrize("source", ["calibrated", "varied", "gpus"])
@pytest.mark.slow
def test_drains_with_blockers_match_the_reference(source):
    problem = VMRescheduling(source, n_pms=24, objective="empty")
    n_blockers = 0
    for seed in range(3):
        start = problem.sample_instance(np.random.default_rng(seed))
        batch = batch_on(start, max_moves=20)
        for _ in range(6):
            n_blockers += assert_drains_match_the_reference(start, batch)
            batch.step(shortest_drain(batch))

    assert n_blockers > 0


@pytest.mark.parametrize(("max_moves", "n_emptied"), [(3, 1), (2, 0)])
def test_the_rule_follows_a_chain_of_blockers_if_the_moves_suffice(max_moves, n_emptied):
    problem = VMRescheduling.on(CHAIN, objective="empty", max_moves=max_moves, view=2)

    (episode,) = rollout(problem, [CHAIN], shortest_drain)

    assert (episode.metrics["emptied"], episode.metrics["moves"]) == (n_emptied, 3 * n_emptied)


@dataclass(frozen=True)
class NotToTheTightest(VMRescheduling):
    def forbidden(self, s):
        return np.tile(s.machine_names == "p1", (len(s.vm_names), 1))


def test_the_rule_empties_machines_under_a_constraint():
    problem = NotToTheTightest.on(cluster_of([2], [-8], [-5]), objective="empty")

    rows = allocenv.evaluate(problem, against="heuristic", limit=1, progress=False).rows

    (row,) = (row for row in rows if row.method == "shortest_drain")
    assert (row.metrics["emptied"], row.metrics["illegal"]) == (1, 0)


def test_drains_go_around_the_pairs_that_a_subclass_forbids():
    cluster = cluster_of([2], [-8], [-5])

    assert shortest_drain(batch_on(cluster)).tolist() == [[0, 1]]
    assert shortest_drain(batch_on(cluster, problem_class=NotToTheTightest)).tolist() == [[0, 2]]


def test_the_placements_of_a_new_state_need_no_observation_first():
    observed, fresh = batch_on(CHAIN), batch_on(CHAIN)
    first_move = shortest_drain(observed)
    for batch in (observed, fresh):
        batch.step(first_move)
    vm = shortest_drain(observed)[:, 0]

    np.testing.assert_array_equal(fresh.placement_features(vm), observed.placement_features(vm))
    assert fresh.placement_features(vm)[..., general.TARGET_IS_PLANNED].sum() == 1


@pytest.mark.parametrize(("source", "objective"), [("roomy", "balance"), ("gpus", "fill")])
@pytest.mark.parametrize("seed", range(3))
def test_a_share_compares_a_move_with_the_best_one(source, objective, seed):
    cluster = VMRescheduling(source, n_pms=6).sample_instance(np.random.default_rng(seed))
    batch = batch_on(cluster, objective)
    gains = np.zeros((batch.problem.sizes.slots, batch.problem.sizes.placements))
    for action in legal_actions(batch):
        gains[tuple(action)] = max(batch.take(np.array([0])).step(np.array([action])).rewards[0], 0.0)

    def shares(values):
        return (values / max(values.max(), 1e-9)) ** general.SHARE_POWER

    best_vm = np.array([gains.max(axis=1).argmax()])
    vm_shares = batch.observe().slots[0, :, general.VM_GAIN_SHARE]
    target_shares = batch.placement_features(best_vm)[0, :, general.TARGET_GAIN_SHARE]
    np.testing.assert_allclose(vm_shares[:-1], shares(gains.max(axis=1))[:-1], atol=1e-4)
    np.testing.assert_allclose(target_shares, shares(gains[best_vm[0]]), atol=1e-4)
    assert vm_shares[-1] == (not gains.any())


@ANY_EXAMPLE
@given(snapshot=snapshots(), objective=st.sampled_from(["cpu:4", "empty", "balance", "cpu:4 + empty"]))
def test_the_second_view_only_appends_columns(snapshot, objective):
    cluster = build_cluster("test", *snapshot)
    first, second = (batch_on(cluster, objective, view=view) for view in (1, 2))
    slots = first.observe().slot_mask.argmax(axis=1)

    narrow = [*first.observe(), first.placement_features(slots)]
    wide = [*second.observe(), second.placement_features(slots)]
    for old, new in zip(narrow, wide, strict=True):
        np.testing.assert_array_equal(old, new[..., : old.shape[-1]])


def test_the_plain_observation_has_only_one_view():
    with pytest.raises(UserError, match="Expected view 1 with observation=plain"):
        VMRescheduling(observation="plain", view=2)


@pytest.mark.parametrize(("objective", "rule"), [("empty", "shortest_drain"), ("cpu:16 + empty", "look_ahead")])
def test_the_heuristics_of_a_table_include_the_one_that_looks_ahead(objective, rule):
    results = allocenv.evaluate("vm", against="heuristic", objective=objective, n_pms=8, limit=1, progress=False)

    assert rule in results.methods


@pytest.mark.slow
@pytest.mark.parametrize("objective", ["empty", "balance"])
def test_the_second_view_passes_the_checker(objective):
    allocenv.check_problem(VMRescheduling("varied", n_pms=10, max_moves=6, objective=objective, view=2))
