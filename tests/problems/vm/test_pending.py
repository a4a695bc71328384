"""Clusters in which VMs wait, as an environment: its instances, its observations and its expert."""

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
from tests.reference.vm_pending_features import Features
from tests.reference.vm_reference import home, replay
from tests.support.vm_small_clusters import snapshots


@settings(max_examples=60)
@given(snapshot=snapshots(), seed=st.integers(0, 2**16))
def test_features_are_what_their_descriptions_say(snapshot, seed):
    pms, vms, groups = snapshot
    rng = np.random.default_rng(seed)
    small = [vm for vm in vms if len(vm.cells) < 2]  # others cannot wait
    assume(small and any(pm.active for pm in pms))
    waits = rng.permutation(len(small))[: rng.integers(1, 4)].tolist()
    waiting = [Waiting(replace(small[i], cells=(0,)[: len(small[i].cells)]), int(rng.integers(3))) for i in waits]
    running = [vm for vm in vms if vm.id not in {one.vm.id for one in waiting}]
    cluster = build_with_waiting("test", pms, running, groups, {}, waiting).with_placeholders
    problem = VM.on(cluster, objective="pending", max_moves=6)
    batch, policy, start = Batch(problem, 1), random_legal(rng), home(cluster)
    batch.reset(seed=0)
    for step in range(6):
        alloc = batch.state.model.alloc
        places = tuple(zip(alloc.bin_of[0].tolist(), alloc.variant_of[0].tolist(), strict=True))
        twin, seen = Features(cluster, problem.rules, places, start), batch.observe()
        slots = [twin.of_vm(vm) for vm in range(cluster.n_vms)]
        np.testing.assert_allclose(seen.slots[0, :-1], np.array(slots, float), atol=1e-5)
        np.testing.assert_allclose(seen.bins[0], [twin.of_machine(pm) for pm in range(cluster.n_pms)], atol=1e-5)
        np.testing.assert_allclose(seen.context[0], twin.of_cluster(6 - step), atol=1e-5)
        assert seen.slot_mask[0].tolist() == [vm in twin.able for vm in range(cluster.n_vms)] + [True]
        problem.check(batch.state, 0)
        action = policy(batch)
        vm = int(action[0, 0])
        if vm == cluster.n_vms:
            break
        features, variants = batch.placement_features(action[:, 0].copy())[0], problem.sizes.variants
        expected = np.zeros_like(features)
        for pm, variant in twin.ways(vm):
            expected[pm * variants + variant] = twin.of_placement(vm, pm, variant)
        np.testing.assert_allclose(features, expected, atol=1e-5)
        batch.step(action)


@pytest.mark.parametrize("n_pms", [4, 16])
def test_in_every_cluster_drawn_somebody_waits(n_pms):
    problem, rng = VM(objective="pending", n_pms=n_pms), np.random.default_rng(0)
    for _ in range(20):
        cluster = problem.sample_instance(rng)
        place = placeholder_mask(cluster)
        assert (~place).sum() == n_pms
        assert place.any()
        assert set(np.bincount(cluster.bin_of, minlength=len(place))[place]) == {1}
        assert (cluster.used <= cluster.capacity).all()
        assert all(a <= b for a, b in zip((cluster.n_vms, cluster.n_pms), problem.dims, strict=False))


def test_one_move_is_found_where_it_is_enough():
    rng, problem = np.random.default_rng(1), VM(objective="pending", n_pms=4)
    enough = 0
    for _ in range(60):
        cluster = problem.sample_instance(rng)
        if placeholder_mask(cluster).sum() > 1:
            continue
        best, found = (f(cluster, problem.rules) for f in (search, ejections))
        replay(cluster, found)  # every move is legal
        if len(best) == 2:
            assert len(found) == 2
            enough += 1
    assert enough > 3


def search(cluster, rules):
    """The fewest moves that place the waiting VM, by trying all."""
    return search_reachable(cluster, rules, 1, np.inf).moves


def ejections(cluster, rules):
    return eject(cluster, rules, 10, n_attempts=1)


def test_the_expert_places_important_vms_and_moves_others_only_for_them():
    problem, rng = VM(objective="pending", n_pms=8, max_moves=40), np.random.default_rng(1)
    cluster = problem.sample_instance(rng)
    actions, rewards = spec_of(problem).expert(problem, cluster, 40, rng)
    waited = placeholder_mask(cluster)[cluster.bin_of[actions[:, 0]]]
    assert waited[-1]
    assert ((rewards > 0) == waited).all()


def test_the_agent_for_other_objectives_is_not_offered_for_this_one():
    pending, chunks = (pretrained_solvers(VM(objective=name, n_pms=4)) for name in ("pending", "cpu:16"))
    widths = [each["two_stage_pruned"].solver.network.weights.embed_bin.shape for each in (pending, chunks)]
    assert widths[0] != widths[1]
