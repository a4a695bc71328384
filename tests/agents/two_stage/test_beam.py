"""The beam search returns legal plans that beat the agent's own episode, within its time."""

import numpy as np
import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.two_stage.beam import Beam, BeamSolver, likely_actions
from allocenv.agents.two_stage.compiled.kernels import FORBIDDEN
from allocenv.agents.two_stage.decoding import Scores
from allocenv.core.solving.clock import counted
from allocenv.core.solving.replay import replay
from allocenv.core.solving.rollout import rollout
from allocenv.core.solving.solver import Solution, SolverOptions
from tests.support.training import untrained_agent

PARAMS = {
    "vm": {"source": "varied", "n_pms": 20, "max_moves": 4},
    "missions": {"preset": "dcmrta", "n_tasks": 7, "n_entities": 6},
}
UNLIMITED = SolverOptions(np.inf, np.random.default_rng(0))


def setting(problem="vm", network="graph"):
    """Return an untrained policy, its problem, and some instances."""
    tables = {"problem": problem, "agent": "two_stage", "params": PARAMS[problem], "agent_params": {"network": network}}
    agent = untrained_agent(RunConfig.load(tables | {"inherit": False}).for_acting())
    return agent.policy(), agent.problem, agent.problem.validation_instances(8)


@pytest.mark.slow
@pytest.mark.parametrize("network", ["graph", "tree"])
@pytest.mark.parametrize("problem_name", PARAMS)
def test_a_beam_finds_legal_plans_that_are_better_than_one_episode(problem_name, network):
    policy, problem, instances = setting(problem_name, network)

    leads = []
    for instance in instances:
        solution = BeamSolver(policy, max_width=16)(problem, instance, UNLIMITED)
        narrow = BeamSolver(policy, max_width=1)(problem, instance, UNLIMITED)
        (episode,) = rollout(problem, [instance], policy)

        replayed = replay(problem, instance, solution.actions)
        assert not replayed.refused
        assert replayed.costs[-1] == solution.objective <= narrow.objective <= episode.cost
        leads.append(narrow.objective - solution.objective)
    assert max(leads) > 0


def test_the_same_moves_in_another_order_are_kept_once():
    policy, problem, instances = setting()
    beam = Beam(policy, problem, instances[0])

    for _ in range(3):
        beam.advance(width=1000)

    move_sets = {frozenset(map(tuple, actions)) for actions in beam.plans.actions.tolist()}
    assert len(move_sets) == beam.batch.n > 8


def test_of_symmetric_actions_only_one_is_tried():
    slot_logits = np.array([[1.0, 3.0, 3.0, FORBIDDEN]])
    placement_logits = np.array([[5.0, 5.0, 5.0], [FORBIDDEN, 0.5, 1.0]])

    actions, gaps = likely_actions(Scores(slot_logits, lambda slots: placement_logits[slots], values=None))

    is_real = np.isfinite(gaps)
    assert actions[is_real].tolist() == [[1, 2], [1, 1], [0, 0]]
    assert gaps[is_real].tolist() == [0.0, 0.5, 2.0]


@pytest.mark.parametrize("seconds", [0.01, 0.02])
def test_the_width_follows_the_counted_time(seconds):
    policy, problem, instances = setting("missions", "tree")

    with counted():
        solution = BeamSolver(policy)(problem, instances[0], UNLIMITED._replace(seconds=seconds))

    assert np.isfinite(solution.objective)
    assert 0.5 * seconds < solution.seconds < 1.1 * seconds


def test_a_better_start_is_kept():
    policy, problem, instances = setting()
    start = Solution(np.zeros((0, 2), np.int32), objective=-1.0)

    assert BeamSolver(policy, max_width=2)(problem, instances[0], UNLIMITED._replace(start=start)) is start
