"""TODO."""

from collections.abc import Callable, Mapping

import numpy as np

from allocenv.core import Problem
from allocenv.core.instance_sets import INSTANCE_SEEDS
from allocenv.core.rollout import Policy, rollout

OBJECTIVE = "objective"  # of an evaluation; lower is better
INVALID = "invalid"  # share of its episodes that are unfinished or have an illegal action
INVALID_SCORE = 1e12  # above any objective


def validation_score(evaluation: Mapping[str, float]) -> float:
    """Return the number to choose checkpoints by, lower is better: the objective, if every episode is a valid plan.

    An unfinished episode may cost least. The score then exceeds `INVALID_SCORE`, and decreases with the share of invalid
    episodes and with the return.
    """
    invalid = evaluation.get(INVALID, 0.0)
    return (1 + invalid) * INVALID_SCORE - evaluation["return"] if invalid else evaluation[OBJECTIVE]


PolicyEvaluator = Callable[[Policy], Mapping[str, float]]


class Validation:
    """Fixed set of `n` instances that training does not draw, but by which it chooses its best checkpoint.

    They begin the set `validation` of a problem without sets of its own; no result is reported on them.
    """

    def __init__(self, problem: Problem, n: int = 16) -> None:
        self.problem = problem
        self.instances = [
            problem.sample_instance(np.random.default_rng([INSTANCE_SEEDS["validation"], i])) for i in range(n)
        ]

    def __call__(self, policy: Policy) -> dict[str, float]:
        """Return the mean metrics at the end of the episodes, the mean return, and the share of invalid episodes."""
        episodes = rollout(self.problem, self.instances, policy)
        means = {name: float(np.mean([each.metrics[name] for each in episodes])) for name in episodes[0].metrics}
        earned = float(np.mean([each.rewards.sum(dtype=np.float64) for each in episodes]))
        return {**means, "return": earned, INVALID: float(np.mean([not each.valid for each in episodes]))}
