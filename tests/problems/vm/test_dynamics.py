"""The dynamics of VM rescheduling, checked against a plain-Python reference and on examples worked out by hand."""

from operator import attrgetter
from typing import NamedTuple

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Group
from allocenv.problems.vm.observation.arrays import (
    PM_FREE,
    PM_MAX_REMAINDER,
    PM_MEAN_REMAINDER,
    VM_CELL_FREE,
    VM_HAS_MIGRATED,
    VM_REMAINDER,
)
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.reward.objective import Objective
from tests.reference.vm_episode_reference import ReferenceEpisode
from tests.support.vm_examples import CORE
from tests.support.vm_small_clusters import OBJECTIVES, snapshots

MAX_MOVES = 12


class StepResult(NamedTuple):
    reward: float
    terminated: bool = False
    illegal: bool = False


def machine(name, *cores_per_node, memory=100_000, **options):
    return PM(name, tuple({"cpu": cores * CORE, "memory": memory} for cores in cores_per_node), **options)


def vm(name, pm, cores, node=0, memory=0, **options):
    """Return a VM on one NUMA node."""
    return VM(name, pm, (node,), {"cpu": cores * CORE, "memory": memory}, **options)


def batch_of(pms, vms, groups=(), **params):
    batch = Batch(VMRescheduling.on(build_cluster("test", pms, vms, groups), **params), 1)
    batch.reset(seed=0)
    return batch


def pair_batch(**params):
    """Return two machines with two nodes of 8 cores each, and a VM of 4 cores on the first node of each machine.

    Of the 24 free cores, 16 lie in whole chunks of 8, so the fragment rate is 1/3.
    """
    pms = [machine("p", 8, 8), machine("q", 8, 8)]
    vms = [vm("a", "p", cores=4), vm("b", "q", cores=4)]
    return batch_of(pms, vms, objective="cpu:8", **params)


def step(batch, slot, placement):
    outcome = batch.step(np.array([[slot, placement]], np.int32))
    return StepResult(float(outcome.rewards[0]), bool(outcome.terminated[0]), bool(outcome.illegal[0]))


def migrate(batch, slot, pm, variant=0):
    return step(batch, slot, pm * batch.problem.sizes.variants + variant)


def placement_mask(batch, slot):
    return batch.placement_mask(np.array([slot]))[0].tolist()


def mostly_legal_slot(rng, mask):
    if rng.random() < 0.3:
        return int(rng.integers(len(mask)))
    return int(rng.choice(np.flatnonzero(mask)))


def mostly_legal_placement(rng, mask):
    if rng.random() < 0.2 or not any(mask):
        return int(rng.integers(-1, len(mask) + 2))  # may be out of range
    return int(rng.choice(np.flatnonzero(mask)))


@settings(max_examples=200, suppress_health_check=list(HealthCheck))
@given(
    snapshot=snapshots(),
    objective=st.sampled_from(OBJECTIVES),
    goal=st.sampled_from((None, 0.123, 0.517)),
    move_price=st.sampled_from((0.0, 0.3)),
    seed=st.integers(0, 2**16),
)
def test_a_random_episode_matches_the_reference(snapshot, objective, goal, move_price, seed):
    pms, vms, groups = snapshot
    batch = batch_of(pms, vms, groups, objective=objective, max_moves=MAX_MOVES, goal=goal, move_price=move_price)
    reference = ReferenceEpisode(pms, vms, groups, Objective.parse(objective), MAX_MOVES, goal, move_price)
    rng = np.random.default_rng(seed)
    stop_slot = len(vms)

    for _ in range(MAX_MOVES):
        assert batch.costs()[0] == pytest.approx(
            reference.value() + reference.price_paid, abs=1e-6 if move_price else 1e-9
        )

        batch.observe()  # fills the cache that `check` examines
        slot = mostly_legal_slot(rng, reference.slot_mask())

        mask = placement_mask(batch, slot)
        assert mask == reference.placement_mask(slot)
        placement = mostly_legal_placement(rng, mask)

        # Replace most stops by an illegal action, or most episodes would end at once.
        if slot == stop_slot and rng.random() < 0.7:
            slot = -1

        actual = step(batch, slot, placement)
        expected = StepResult(*reference.step(slot, placement))
        assert actual.reward == pytest.approx(expected.reward, abs=1e-5)
        assert actual.terminated == expected.terminated
        assert actual.illegal == expected.illegal
        if expected.terminated:
            break

    batch.problem.check(batch.state, 0)
    hosts = [pms[index].id for index in batch.observe().slot_bin[0, :stop_slot]]
    assert hosts == [pm for pm, _ in reference.places.values()]


# Rewards and the end of an episode


def test_a_move_that_completes_a_chunk_earns_one():
    batch = pair_batch()
    assert batch.costs()[0] == pytest.approx(1 / 3)

    assert migrate(batch, slot=0, pm=1) == StepResult(reward=1.0)
    assert batch.costs()[0] == pytest.approx(0)  # the 24 free cores are 3 chunks of 8


def test_undoing_a_move_loses_its_reward():
    batch = pair_batch()
    migrate(batch, slot=0, pm=1)

    assert migrate(batch, slot=0, pm=0).reward == pytest.approx(-1.0)


def test_changing_nodes_within_a_machine_counts_as_a_move():
    batch = pair_batch()

    assert migrate(batch, slot=0, pm=0, variant=1) == StepResult(reward=0.0)  # 4 + 8 free cores become 8 + 4
    assert batch.state.model.n_moves[0] == 1


def test_a_move_to_the_current_place_is_illegal_and_changes_nothing():
    batch = pair_batch()
    cost_before = batch.costs()[0]

    assert migrate(batch, slot=0, pm=0) == StepResult(reward=-1.0, illegal=True)
    assert batch.costs()[0] == cost_before
    assert batch.state.model.n_moves[0] == 0


@pytest.mark.parametrize(("slot", "placement"), [(-1, 0), (0, -1), (3, 0), (0, 4), (99, 99), (2, 1)])
def test_an_action_out_of_range_is_illegal_and_does_not_raise(slot, placement):
    assert step(pair_batch(), slot, placement) == StepResult(reward=-1.0, illegal=True)


def test_stopping_ends_the_episode_without_a_reward():
    batch = pair_batch()
    assert step(batch, *batch.problem.noop_action) == StepResult(reward=0.0, terminated=True)


def test_the_episode_ends_after_max_moves_steps():
    batch = pair_batch(max_moves=2)

    assert not migrate(batch, slot=0, pm=1).terminated
    assert migrate(batch, slot=0, pm=1).terminated  # an illegal step counts too


def test_reaching_the_goal_ends_the_episode():
    assert migrate(pair_batch(goal=0.1), slot=0, pm=1) == StepResult(reward=1.0, terminated=True)


def test_the_price_of_a_move_is_subtracted_from_the_reward():
    pms = [machine("p", 8, 8), machine("q", 8, 8)]
    vms = [vm("a", "p", cores=4, cost=2.0), vm("b", "q", cores=4)]
    batch = batch_of(pms, vms, objective="cpu:8", move_price=0.25)

    assert migrate(batch, slot=0, pm=1).reward == pytest.approx(1.0 - 0.25 * 2.0)


def test_emptying_a_machine_earns_one_under_the_objective_empty():
    pms = [machine("p", 8, 8), machine("q", 8, 8)]
    batch = batch_of(pms, [vm("a", "p", cores=4), vm("b", "q", cores=4)], objective="empty")
    assert batch.costs()[0] == 0

    assert migrate(batch, slot=0, pm=1, variant=1).reward == pytest.approx(1.0)
    assert batch.costs()[0] == pytest.approx(-1 / 2)  # one of two machines is empty


def test_a_double_numa_chunk_needs_two_nodes_of_one_machine():
    pms = [machine("p", 8, 8), machine("q", 12, 4)]
    vms = [vm("a", "p", cores=4, node=1), vm("b", "q", cores=4, node=1)]

    batch = batch_of(pms, vms, objective="cpu:8x2")

    # p has 8 + 4 free cores, enough for one chunk of 4 + 4. q has 12 + 0, enough for none.
    assert batch.costs()[0] == pytest.approx(1 - 8 / 24)


# Constraints


def test_a_move_needs_enough_memory():
    pms = [machine("p", 8, memory=10), machine("q", 8, memory=10)]
    vms = [vm("a", "p", cores=1, memory=6), vm("b", "q", cores=1, memory=5)]

    assert migrate(batch_of(pms, vms), slot=0, pm=1).illegal


def test_a_move_needs_enough_gpus():
    cells = ({"cpu": 8 * CORE, "memory": 100},)
    pms = [PM("p", cells, {"gpu": 2000}), PM("q", cells, {"gpu": 1000})]
    vms = [VM("two GPUs", "p", (0,), {"cpu": CORE}, {"gpu": 2000}), VM("no GPU", "p", (), {}, {"gpu": 0})]
    batch = batch_of(pms, vms)

    assert migrate(batch, slot=0, pm=1).illegal
    assert not migrate(batch, slot=1, pm=1).illegal


def test_a_double_numa_vm_may_move_onto_one_of_its_own_nodes():
    batch = batch_of([machine("p", 8, 8, 8)], [VM("a", "p", (0, 1), {"cpu": 6 * CORE})], objective="cpu:2x2")

    # The variants are the nodes (0, 1), where the VM is now, (0, 2) and (1, 2).
    assert placement_mask(batch, slot=0) == [False, True, True]
    assert not migrate(batch, slot=0, pm=0, variant=2).illegal

    used_cores = batch.state.model.alloc.used[0, ::2, 0] / CORE
    assert used_cores.tolist() == [0, 6, 6]


@pytest.mark.parametrize(
    ("scope", "limit", "target", "is_illegal"), [("host", 1, 1, True), ("host", 2, 1, False), ("rack", 1, 2, True)]
)
def test_anti_affinity_applies_per_host_or_per_rack(scope, limit, target, is_illegal):
    """The other member of the group runs on machine 1, which shares its rack with machine 2."""
    pms = [machine("p", 8, rack="r"), machine("q", 8, rack="s"), machine("o", 8, rack="s")]
    vms = [vm("a", "p", cores=1), vm("b", "q", cores=1)]
    batch = batch_of(pms, vms, [Group(("a", "b"), scope, limit)])

    assert migrate(batch, slot=0, pm=target).illegal is is_illegal


def test_a_vm_may_enter_a_machine_that_a_member_of_its_group_has_left():
    pms = [machine("p", 8), machine("q", 8), machine("o", 8)]
    vms = [vm("a", "p", cores=1), vm("b", "q", cores=1)]
    batch = batch_of(pms, vms, [Group(("a", "b"))])

    assert not migrate(batch, slot=1, pm=2).illegal
    assert not migrate(batch, slot=0, pm=1).illegal


def test_the_masks_respect_pinned_vms():
    pms = [machine("p", 8), machine("q", 8), machine("o", 8)]
    vms = [vm("a", "p", cores=1, may_run_on=frozenset({"p", "o"})), vm("b", "p", cores=1, movable=False)]
    batch = batch_of(pms, vms)

    assert placement_mask(batch, slot=0) == [False, False, True]
    assert not any(placement_mask(batch, slot=1))
    assert batch.observe().slot_mask[0].tolist() == [True, False, True]  # the last slot stops


@pytest.fixture
def batch_with_inactive_machine():
    pms = [machine("p", 8), machine("q", 8), machine("off", 8, active=False)]
    return batch_of(pms, [vm("a", "p", cores=2), vm("b", "off", cores=2)], objective="cpu:8")


def test_an_inactive_machine_does_not_count_in_the_fragment_rate(batch_with_inactive_machine):
    assert batch_with_inactive_machine.costs()[0] == pytest.approx(1 - 8 / (6 + 8))


def test_no_vm_enters_or_leaves_an_inactive_machine(batch_with_inactive_machine):
    assert migrate(batch_with_inactive_machine, slot=0, pm=2).illegal
    assert migrate(batch_with_inactive_machine, slot=1, pm=1).illegal


# Mistakes in VMR2L's published environments, which this one must not repeat


def test_machine_features_are_updated_after_a_move_to_the_second_node():
    batch = batch_of([machine("p", 8, 8), machine("q", 16, 16)], [vm("a", "p", cores=2, node=1)], objective="cpu:8")
    assert batch.observe().bins[0, 0, PM_MAX_REMAINDER] == 6 / 8

    migrate(batch, slot=0, pm=1, variant=1)

    source, target = batch.observe().bins[0]
    assert source[PM_MAX_REMAINDER] == 0
    assert target[PM_MAX_REMAINDER] == 6 / 8  # the 14 free cores of node 1 are one chunk and 6 cores
    assert target[PM_MEAN_REMAINDER] == 3 / 8
    batch.problem.check(batch.state, 0)


def test_vm_features_are_updated_after_a_move():
    batch = batch_of([machine("p", 8, 8), machine("q", 16, 16)], [vm("a", "p", cores=2, node=1)], objective="cpu:8")
    assert batch.observe().slots[0, 0, VM_CELL_FREE] == 6 / 8

    migrate(batch, slot=0, pm=1)

    obs = batch.observe()
    assert obs.slots[0, 0, VM_CELL_FREE] == 14 / 16
    assert obs.slots[0, 0, VM_REMAINDER] == 6 / 8
    assert obs.slots[0, 0, VM_HAS_MIGRATED] == 1
    assert obs.slot_bin[0, 0] == 1


def test_features_are_scaled_by_the_capacity_of_each_machine():
    """VMR2L assumes that every machine has 88 cores and 368,776 MB."""
    pms = [machine("p", 3, memory=7), machine("q", 500, memory=11)]
    batch = batch_of(pms, [vm("a", "p", cores=3, memory=7), vm("b", "q", cores=125)], objective="cpu:2")

    assert batch.observe().bins[0, :, PM_FREE].tolist() == [0, 0.75]
    assert not migrate(batch, slot=0, pm=1).illegal


def test_a_thousand_moves_accumulate_no_rounding_error():
    batch = pair_batch(max_moves=2000)
    start_cost = batch.costs()[0]

    for _ in range(500):
        migrate(batch, slot=0, pm=1)
        migrate(batch, slot=0, pm=0)

    assert batch.costs()[0] == start_cost
    batch.problem.check(batch.state, 0)


def test_the_global_random_state_does_not_affect_a_reset():
    problem = VMRescheduling(n_pms=4)

    observations = []
    for global_seed in (1, 2):
        np.random.seed(global_seed)  # noqa: NPY002
        batch = Batch(problem, 2)
        batch.reset(seed=7)
        observations.append(batch.observe())

    for first, second in zip(*observations, strict=True):
        np.testing.assert_array_equal(first, second)


@pytest.mark.parametrize("array", ["model.alloc.used", "model.n_chunks", "obs_cache.bins", "obs_cache.slots"])
def test_the_consistency_check_notices_a_corrupted_array(array):
    batch = pair_batch()
    batch.observe()  # the first observation fills the feature cache
    batch.problem.check(batch.state, 0)

    attrgetter(array)(batch.state)[0].flat[0] += 1

    with pytest.raises(ValueError, match="Row 0"):
        batch.problem.check(batch.state, 0)


def test_a_state_that_was_stored_without_the_price_paid_still_loads():
    batch = Batch(VMRescheduling(n_pms=4, move_price=0.5), 1)
    batch.reset(seed=0)
    saved = batch.state_dict()
    costs = batch.costs().tolist()

    del saved["state"]["payments.n_moves"], saved["state"]["payments.total_cost"]
    batch.load_state_dict(saved)

    assert batch.costs().tolist() == costs
