"""The derived graph says what the arrays say."""

import numpy as np
import pytest

import allocenv
from allocenv.agents.two_stage.decoding import allowed_placements
from allocenv.checker.graph import check_tables
from allocenv.heuristics import random_legal
from tests.support.machines import MACHINES
from tests.support.training import SMALL_PARAMS


def sent_features(graph, relation, receiver):
    edges = graph.edges[relation]
    senders = graph.nodes[graph.schema.relations[relation].sender]
    return senders.features[edges.senders[edges.receivers == receiver]].ravel().tolist()


@pytest.mark.slow
@pytest.mark.parametrize("name", [MACHINES, "task", "budget", "voting", "storage"])
def test_each_legal_decision_has_a_node_with_its_features_and_neighbours(name):
    problem = allocenv.make_problem(name, **SMALL_PARAMS.get(name, {}))
    batch = allocenv.Batch(problem, 3)
    batch.reset()
    policy = random_legal(np.random.default_rng(0))

    for _ in range(6):
        graph, obs = batch.graph(), batch.observe()
        check_tables(problem, graph)

        expected = {}
        for row, slot in np.argwhere(obs.slot_mask):
            slots = np.full(batch.n, slot)
            for placement in np.flatnonzero(allowed_placements(batch, slots)[row]):
                neighbours = [*obs.slots[row, slot], *obs.bins[row, placement // problem.sizes.variants]]
                expected[row, slot, placement] = [*batch.placement_features(slots)[row, placement], *neighbours * 2]

        for row in range(batch.n):
            for slot, placement, _, node in graph.decisions(row):
                neighbours = sent_features(graph, "own_slot", node) + sent_features(graph, "own_bin", node)
                assert [*graph.choices.features[node], *neighbours] == expected.pop((row, slot, placement))
        assert not expected

        if problem.bins_hold_slots:
            holders = graph.nodes["bin"].bins[graph.edges["holder"].senders]
            assert holders.tolist() == obs.slot_bin[obs.slot_bin >= 0].tolist()
        batch.step(policy(batch))
