"""The expert that the two-stage agent imitates."""

import numpy as np

from allocenv.core import FloatArray, IntArray
from allocenv.core.rollout import Policy, rollout
from allocenv.problems.task.mission import Mission
from allocenv.problems.task.problem import Task
from allocenv.problems.task.solvers.earliest_start import WAITING_WEIGHT, EarliestStart
from allocenv.problems.task.solvers.linear.policy import BestProposal, LinearPolicy
from allocenv.problems.task.teams.weights import pretrained_weights


def expert(problem: Task, mission: Mission, max_steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return the expert's first actions [n, 2] on the mission, and their rewards [n].

    The expert is the `linear_cma` policy. If entities leave one by one, it is whichever earliest-start rule does better
    on this mission.
    """
    policies: list[Policy]
    if problem.rules.leave_individually:
        policies = [EarliestStart(), EarliestStart(WAITING_WEIGHT)]
    elif problem.sends_teams:
        policies = [BestProposal(pretrained_weights(problem.preset))]
    else:
        policies = [LinearPolicy(pretrained_weights(problem.preset))]

    episodes = [rollout(problem, [mission], policy)[0] for policy in policies]
    best = min(episodes, key=lambda episode: episode.cost)
    return best.actions[:max_steps], best.rewards[:max_steps]
