"""The graph and the plain arrays of `missions`: against a plain-Python twin, and against each other."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.graph.graph import NO_SLOT
from allocenv.heuristics import random_legal
from allocenv.problems.missions.instances.generators import KINDS
from allocenv.problems.missions.observation import columns
from allocenv.problems.missions.state import MAX_EDGES
from tests.reference.missions_observation_reference import Observer, squash
from tests.reference.missions_reference import Twin
from tests.support.mission_episodes import small_routing, start

TOLERANCE = 1e-4


def assert_same_edges(graph, node, expected_edges, observer):
    for name, weights in expected_edges.items():
        edges = graph.edges[name]
        senders = observer.open if graph.schema.relations[name].sender == "task" else observer.crews
        is_own = edges.receivers == node
        heaviest = sorted(weights.values(), reverse=True)[: None if name == "members" else MAX_EDGES]

        expected_weights = [weights[senders[sender]] for sender in edges.senders[is_own]]
        assert edges.weights[is_own] == pytest.approx(expected_weights, abs=TOLERANCE), name
        assert edges.weights[is_own].sum() == pytest.approx(sum(heaviest), abs=TOLERANCE), name


def assert_same_graph(graph, observer):
    twin = observer.twin
    tasks = graph.nodes["task"]
    crews = graph.nodes["crew"]
    assert graph.context[0] == pytest.approx(squash(observer.context()), abs=TOLERANCE)
    assert tasks.slots.tolist() == observer.open
    assert crews.slots.tolist() == [[NO_SLOT, *twin.routes[crew[0]]][-1] for crew in observer.crews]

    for node, task in enumerate(observer.open):
        loss = (observer.pending_cost(task) - twin.day * twin.penalty[task]) / twin.reward_unit
        assert tasks.stakes[node] == pytest.approx(loss * twin.is_at_risk(task), abs=TOLERANCE)
        assert tasks.features[node] == pytest.approx(squash(observer.task_features(task)), abs=TOLERANCE)
        assert_same_edges(graph, node, observer.task_edges(task), observer)

    for node, crew in enumerate(observer.crews):
        assert crews.features[node] == pytest.approx(squash(observer.crew_features(crew)), abs=TOLERANCE)
        assert_same_edges(graph, node, observer.crew_edges(crew), observer)

    assert len(graph.decisions()) == sum(map(len, observer.offers.values()))
    for task, placement, _, node in graph.decisions().tolist():
        team = observer.offers[task][placement]
        assert graph.choices.features[node] == pytest.approx(squash(observer.offer_features(task, team)), abs=TOLERANCE)
        assert_same_edges(graph, node, observer.offer_edges(task, team), observer)


def assert_arrays_show_the_graph(batch, observer):
    graph = batch.graph()
    obs = batch.observe()
    mean_crew = np.mean([observer.crew_features(crew) for crew in observer.crews], axis=0)
    assert obs.bins[0, 0] == pytest.approx([*squash(mean_crew), 1.0], abs=TOLERANCE)
    assert np.array_equal(obs.context, graph.context)
    assert np.array_equal(obs.slots[0, observer.open, : len(columns.TASK)], graph.nodes["task"].features)
    assert np.flatnonzero(obs.slots[0].any(axis=1)).tolist() == sorted(observer.open)

    for task, teams in observer.offers.items():
        features = batch.placement_features(np.array([task]))[0, : len(teams)]
        times = [team.start + observer.idle_time(team) for team in teams]
        assert np.array_equal(features, graph.choices.features[graph.choices.slots == task])
        assert obs.slots[0, task, columns.BEST_OFFER :].tolist() in features[np.isclose(times, min(times))].tolist()


def compare_an_episode(routing, rng):
    batch = start(routing, padding=[small_routing(rng)])
    twin = Twin(routing)

    while twin.ready_teams():
        observer = Observer(twin)
        assert_same_graph(batch.graph(), observer)
        assert_arrays_show_the_graph(batch, observer)

        actions = random_legal(rng)(batch)
        task, placement = actions[0].tolist()
        batch.step(actions)
        twin.serve(task, observer.offers[task][placement])


@settings(max_examples=40)
@given(st.integers(0, 2**32))
def test_a_small_mission_is_observed_as_in_the_twin(seed):
    rng = np.random.default_rng(seed)
    compare_an_episode(small_routing(rng), rng)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_mission_that_fills_the_shortlist_is_observed_as_in_the_twin(kind):
    rng = np.random.default_rng(0)
    compare_an_episode(KINDS[kind].generate(rng, 10, 18), rng)


@pytest.mark.parametrize(("kind", "n_shortlisted"), [("dcmrta", 20), ("heteromrta", 20), ("technicians", 66)])
def test_offers_and_edges_per_node_stay_few_in_a_large_mission(kind, n_shortlisted):
    rng = np.random.default_rng(0)
    batch = start(KINDS[kind].generate(rng, 100, 200))
    for _ in range(80):
        batch.step(random_legal(rng)(batch))

    graph = batch.graph()
    batch.problem.check(batch.state, 0)
    assert n_shortlisted <= len(graph.decisions()) <= 2 * n_shortlisted + 2
    assert max(np.bincount(edges.receivers).max(initial=0) for edges in graph.edges.values()) == MAX_EDGES
