"""The interface of allocation rules, and the loop that runs one for a training step."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import NamedTuple, TypeAlias

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.estimators import Estimator
from allocenv.utils.errors import UserError

# The bounds on a prompt's rollouts, as published in Knapsack RL
MIN_ROLLOUTS = 2
MAX_ROLLOUTS = 128

GenerateFn: TypeAlias = Callable[[LongArray], LongArray]  # rollout counts [M] -> correct counts [M]
TrueRatesFn: TypeAlias = Callable[[LongArray], Array]  # prompts [M] -> their true success rates [M]


class Rule(ABC):
    """A rule that divides the rollouts of a training step among its M prompts, in one round or several.

    Args:
        estimator: the estimator that observes each step's outcomes, or None for a stateless rule.
    """

    #: Whether dropped groups are replaced with other prompts, at the cost of extra rollouts.
    refills_batch = False

    def __init__(self, estimator: Estimator | None = None) -> None:
        self.estimator = estimator

    @abstractmethod
    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        """Return the rollouts, [M], of the first round. A rule with only one round allocates all of `total`.

        Raises:
            ValueError: the rule's bounds do not allow this total.
        """

    def next_round(
        self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray, n_left: int, rng: np.random.Generator
    ) -> LongArray:
        """Return at most `n_left` further rollouts, [M], given the outcomes so far. All zeros end the step."""
        return np.zeros(len(prompts), np.int64)

    def trains_on(self, n_correct: LongArray, n_rollouts: LongArray) -> BoolArray:
        """Return which groups the update uses, [M]."""
        return np.ones(len(n_rollouts), np.bool_)

    def observe(self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray) -> None:
        """Learn from the outcomes of the whole step."""
        if self.estimator is not None:
            self.estimator.observe(prompts, n_correct, n_rollouts)


class StepResult(NamedTuple):
    """The groups of one training step."""

    first_round: LongArray  # [M]  the rollouts of the first round
    correct: LongArray  # [M]  correct rollouts over all rounds
    rollouts: LongArray  # [M]  total rollouts over all rounds


def run_step(
    rule: Rule, prompts: LongArray, total: int, generate_fn: GenerateFn, rng: np.random.Generator
) -> StepResult:
    """Run all rounds of one training step, and let the rule observe its outcomes.

    Raises:
        ValueError: the rule allocates more than `total` rollouts.
    """
    first_round = rule.allocate(prompts, total, rng)
    n_correct = np.zeros_like(first_round)
    n_rollouts = np.zeros_like(first_round)

    counts = first_round
    while counts.any():
        n_rollouts = n_rollouts + counts
        n_spent = int(n_rollouts.sum())
        if n_spent > total:
            raise UserError(f"Expected at most {total} rollouts, got {n_spent}.")

        n_correct = n_correct + generate_fn(counts)
        counts = rule.next_round(prompts, n_correct, n_rollouts, total - n_spent, rng)

    rule.observe(prompts, n_correct, n_rollouts)
    return StepResult(first_round, n_correct, n_rollouts)
