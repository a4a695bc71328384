"""An agent that takes nothing back, and stops only where it is nearly sure."""

import numpy as np
import pytest
import torch

from allocenv.agents.two_stage import TwoStagePolicy
from allocenv.agents.two_stage.base_network import Widths
from allocenv.agents.two_stage.decoding import _mask_unlikely_stop, allowed_placements
from allocenv.agents.two_stage.imitation import Imitation, Imitator
from allocenv.agents.two_stage.kernels import FORBIDDEN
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


def test_no_team_that_was_begun_is_given_up(problem, network):
    batch = Batch(problem, 4, 0)
    batch.reset()
    policy = TwoStagePolicy(network.for_decoding(), np.random.default_rng(0))
    slot, placement = problem.noop_action
    stops = possible = 0
    for _ in range(60):
        legal = batch.placement_mask(np.full(batch.n, slot, np.int32))
        actions = policy(batch)
        stopping = actions[:, 0] == slot
        assert (actions[stopping, 1] == placement).all()
        stops += int(stopping.sum())
        possible += int((legal[stopping].sum(axis=1) > 1).sum())  # the environment would allow it
        batch.step(actions)
    assert stops > possible > 0


def test_other_slots_keep_their_placements(problem):
    batch = Batch(problem, 3, 0)
    batch.reset()
    stop, placement = problem.noop_action
    slots = np.array([0, stop, 1], np.int32)
    legal, allowed = batch.placement_mask(slots), allowed_placements(batch, slots)
    assert np.array_equal(allowed[[0, 2]], legal[[0, 2]])
    assert np.flatnonzero(allowed[1]).tolist() == [placement]


def test_imitation_learns_nothing_that_gives_a_team_up(problem, network):
    learned = []

    class Watched(Imitator):
        def _learn(self, examples):
            learned.append(examples.actions)
            return super()._learn(examples)

    Watched(network, [problem], Imitation(rounds=1, rows=4)).run_round()
    actions = np.concatenate(learned)
    slot, placement = problem.noop_action
    assert len(actions) > 20
    assert (actions[actions[:, 0] == slot, 1] == placement).all()


def test_a_stop_is_held_back_unless_it_is_likely_or_alone():
    scores = np.log(np.array([[0.7, 0.2, 0.1], [0.9, 0.06, 0.04], [1.0, 1.0, 1.0]]))
    scores[2, 1:] = FORBIDDEN
    _mask_unlikely_stop(scores, 0)
    assert (scores[:, 0] == FORBIDDEN).tolist() == [True, False, False]
    assert scores.argmax(-1).tolist() == [1, 0, 0]
