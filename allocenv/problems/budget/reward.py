"""The reward of a group of rollouts: its value to a learner, minus the price of its tokens.

A group with k of n rollouts correct has the spread x = k (n - k) / n, and is worth

    x / (1 + saturation * x) / (1 + repeat_discount * m),

where m counts the prompt's earlier mixed groups. A group is *mixed* if it has both correct and wrong rollouts; any
other gives GRPO no gradient. With the default constants, what counts is how many different prompts show both outcomes.

The form and the constants were fitted to the accuracy of a tiny transformer on unseen questions. The value is a proxy;
docs/results/budget.md shows how well it predicts that accuracy in other runs. All rules are built on it.

The price of each token of the budget is fixed in advance, and unused tokens are paid for too. So all policies pay the
same, and the return ranks them exactly as the value does. Without prices, a discounted return would favour large
groups, merely because they need fewer steps.
"""

import math

import numpy as np

from allocenv.core import Array
from allocenv.jit import interpreted, kernel

MIN_GROUP = 2  # a single rollout has nothing to be compared with
GRPO_GROUP = 8  # the usual group size, in which budgets are measured
OBJECTIVE_ROLLOUTS = 100  # the objective's unit of tokens is what this many rollouts of mean length take

#: DAPO (arXiv 2503.14476) samples groups of 16, discards those without a gradient, and samples more. Discarded groups
#: cost rollouts and teach nothing anyway, so for a given budget it is a rule of equal groups.
DAPO_GROUP = 16

DEFAULT_SATURATION = 4.0
DEFAULT_REPEAT_DISCOUNT = 0.25


@kernel
def group_value(saturation: float, repeat_discount: float, n_correct: int, n_rollouts: int, n_mixed: float) -> float:
    """Return the value of a group. Its reward is this, minus `price_of_tokens`."""
    return first_value(saturation, n_correct, n_rollouts) * freshness(repeat_discount, n_mixed)


@kernel
def first_value(saturation: float, n_correct: float, n_rollouts: int) -> float:
    """Return the value of a group whose prompt has had no mixed group before."""
    spread = n_correct * (n_rollouts - n_correct) / n_rollouts
    return spread / (1.0 + saturation * spread)


@kernel
def freshness(repeat_discount: float, n_mixed: float) -> float:
    """Return the share of its first value that a group has after `n_mixed` mixed groups of the same prompt."""
    return 1.0 / (1.0 + repeat_discount * n_mixed)


@kernel
def price_of_tokens(first_price: float, price_decay: float, n_paid: int, n_tokens: int) -> float:
    """Return the price of the tokens after the first `n_paid`. Token t costs first_price / (1 + price_decay * t)."""
    divisor = 1.0 + price_decay * n_paid

    # The integral of the falling price, so that the sum does not depend on how the tokens are divided into groups
    growth = price_decay * n_tokens / divisor
    mean_share = math.log1p(growth) / growth if growth > 0.0 else 1.0
    return first_price / divisor * n_tokens * mean_share


@kernel
def expected_first_value(saturation: float, alpha: float, beta: float, n_rollouts: int) -> float:
    """Return the mean of `first_value` if the prompt's success rate has the distribution Beta(alpha, beta)."""
    probability = 1.0
    for i in range(n_rollouts):
        probability *= (beta + i) / (alpha + beta + i)

    # The beta-binomial probability of each number of correct rollouts follows from the one before.
    expected_value = 0.0
    for n_correct in range(1, n_rollouts):
        n_wrong = n_rollouts - n_correct
        probability *= (n_wrong + 1) / n_correct * (alpha + n_correct - 1) / (beta + n_wrong)
        expected_value += probability * first_value(saturation, n_correct, n_rollouts)
    return expected_value


def first_value_at_rates(saturation: float, rates: Array, n_rollouts: int) -> Array:
    """Return the mean of `first_value`, [P], for prompts whose success rates, [P], are known."""
    n_correct = np.arange(n_rollouts + 1)
    n_orders = np.array([math.comb(n_rollouts, k) for k in range(n_rollouts + 1)], np.float64)
    probabilities = n_orders * rates[:, None] ** n_correct * (1.0 - rates[:, None]) ** (n_rollouts - n_correct)

    expected_values: Array = probabilities @ _first_values(saturation, n_correct, n_rollouts)  # type: ignore[arg-type]
    return expected_values


_first_values = interpreted(first_value)  # takes arrays
