"""Objectives that policies and rules reach on whole missions."""

import numpy as np

from allocenv.core.rollout import rollout
from allocenv.problems.task.solvers.heuristics import TeamPolicy


def costs(problem, missions, policy):
    """The objective of each mission under the policy, [n]."""
    return np.array([played.cost for played in rollout(problem.for_instances(missions), missions, policy)])


def play(problem, missions, rule, seed=0):
    """The objective of each mission under a rule, [n]."""
    return costs(problem, missions, TeamPolicy(rule, np.random.default_rng(seed)))
