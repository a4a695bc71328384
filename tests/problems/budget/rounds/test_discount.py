"""Why whole runs of `budget/rounds` need `gamma = 1`."""

import numpy as np
import pytest

from allocenv.core.solving.rollout import rollout
from allocenv.problems.budget.rounds.observation import LOG_SIZE
from allocenv.problems.budget.rounds.problem import RolloutRounds
from allocenv.problems.budget.rounds.solvers import RetryConstants, _empty_rule


@pytest.mark.slow
def test_a_discount_favours_large_groups_although_they_are_worse():
    problem = RolloutRounds()
    instances = problem.validation_instances(8)
    large_groups = _empty_rule()
    large_groups.target[LOG_SIZE] = 1.0

    def play(policy):
        episodes = rollout(problem, instances, policy)
        returns = [episode.rewards @ 0.99 ** np.arange(len(episode.rewards)) for episode in episodes]
        return np.mean([episode.cost for episode in episodes]), np.mean(returns)

    (large_cost, large_return), (retry_cost, retry_return) = play(large_groups), play(RetryConstants().as_rule())

    assert large_cost > retry_cost
    assert large_return > retry_return
