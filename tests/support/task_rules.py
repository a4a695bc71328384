"""What policies and rules earn on whole missions of `task`."""

import numpy as np

from allocenv.core.solving.rollout import rollout
from allocenv.problems.task.solvers.heuristics import TeamPolicy


def earned_by_policy(problem, missions, policy):
    """Return the net value of each mission, [n]. Every action must be legal."""
    episodes = rollout(problem.for_instances(missions), missions, policy)
    assert all(episode.valid for episode in episodes)
    return np.array([-episode.cost for episode in episodes])


def earned_by_rule(problem, missions, rule, seed=0):
    """Return the net value of each mission under a rule that forms its own teams, [n]."""
    return earned_by_policy(problem, missions, TeamPolicy(rule, np.random.default_rng(seed)))


def sample_missions(problem, n_missions):
    """Return the missions of the first seeds."""
    return [problem.sample_instance(np.random.default_rng(seed)) for seed in range(n_missions)]
