"""The plain observation is the full one without its gains, and computes none of them."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.core.arrays import named_arrays
from allocenv.core.batch import Batch
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.objective import Objective
from allocenv.problems.vm.observation import FEATURE_NAMES, PLAIN_FEATURE_NAMES
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.look_ahead import Completion, LookAhead
from tests.reference.vm_episode_reference import ReferenceEpisode
from tests.reference.vm_shortlist_reference import plain_shortlist
from tests.support.vm_small_clusters import OBJECTIVES, snapshots

MAX_MOVES = 6
FULL_PROBLEM = VMRescheduling("varied", n_pms=12, max_moves=MAX_MOVES)
PLAIN_PROBLEM = replace(FULL_PROBLEM, observation="plain")


def started(problem, n_rows=1, threads=1):
    batch = Batch(problem, n_rows, threads=threads)
    batch.reset(seed=0)
    return batch


def plain_columns(features, part):
    """Return those columns of a part of the full observation that the plain one names."""
    names = getattr(FEATURE_NAMES, part)
    return features[..., [names.index(name) for name in getattr(PLAIN_FEATURE_NAMES, part)]]


def assert_shows_the_plain_columns(plain, full, slots):
    plain_obs, full_obs = plain.observe(), full.observe()
    for part in ("slots", "bins", "context"):
        np.testing.assert_array_equal(getattr(plain_obs, part), plain_columns(getattr(full_obs, part), part))
    np.testing.assert_array_equal(plain_obs.slot_bin, full_obs.slot_bin)

    expected = plain_columns(full.placement_features(slots), "placements")
    np.testing.assert_array_equal(plain.placement_features(slots), expected)


@settings(max_examples=60, suppress_health_check=list(HealthCheck))
@given(snapshot=snapshots(), objective=st.sampled_from((*OBJECTIVES, "cpu:1")), seed=st.integers(0, 2**16))
def test_a_random_episode_matches_the_full_observation_and_the_reference(snapshot, objective, seed):
    start = build_cluster("test", *snapshot)
    problem = VMRescheduling.on(start, objective=objective, max_moves=MAX_MOVES)
    full, plain = started(problem), started(replace(problem, observation="plain"))
    episode = ReferenceEpisode(*snapshot, Objective.parse(objective), MAX_MOVES)
    rng = np.random.default_rng(seed)

    for _ in range(MAX_MOVES):
        now = problem.snapshot(start, full.state, 0)
        has_moved = (now.bin_of != start.bin_of) | (now.variant_of != start.variant_of)
        assert plain.observe().slot_mask[0].tolist() == plain_shortlist(episode, has_moved.tolist())

        slot = rng.choice(np.flatnonzero(episode.slot_mask()))
        assert_shows_the_plain_columns(plain, full, np.array([slot]))

        action = np.array([[slot, rng.choice(np.flatnonzero(episode.placement_mask(slot)))]])
        assert plain.step(action).rewards == full.step(action).rewards
        episode.step(*action[0])

    plain.problem.check(plain.state, 0)
    assert not any(array.any() for _, array in named_arrays(plain.state.obs_cache.outlook))


def test_each_thread_describes_its_own_rows():
    full, plain = started(FULL_PROBLEM, n_rows=4), started(PLAIN_PROBLEM, n_rows=4, threads=2)

    assert_shows_the_plain_columns(plain, full, slots=full.observe().slot_mask.argmax(axis=1))
    plain.close()


def test_it_shows_no_gain():
    for name in (*PLAIN_FEATURE_NAMES.slots, *PLAIN_FEATURE_NAMES.placements):
        assert not {"gain", "offer", "offer:", "bundle", "price:"} & set(name.split())


def test_the_rule_plans_as_under_the_full_observation():
    cluster = FULL_PROBLEM.sample_instance(np.random.default_rng(0))

    def plans(problem):
        rng = np.random.default_rng(0)
        solution = LookAhead().solve(problem, cluster, SolverOptions(np.inf, rng))
        return solution.actions.tolist(), Completion(problem, cluster, rng)(np.zeros((0, 3), np.int32), np.inf).tolist()

    assert all(plans(FULL_PROBLEM))
    assert plans(PLAIN_PROBLEM) == plans(FULL_PROBLEM)


def test_the_rule_refuses_to_act_on_it():
    with pytest.raises(allocenv.UserError, match="look_ahead reads the gains of observation=full"):
        LookAhead()(started(PLAIN_PROBLEM))


def test_an_unknown_observation_is_refused():
    with pytest.raises(allocenv.UserError, match="Expected observation full or plain, got 'raw'"):
        VMRescheduling(observation="raw")
