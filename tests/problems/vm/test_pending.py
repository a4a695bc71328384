"""The environment with the objective `pending`: its instances, its observations and its expert."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from allocenv.agents.pretrained.solvers import pretrained_solvers
from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.registry import spec_of
from allocenv.problems.vm.cluster import Waiting
from allocenv.problems.vm.pending import build_with_waiting, placeholder_mask
from allocenv.problems.vm.problem import VM
from allocenv.problems.vm.solvers.ejection import eject
from allocenv.problems.vm.solvers.reachable import search_reachable
from tests.reference.vm_pending_features import ReferenceFeatures
from tests.reference.vm_reference import as_places, home, replay
from tests.support.vm_small_clusters import snapshots

MAX_MOVES = 6
N_PRIORITIES = 3


def with_waiting_vms(snapshot, rng):
    """Return the snapshot as a cluster in which one to three of its VMs wait for a machine."""
    pms, vms, groups = snapshot
    candidates = [vm for vm in vms if len(vm.cells) < 2]  # a VM on several cells cannot wait
    assume(candidates and any(pm.active for pm in pms))

    chosen = [candidates[index] for index in rng.permutation(len(candidates))[: rng.integers(1, 4)]]
    waiting = [Waiting(replace(vm, cells=(0,) if vm.cells else ()), int(rng.integers(N_PRIORITIES))) for vm in chosen]
    running = [vm for vm in vms if vm not in chosen]
    return build_with_waiting("test", pms, running, groups, {}, waiting).with_placeholders


def assert_observation_matches(obs, reference, steps_left):
    vms = range(reference.cluster.n_vms)
    pms = range(reference.cluster.n_pms)

    np.testing.assert_allclose(obs.slots[0, :-1], np.array([reference.of_vm(vm) for vm in vms], float), atol=1e-5)
    np.testing.assert_allclose(obs.bins[0], [reference.of_machine(pm) for pm in pms], atol=1e-5)
    np.testing.assert_allclose(obs.context[0], reference.of_cluster(steps_left), atol=1e-5)
    assert obs.slot_mask[0].tolist() == [vm in reference.movable_vms for vm in vms] + [True]


def assert_placement_features_match(batch, reference, vm):
    features = batch.placement_features(np.array([vm], np.int32))[0]

    expected = np.zeros_like(features)
    for pm, variant in reference.legal_targets(vm):
        expected[pm * batch.problem.sizes.variants + variant] = reference.of_placement(vm, pm, variant)
    np.testing.assert_allclose(features, expected, atol=1e-5)


@settings(max_examples=60)
@given(snapshot=snapshots(), seed=st.integers(0, 2**16))
def test_the_features_of_a_random_episode_match_the_reference(snapshot, seed):
    rng = np.random.default_rng(seed)
    cluster = with_waiting_vms(snapshot, rng)
    problem = VM.on(cluster, objective="pending", max_moves=MAX_MOVES)
    policy = random_legal(rng)
    batch = Batch(problem, 1)
    batch.reset(seed=0)
    stop_slot = cluster.n_vms

    for steps_left in range(MAX_MOVES, 0, -1):
        alloc = batch.state.model.alloc
        places = as_places(alloc.bin_of[0], alloc.variant_of[0])
        reference = ReferenceFeatures(cluster, problem.rules, places, home(cluster))
        assert_observation_matches(batch.observe(), reference, steps_left)
        problem.check(batch.state, 0)

        actions = policy(batch)
        slot = int(actions[0, 0])
        if slot == stop_slot:
            break

        assert_placement_features_match(batch, reference, slot)
        batch.step(actions)


@pytest.mark.parametrize("n_pms", [4, 16])
def test_every_sampled_cluster_is_valid_and_has_waiting_vms(n_pms):
    problem = VM(objective="pending", n_pms=n_pms)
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
    problem = VM(objective="pending", n_pms=4)
    rng = np.random.default_rng(1)

    n_compared = 0
    for _ in range(60):
        cluster = problem.sample_instance(rng)
        if placeholder_mask(cluster).sum() > 1:
            continue

        optimal_moves = search_reachable(cluster, problem.rules, 1, np.inf).moves
        moves = eject(cluster, problem.rules, 10, n_attempts=1)

        replay(cluster, moves)  # asserts that every move is legal
        if len(optimal_moves) == 2:  # one migration, then the placement of the waiting VM
            assert len(moves) == 2
            n_compared += 1

    assert n_compared > 3


def test_the_expert_ends_with_a_placement_and_only_placements_are_rewarded():
    problem = VM(objective="pending", n_pms=8, max_moves=40)
    rng = np.random.default_rng(1)
    cluster = problem.sample_instance(rng)

    actions, rewards = spec_of(problem).expert(problem, cluster, problem.max_moves, rng)

    places_waiting_vm = placeholder_mask(cluster)[cluster.bin_of[actions[:, 0]]]
    assert places_waiting_vm[-1]
    assert ((rewards > 0) == places_waiting_vm).all()


def test_the_pretrained_agent_for_fragments_is_not_offered_for_pending_vms():
    assert "two_stage_pruned" in pretrained_solvers(VM(objective="cpu:16", n_pms=4))
    assert "two_stage_pruned" not in pretrained_solvers(VM(objective="pending", n_pms=4))
