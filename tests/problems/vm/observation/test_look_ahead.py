"""The gains that an agent observes, against their definitions and on a gridlock worked out by hand."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import HealthCheck, assume, given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Waiting
from allocenv.problems.vm.observation import arrays as observation
from allocenv.problems.vm.observation import look_ahead
from allocenv.problems.vm.pending import build_with_waiting
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.greedy import greedy
from allocenv.problems.vm.solvers.look_ahead import LookAhead
from tests.reference.vm_look_ahead_reference import ReferenceOutlook
from tests.support.vm_small_clusters import OBJECTIVES, snapshots

MAX_MOVES = 3
N_PRIORITIES = 3
GAINS = ("leave_gain", "switch_gain", "price", "offer", "bundle_gain", "room_made", "room_for_blocker")


def with_waiting_vms(snapshot, rng):
    """Return the snapshot as a cluster in which one to three of its VMs wait for a machine."""
    pms, vms, groups = snapshot
    candidates = [vm for vm in vms if len(vm.cells) < 2]  # a VM on several cells cannot wait
    assume(candidates and any(pm.active for pm in pms))

    chosen = [candidates[index] for index in rng.permutation(len(candidates))[: rng.integers(1, 4)]]
    waiting = [Waiting(replace(vm, cells=(0,) if vm.cells else ()), int(rng.integers(N_PRIORITIES))) for vm in chosen]
    running = [vm for vm in vms if vm not in chosen]
    return build_with_waiting("test", pms, running, groups, {}, waiting).with_placeholders


def batch_on(cluster, objective, max_moves=MAX_MOVES):
    batch = Batch(VMRescheduling.on(cluster, objective=objective, max_moves=max_moves), 1)
    batch.reset(seed=0)
    return batch


def assert_episode_matches_the_reference(start, objective, rng):
    batch = batch_on(start, objective)
    problem = batch.problem
    outlook = batch.state.obs_cache.outlook
    policy = random_legal(rng)

    for _ in range(MAX_MOVES):
        problem.check(batch.state, 0)
        reference = ReferenceOutlook(
            start, problem.snapshot(start, batch.state, 0), problem.compiled_objective, outlook.kind_of[0]
        )
        for name in GAINS:
            expected = [getattr(reference, name)(vm) for vm in range(start.n_vms)]
            np.testing.assert_allclose(getattr(outlook, name)[0], expected, atol=1e-7, err_msg=name)

        # A placement shows the reward that it earns.
        actions = policy(batch)
        shown_gain = batch.placement_features(actions[:, 0])[0, actions[0, 1], observation.TOTAL_GAIN]
        reward = np.clip(batch.step(actions).rewards[0], -observation.MAX_GAIN, observation.MAX_GAIN)
        assert shown_gain * abs(shown_gain) == pytest.approx(reward, abs=1e-5)


@settings(max_examples=80, suppress_health_check=list(HealthCheck))
@given(snapshot=snapshots(), objective=st.sampled_from((*OBJECTIVES, "pending", "pending")), seed=st.integers(0, 2**16))
def test_the_gains_of_a_random_episode_match_the_reference(snapshot, objective, seed):
    rng = np.random.default_rng(seed)
    cluster = with_waiting_vms(snapshot, rng) if objective == "pending" else build_cluster("test", *snapshot)
    assert_episode_matches_the_reference(cluster, objective, rng)


@pytest.mark.parametrize(
    ("source", "objective"), [("gridlocked", "gpu:1"), ("gridlocked", "fill"), ("calibrated", "pending")]
)
def test_the_gains_in_a_full_cluster_match_the_reference(source, objective):
    rng = np.random.default_rng(0)
    cluster = VMRescheduling(source, n_pms=6, objective=objective).sample_instance(rng)
    assert_episode_matches_the_reference(cluster, objective, rng)


@pytest.fixture
def gridlock():
    """`lonely` would fit beside `busy` and free a GPU, but `helper` holds the cores there."""
    pms = [PM(name, ({"gpu": 1000},), {"cpu": cores}) for name, cores in (("p", 4), ("q", 8), ("r", 4))]
    vms = [
        VM("lonely", "p", (0,), {"gpu": 500}, {"cpu": 3}),
        VM("busy", "q", (0,), {"gpu": 500}, {"cpu": 5}),
        VM("helper", "q", (), {}, {"cpu": 2}),
        VM("whole", "r", (0,), {"gpu": 1000}, {"cpu": 1}),
    ]
    return build_cluster("test", pms, vms)


def test_only_the_pod_in_the_way_makes_room(gridlock):
    slots = batch_on(gridlock, "gpu:1").observe().slots[0, :-1]

    assert slots[:, observation.VM_ROOM_GAIN].tolist() == [0, 0, 1, 0]
    assert slots[:, observation.VM_BUNDLE_GAIN].max() == 0


def test_the_rule_resolves_a_gridlock_at_which_greedy_stops(gridlock):
    batch = batch_on(gridlock, "gpu:1", max_moves=2)

    assert [float(batch.step(LookAhead()(batch)).rewards[0]) for _ in range(2)] == [0, 1]
    assert len(greedy(gridlock, batch.problem.compiled_objective, max_moves=2).moves) == 0


def test_greedy_moves_a_pod_to_another_gpu_of_its_node():
    node = PM("p", ({"gpu": 1000},) * 2, {"cpu": 2})
    cluster = build_cluster("test", [node], [VM(f"pod_{gpu}", "p", (gpu,), {"gpu": 500}, {"cpu": 1}) for gpu in (0, 1)])

    plan = greedy(cluster, VMRescheduling.on(cluster, objective="gpu:1").compiled_objective, max_moves=5)
    assert plan.moves.tolist() == [[0, 0, 1]]
    assert plan.objective == 0


def test_only_the_commonest_kinds_are_kept(monkeypatch):
    monkeypatch.setattr(look_ahead, "MAX_KINDS", 1)
    pms = [PM(name, ({"cpu": 16_000},)) for name in "pq"]
    vms = [VM(name, "p", (0,), {"cpu": cores}) for name, cores in (("a", 1_000), ("b", 2_000), ("c", 2_000))]
    cluster = build_cluster("test", pms, vms)
    outlook = look_ahead.allocate_outlook(1, VMRescheduling.on(cluster).dims)

    look_ahead.reset_outlook(outlook, 0, cluster)
    assert outlook.kind_of[0].tolist() == [look_ahead.NO_KIND, 0, 0]
