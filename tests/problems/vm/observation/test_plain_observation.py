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
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.problems.vm.observation.arrays import FEATURE_NAMES, PLAIN_FEATURE_NAMES
from allocenv.problems.vm.observation.graph import plain as plain_graph
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.reward.objective import Objective
from allocenv.problems.vm.solvers.look_ahead import Completion, LookAhead
from tests.reference.vm_episode_reference import ReferenceEpisode
from tests.reference.vm_shortlist_reference import plain_shortlist
from tests.support.vm_small_clusters import CHUNKS, OBJECTIVES, legal_actions, snapshots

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


def assert_shows(features, columns):
    assert features == pytest.approx(plain_graph.SPREAD * (columns - plain_graph.CENTRE), abs=1e-5)


def assert_graph_shows_the_arrays(graph, batch):
    """The arrays are the graph's slow twin: they describe every pair of a VM and a place on its own."""
    obs = batch.observe()
    slots = obs.slots[0]
    half_moves = graph.choices.features
    assert_shows(graph.context, obs.context)
    assert_shows(graph.nodes["cell"].features, obs.bins[0, graph.nodes["cell"].bins])

    kinds = graph.nodes["kind"].features[graph.edges["own_kind"].senders]
    for vm, placement, departure, arrival in graph.decisions().tolist():
        if vm == len(slots) - 1:
            assert_shows(half_moves[arrival, : plain_graph.MOVE_TARGET], slots[vm])
            continue

        size = slots[vm, list(plain_graph.SIZE_COLUMNS)]
        assert_shows(half_moves[departure, : plain_graph.MOVE_TARGET], slots[vm])
        assert_shows(half_moves[arrival, plain_graph.MOVE_SIZE :], size)
        assert_shows(kinds[[departure, arrival], : plain_graph.KIND_SIGN], np.stack([size, size]))
        assert kinds[[departure, arrival], plain_graph.KIND_SIGN].tolist() == [1, -1]

        # An arrival describes a VM from another machine, unless only one of its own machine fits.
        target = half_moves[arrival, plain_graph.MOVE_TARGET : plain_graph.MOVE_SIZE]
        if graph.choices.bins[departure] != graph.choices.bins[arrival]:
            assert_shows(target, batch.placement_features([vm])[0, placement])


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


@settings(max_examples=60, suppress_health_check=list(HealthCheck))
@given(snapshot=snapshots(), objective=st.sampled_from(CHUNKS), seed=st.integers(0, 2**16))
def test_the_graph_shows_each_legal_move_with_the_columns_of_the_arrays(snapshot, objective, seed):
    cluster = build_cluster("test", *snapshot)
    batch = started(VMRescheduling.on(cluster, objective=objective, max_moves=MAX_MOVES, observation="plain"))
    rng = np.random.default_rng(seed)

    for _ in range(MAX_MOVES):
        graph = batch.graph()
        decisions = graph.decisions()
        assert sorted(decisions[:, :2].tolist()) == legal_actions(batch)
        assert_graph_shows_the_arrays(graph, batch)

        vm, placement, _, _ = rng.choice(decisions)
        batch.step([[vm, placement]])
        if vm == cluster.n_vms:
            break


def test_an_arrival_that_only_a_vm_of_its_own_machine_can_make_shows_that_move():
    node = PM("node", ({"gpu": 1000},) * 2, {"cpu": 2})
    pods = [VM(f"pod{gpu}", "node", (gpu,), {"gpu": 500}, {"cpu": 1}) for gpu in range(2)]
    batch = started(VMRescheduling.on(build_cluster("test", [node], pods), objective="gpu:1", observation="plain"))
    graph = batch.graph()
    vm, placement, _, arrival = graph.decisions()[0]

    target = graph.choices.features[arrival, plain_graph.MOVE_TARGET : plain_graph.MOVE_SIZE]
    assert_shows(target, batch.placement_features([vm])[0, placement])


def test_the_graph_has_the_edges_of_the_full_one_but_no_follow_ups():
    full, plain = started(FULL_PROBLEM, n_rows=3).graph(), started(PLAIN_PROBLEM, n_rows=3).graph()

    assert list(plain.edges) == [name for name in full.edges if name != "follow_up"]
    for name, edges in plain.edges.items():
        np.testing.assert_equal(edges, full.edges[name])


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
