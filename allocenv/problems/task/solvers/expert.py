"""The expert that the two-stage agent can imitate."""

import numpy as np

from allocenv.core import FloatArray, IntArray
from allocenv.core.rollout import Policy, rollout
from allocenv.problems.task.mission import Mission
from allocenv.problems.task.problem import Task
from allocenv.problems.task.solvers.linear.policy import BestProposal, LinearPolicy
from allocenv.problems.task.solvers.linear.weights import PRETRAINED_PRESET, greedy_weights, pretrained_weights


def expert(problem: Task, mission: Mission, max_steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return the first actions [n, 2] and rewards [n] of `linear_cma` or, on other presets, of never waiting."""
    weights = pretrained_weights() if problem.preset == PRETRAINED_PRESET else greedy_weights(problem.preset)
    policy: Policy = BestProposal(weights) if problem.sends_teams else LinearPolicy(weights)

    (episode,) = rollout(problem, [mission], policy)
    return episode.actions[:max_steps], episode.rewards[:max_steps]
