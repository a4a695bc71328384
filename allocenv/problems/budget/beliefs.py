"""The agent's beliefs about the prompts' success rates.

This is the `DiscountedBeta` estimator, compiled for a batch of learners. A test checks that the two agree.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import inlined, kernel
from allocenv.problems.budget.estimators.discounted_beta import (
    JEFFREYS_PRIOR,
    MIN_GROUPS_FOR_PRIOR,
    POOL_MEMORY_PASSES,
    fit_beta,
)
from allocenv.problems.budget.simulator import LearnerState

NEVER_VISITED = -1

# The outcome of a prompt's last group
NO_GROUP = 0
ALL_WRONG = 1
BOTH_OUTCOMES = 2
ALL_CORRECT = 3


class Beliefs(NamedTuple):
    """The outcomes of earlier updates, for B learners with P prompts each."""

    correct: Annotated[Array, "B P"]  # discounted count
    wrong: Annotated[Array, "B P"]  # discounted count
    pool: Annotated[Array, "B 3"]  # discounted sums over all groups of 1, k/n and k(k-1)/(n(n-1))
    prior: Annotated[Array, "B 2"]  # the parameters of the Beta distribution fitted to these sums
    visits: Annotated[IntArray, "B P"]
    last_visit: Annotated[LongArray, "B P"]  # the update index, or NEVER_VISITED
    last_outcome: Annotated[IntArray, "B P"]


def allocate_beliefs(n_rows: int, n_prompts: int) -> Beliefs:
    """Return the beliefs of `n_rows` learners, without any observations."""
    beliefs = allocate_arrays(Beliefs, B=n_rows, P=n_prompts)
    beliefs.prior[:] = JEFFREYS_PRIOR
    beliefs.last_visit[:] = NEVER_VISITED
    return beliefs


def reset_beliefs(beliefs: Beliefs, row: int) -> None:
    """Forget all observations of one row."""
    for array in (beliefs.correct, beliefs.wrong, beliefs.pool, beliefs.visits):
        array[row] = 0
    beliefs.prior[row] = JEFFREYS_PRIOR
    beliefs.last_visit[row] = NEVER_VISITED
    beliefs.last_outcome[row] = NO_GROUP


@inlined
def posterior(beliefs: Beliefs, learner: LearnerState, row: int, slot: int) -> tuple[float, float]:
    """Return the Beta posterior parameters for the prompt in `slot`, including its rollouts in this batch."""
    prompt = learner.prompt[row, slot]
    n_rollouts = learner.rollouts[row, slot]
    n_correct = learner.correct[row, slot]

    alpha = beliefs.prior[row, 0] + beliefs.correct[row, prompt] + n_correct
    beta = beliefs.prior[row, 1] + beliefs.wrong[row, prompt] + n_rollouts - n_correct
    return alpha, beta


@kernel
def update_beliefs(beliefs: Beliefs, learner: LearnerState, row: int, forget: float) -> None:
    """Add the current batch's outcomes, after discounting its prompts' earlier counts by `forget`."""
    n_groups = 0
    rate_sum = 0.0
    square_sum = 0.0

    for slot in range(learner.prompt.shape[1]):
        prompt = learner.prompt[row, slot]
        n_rollouts = learner.rollouts[row, slot]
        n_correct = learner.correct[row, slot]
        if n_rollouts == 0:
            continue

        beliefs.correct[row, prompt] = forget * beliefs.correct[row, prompt] + n_correct
        beliefs.wrong[row, prompt] = forget * beliefs.wrong[row, prompt] + (n_rollouts - n_correct)
        beliefs.visits[row, prompt] += 1
        beliefs.last_visit[row, prompt] = learner.n_updates[row]

        if n_correct == 0:
            beliefs.last_outcome[row, prompt] = ALL_WRONG
        elif n_correct == n_rollouts:
            beliefs.last_outcome[row, prompt] = ALL_CORRECT
        else:
            beliefs.last_outcome[row, prompt] = BOTH_OUTCOMES

        if n_rollouts >= 2:  # the second moment needs two rollouts
            n_groups += 1
            rate_sum += n_correct / n_rollouts
            square_sum += n_correct * (n_correct - 1) / (n_rollouts * (n_rollouts - 1))

    pool = beliefs.pool[row]
    n_prompts = beliefs.correct.shape[1]
    decay = np.exp(-n_groups / (POOL_MEMORY_PASSES * n_prompts))
    pool[0] = pool[0] * decay + n_groups
    pool[1] = pool[1] * decay + rate_sum
    pool[2] = pool[2] * decay + square_sum

    if pool[0] >= MIN_GROUPS_FOR_PRIOR:
        beliefs.prior[row, 0], beliefs.prior[row, 1] = fit_beta(pool[1] / pool[0], pool[2] / pool[0])
