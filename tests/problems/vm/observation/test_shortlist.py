"""Agents choose from a shortlist of VMs, while plans keep every legal move."""

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.agents.acting.agent import Agent
from allocenv.core.batch import Batch
from allocenv.core.solving.replay import replay
from allocenv.core.solving.rollout import rollout
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.reward.objective import Objective
from tests.reference.vm_episode_reference import ReferenceEpisode
from tests.reference.vm_look_ahead_reference import ReferenceOutlook
from tests.reference.vm_shortlist_reference import shortlist
from tests.support.vm_small_clusters import OBJECTIVES, snapshots

MAX_MOVES = 6
SMALL_CHUNKS = ("cpu:1", "cpu:2", "memory:1", "cpu:2x2", "cpu:1 + memory:1")  # many of the random VMs are made of these

LONELY, BUSY, WHOLE, IDLE = range(4)  # the slots of `gridlock`


def gridlock(objective="gpu:1", cores_of_q=8):
    """`lonely` would fit beside `busy` and free a GPU, but `whole` holds the cores there. `idle` is in no pod's way."""
    pms = [
        PM("p", ({"gpu": 1000},), {"cpu": 4}),
        PM("q", ({"gpu": 1000},) * 2, {"cpu": cores_of_q}),
        PM("r", ({"gpu": 1000},) * 2, {"cpu": 3}),
    ]
    vms = [
        VM("lonely", "p", (0,), {"gpu": 500}, {"cpu": 3}),
        VM("busy", "q", (0,), {"gpu": 500}, {"cpu": 5}),
        VM("whole", "q", (1,), {"gpu": 1000}, {"cpu": 2}),
        VM("idle", "r", (0,), {"gpu": 1000}, {"cpu": 1}),
    ]
    return VMRescheduling.on(build_cluster("test", pms, vms), objective=objective, max_moves=MAX_MOVES)


def first_mask(problem):
    obs, _ = allocenv.make(problem).reset(seed=0)
    return obs["action_mask"]


@settings(max_examples=100, suppress_health_check=list(HealthCheck))
@given(snapshot=snapshots(), objective=st.sampled_from(OBJECTIVES + SMALL_CHUNKS), seed=st.integers(0, 2**16))
def test_the_shortlists_of_a_random_episode_match_the_reference(snapshot, objective, seed):
    start = build_cluster("test", *snapshot)
    problem = VMRescheduling.on(start, objective=objective, max_moves=MAX_MOVES)
    batch = Batch(problem, 1)
    batch.reset(seed=0)
    episode = ReferenceEpisode(*snapshot, Objective.parse(objective), MAX_MOVES)
    kind_of = batch.state.obs_cache.outlook.kind_of[0]
    rng = np.random.default_rng(seed)

    for _ in range(MAX_MOVES):
        outlook = ReferenceOutlook(start, problem.snapshot(start, batch.state, 0), problem.compiled_objective, kind_of)
        assert batch.observe().slot_mask[0].tolist() == shortlist(episode, outlook)

        slot = rng.choice(np.flatnonzero(episode.slot_mask()))
        placement = rng.choice(np.flatnonzero(episode.placement_mask(slot)))
        batch.step(np.array([[slot, placement]]))
        episode.step(slot, placement)


def test_a_vm_of_whole_chunks_is_listed_only_if_it_makes_room():
    assert first_mask(gridlock())[[WHOLE, IDLE]].tolist() == [1, 0]
    assert first_mask(gridlock(cores_of_q=10))[[WHOLE, IDLE]].tolist() == [0, 0]


@pytest.mark.parametrize("objective", ["gpu:1 + empty", "gpu:1 + 0.5*cpu:4", "gpu:2x2"])
def test_a_vm_of_whole_chunks_is_listed_if_the_objective_counts_more_than_single_chunks(objective):
    assert first_mask(gridlock(objective))[IDLE]


def there_and_back(problem):
    """Return the actions that move `whole` to the second GPU of r, and back to that of q."""
    n_variants = problem.sizes.variants
    return np.array([[WHOLE, 2 * n_variants + 1], [WHOLE, n_variants + 1]], np.int32)


def test_a_plan_may_move_a_vm_twice():
    problem = gridlock()
    assert not replay(problem, problem.clusters.example, there_and_back(problem)).illegal.any()


def test_the_environment_refuses_a_vm_that_has_moved():
    problem = gridlock()
    env = allocenv.make(problem)
    env.reset(seed=0)

    steps = [env.step(choice) for choice in there_and_back(problem).ravel()]

    assert [bool(info["illegal"]) for *_, info in steps] == [False, False, False, True]
    assert not steps[1][0]["action_mask"][WHOLE]
    assert not steps[2][0]["action_mask"].any()


@pytest.mark.parametrize(("n_steps", "is_valid"), [(1, True), (2, False)])
def test_an_evaluation_refuses_it_too(n_steps, is_valid):
    problem = gridlock()
    choices = iter(there_and_back(problem).ravel())

    class IgnoresTheMask(Agent):
        def act(self, obs, state, episode_start, deterministic):
            return np.array([next(choices)]), state

    (episode,) = rollout(problem, [problem.clusters.example], IgnoresTheMask("agent").policy(problem), n_steps)
    assert episode.valid == is_valid
