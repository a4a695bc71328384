"""A user's problem whose episodes have to be finished, and whose objective rises on the way."""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import pytest
from stable_baselines3.common.logger import Logger

import allocenv
from allocenv import Problem, Sizes
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.two_stage import TwoStageSolver
from allocenv.agents.two_stage.agent import TwoStageAgent, TwoStageParams
from allocenv.agents.two_stage.expert_episodes import ExpertEpisodes
from allocenv.core.batch import Batch
from allocenv.core.replay import replay
from allocenv.core.solver import SolverOptions

JOBS = np.array([1.0, 4.0, 3.0, 2.0])
OPTIMAL_MAKESPAN = 5


class State(NamedTuple):
    jobs: np.ndarray
    loads: np.ndarray
    steps: np.ndarray


@dataclass(frozen=True)
class Makespan(Problem):
    """Four jobs on two machines. The expert always follows `plan`."""

    plan: tuple = ((1, 0), (2, 1), (3, 1), (0, 0))
    context: int = 0

    max_steps = 4
    sizes = property(lambda self: Sizes(4, 2, 1, slot_features=1, bin_features=1, context=self.context))

    def sample_instance(self, rng):
        return JOBS

    def allocate_state(self, n_rows):
        return State(np.zeros((n_rows, 4)), np.zeros((n_rows, 2)), np.zeros(n_rows, int))

    def reset_row(self, state, row, instance):
        state.jobs[row] = instance
        state.loads[row] = 0
        state.steps[row] = 0

    def placement_mask(self, state, slots, out, lo, hi):
        out[lo:hi] = state.jobs[range(lo, hi), slots[lo:hi], None] > 0

    def act(self, state, row, slot, placement):
        state.loads[row, placement] += state.jobs[row, slot]
        state.jobs[row, slot] = 0

    def is_over(self, state, row):
        return not state.jobs[row].any()

    def cost(self, state, row):
        return float(state.loads[row].max())

    def observe(self, state, out, lo, hi):
        out.slots[..., 0] = state.jobs
        out.slot_mask[:] = state.jobs > 0
        out.bins[..., 0] = state.loads

    def fixed_plan(self, instance, steps, rng):
        return self.plan, [-1.0] * len(self.plan)


allocenv.register(allocenv.ProblemSpec(Makespan, expert=Makespan.fixed_plan))


def first_step(problem):
    episodes = ExpertEpisodes(Batch(problem, 1), np.random.default_rng(0), 0.0)
    episodes.next_actions(None)
    return episodes


@pytest.mark.parametrize("seconds", [1e-6, 0.1])
def test_a_plan_finishes_the_episode(network_for, seconds):
    solver = TwoStageSolver(network_for(Makespan()).for_decoding())

    solution = solver(Makespan(), JOBS, SolverOptions(seconds, np.random.default_rng(0)))

    replayed = replay(Makespan(), JOBS, solution.actions)
    assert not replayed.refused
    assert solution.objective == replayed.costs[-1] >= OPTIMAL_MAKESPAN


def test_an_interrupted_plan_has_an_infinite_objective(network_for):
    solver = TwoStageSolver(network_for(Makespan()).for_decoding())

    solution = solver(Makespan(), JOBS, SolverOptions(1.0, np.random.default_rng(0), stop=lambda: True))

    assert solution.objective == np.inf


def test_only_the_experts_next_job_is_acceptable():
    assert first_step(Makespan()).acceptable().tolist() == [[False, True, False, False]]


@pytest.mark.parametrize("plan", [(), ((0, 0),) * 4, ((0, 3),), (1, 2, 3, 0)])
def test_an_expert_without_a_legal_plan_is_refused(plan):
    with pytest.raises(ValueError, match=r"expert of Makespan: expected"):
        first_step(Makespan(plan))


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({}, "no `snapshot`"),
        ({"imitation_rollin_prob": 0.0, "imitation_variants": ({"context": 1},)}, "imitation_variants"),
    ],
)
def test_impossible_imitation_settings_are_refused_before_training(params, message):
    config = RunConfig("makespan", "two_stage", agent_params=TwoStageParams(imitation_rounds=1, **params))

    with pytest.raises(ConfigError, match=message):
        _ = TwoStageAgent(config, Makespan(), Logger(None, [])).phases
