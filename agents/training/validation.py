"""Evaluation during training, on the validation instances by which the best checkpoint is chosen."""

from collections.abc import Callable, Mapping
from typing import TypeAlias

import numpy as np

from allocenv.core import Problem
from allocenv.core.instance_sets import INSTANCE_SEEDS
from allocenv.core.rollout import Policy, rollout

OBJECTIVE = "objective"  # the metric to minimise
INVALID = "invalid"  # the metric for the share of episodes that are unfinished or have an illegal action
INVALID_SCORE = 1e12  # higher than any objective; see `validation_score`

#: Values by name. Those of an evaluation include at least `OBJECTIVE`.
Metrics: TypeAlias = Mapping[str, float]
#: Returns the metrics of a policy. `Validation` is one.
PolicyEvaluator: TypeAlias = Callable[[Policy], Metrics]


class Validation:
    """A fixed set of instances that training never samples. No result is reported on them.

    For a problem without instance sets of its own, they are the first members of the set `validation`.
    """

    def __init__(self, problem: Problem, n_instances: int = 16) -> None:
        self.problem = problem

        rngs = [np.random.default_rng([INSTANCE_SEEDS["validation"], index]) for index in range(n_instances)]
        self.instances = [problem.sample_instance(rng) for rng in rngs]

    def __call__(self, policy: Policy) -> dict[str, float]:
        """Play one episode on each instance; return the means of their final metrics, `return` and `INVALID`."""
        episodes = rollout(self.problem, self.instances, policy)

        means = {}
        for name in episodes[0].metrics:
            means[name] = float(np.mean([episode.metrics[name] for episode in episodes]))

        means["return"] = float(np.mean([episode.rewards.sum(dtype=np.float64) for episode in episodes]))
        means[INVALID] = float(np.mean([not episode.valid for episode in episodes]))
        return means


def validation_score(metrics: Metrics) -> float:
    """Return the number by which checkpoints are ranked, lowest first. It is the objective if all episodes are valid.

    An unfinished episode can have the lowest objective of all, so an evaluation with invalid episodes scores above
    `INVALID_SCORE`. Among those, fewer invalid episodes rank first, and then a higher return.
    """
    invalid_share = metrics.get(INVALID, 0.0)
    if invalid_share:
        return (1 + invalid_share) * INVALID_SCORE - metrics["return"]
    return metrics[OBJECTIVE]
