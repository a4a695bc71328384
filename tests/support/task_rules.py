"""What policies and rules earn on whole instances of `task`."""

import numpy as np

from allocenv.core.solving.rollout import rollout
from allocenv.problems.task.solvers.heuristics import TeamPolicy


def earned_by_policy(problem, instances, policy):
    """Return the net value of each instance, [n]. Every action must be legal."""
    episodes = rollout(problem.for_instances(instances), instances, policy)
    assert all(episode.valid for episode in episodes)
    return np.array([-episode.cost for episode in episodes])


def earned_by_rule(problem, instances, rule, seed=0):
    """Return the net value of each instance under a rule that forms its own teams, [n]."""
    return earned_by_policy(problem, instances, TeamPolicy(rule, np.random.default_rng(seed)))


def sample_instances(problem, n_instances):
    """Return the instances of the first seeds."""
    return [problem.sample_instance(np.random.default_rng(seed)) for seed in range(n_instances)]
