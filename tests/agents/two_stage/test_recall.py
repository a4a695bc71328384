"""The agent never disbands a team that it has started."""

import numpy as np
import pytest
import torch

from allocenv.agents.two_stage import TwoStagePolicy
from allocenv.agents.two_stage.base_network import Widths
from allocenv.agents.two_stage.decoding import allowed_placements
from allocenv.agents.two_stage.network import TwoStageNetwork
from allocenv.core.batch import Batch
from allocenv.problems.registry import make_problem


@pytest.fixture(scope="module")
def problem():
    return make_problem("task", preset="rbf", n_entities=12, n_slots=3, n_tasks=5, step_limit=60, action="entity")


@pytest.fixture(scope="module")
def network(problem):
    torch.manual_seed(0)
    return TwoStageNetwork(Widths.of(problem.sizes), 16, 2)


def test_the_policy_never_disbands_a_team(problem, network):
    stop_slot, wait_placement = problem.noop_action  # the stop slot's other placements disband a team
    policy = TwoStagePolicy(network.for_decoding(), np.random.default_rng(0))
    batch = Batch(problem, 4, seed=0)
    batch.reset()

    n_stops = 0
    n_chances_to_disband = 0
    for _ in range(60):
        stop_mask = batch.placement_mask(np.full(batch.n, stop_slot, np.int32))
        actions = policy(batch)
        is_stop = actions[:, 0] == stop_slot
        assert (actions[is_stop, 1] == wait_placement).all()

        n_stops += int(is_stop.sum())
        n_chances_to_disband += int((stop_mask[is_stop].sum(axis=1) > 1).sum())
        batch.step(actions)

    assert n_stops > n_chances_to_disband > 0


def test_only_the_stop_slot_loses_placements(problem):
    stop_slot, wait_placement = problem.noop_action
    slots = np.array([0, stop_slot, 1], np.int32)
    batch = Batch(problem, 3, seed=0)
    batch.reset()

    legal = batch.placement_mask(slots)
    allowed = allowed_placements(batch, slots)

    assert np.array_equal(allowed[[0, 2]], legal[[0, 2]])
    assert np.flatnonzero(allowed[1]).tolist() == [wait_placement]
