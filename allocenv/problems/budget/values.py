"""The value of N rollouts of a prompt whose success rate p is known or uncertain, and the gain from one more.

A value is V(N, p) = g(p) h(N, p), with the weight g = p^a (1-p)^b and one of three shapes h. The gain is
D(N) = V(N + 1) - V(N):

    gradient   D(N) = g [p^N (1-p) + (1-p)^N p]   h = 1 - p^N - (1-p)^N: both outcomes occur; h(0) = h(1) = 0
    hit        D(N) = g (1-p)^N p                 h = 1 - (1-p)^N: some rollout is correct
    variance   D(N) = g / (N (N-1)), N >= 2       h = 1 - 1/(N-1): the variance removed from a leave-one-out baseline

If p ~ Beta(x, y), the weight tilts the belief: E[g f(p)] = E[g] E'[f(p)], where p ~ Beta(x', y') = Beta(x + a, y + b)
under E'. The terms of the gain then follow a recurrence that needs no gamma function:

    E'[p^(N+1) (1-p)] = E'[p^N (1-p)] (x' + N) / (x' + y' + N + 1)

A known rate follows the same recurrence without the N. So all cases share one gain curve: two terms, each of which is
multiplied by a ratio for every further rollout.

Sources: Knapsack RL (arXiv 2509.25849; gradient, a = 1, b = 2), HORA (2605.07114; hit) and VIP (2602.01601; variance,
a = b = 1).
"""

from collections.abc import Mapping
from math import exp, lgamma
from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, LongArray
from allocenv.jit import inlined, kernel
from allocenv.utils.errors import UserError

# The shapes of a value
GRADIENT = 0
HIT = 1
VARIANCE = 2

#: For each shape, the largest number of rollouts that still has zero value.
MAX_ZERO_VALUE_COUNT = {GRADIENT: 1, HIT: 0, VARIANCE: 2}


class Value(NamedTuple):
    """The function V(N, p) that an allocation maximises."""

    shape: int  # GRADIENT, HIT or VARIANCE
    success_exponent: float  # a, the exponent of p; at least 0
    failure_exponent: float  # b, the exponent of 1 - p; at least 0


VALUES: Mapping[str, Value] = {
    "infogain": Value(GRADIENT, 1, 2),  # as published in Knapsack RL
    "real_run": Value(GRADIENT, 1, 1),  # closest to the gains of the real run, whose exponents are 1.03 and 1.26
    "gradient": Value(GRADIENT, 0, 0),  # any gradient counts, useful or not
    "hit": Value(HIT, 0, 0),
    "variance": Value(VARIANCE, 1, 1),
}


class Belief(NamedTuple):
    """A belief about the success rates of M prompts. Each is a mixture of K Beta distributions or of K known rates."""

    weight: Array  # [M, K]  the mixture weights; each row sums to 1
    alpha: Array  # [M, K]  the first parameter of a Beta distribution, or the rate p
    beta: Array  # [M, K]  the second parameter, or 1 - p
    increment: float  # what one observed rollout adds to a parameter: 1 for Beta distributions, 0 for known rates


class GainCurves(NamedTuple):
    """The gain from the next rollout of each of M prompts: the sum of both terms over the K components."""

    success_term: Array  # [M, K]  weight * E[g p^N (1-p)]
    failure_term: Array  # [M, K]  weight * E[g (1-p)^N p]
    alpha: Array  # [M, K]  x', the first parameter of the tilted Beta distribution
    beta: Array  # [M, K]  y'
    increment: float  # as in `Belief`


# Beliefs


def known_rates(rates: ArrayLike) -> Belief:
    """Return the belief that the success rates are exactly these, [M].

    Raises:
        ValueError: a rate is NaN or not between 0 and 1.
    """
    column = np.asarray(rates, np.float64).reshape(-1, 1)

    is_valid = (column >= 0) & (column <= 1)
    if not is_valid.all():
        raise UserError(f"Expected rates from 0 to 1, got {column[~is_valid][0]}.")
    return Belief(weight=np.ones_like(column), alpha=column, beta=1.0 - column, increment=0.0)


def beta_belief(alpha: ArrayLike, beta: ArrayLike) -> Belief:
    """Return the belief that the success rates follow Beta(alpha, beta), both [M].

    Raises:
        ValueError: a parameter is not positive and finite, or the lengths differ.
    """
    alpha = np.asarray(alpha, np.float64).reshape(-1, 1)
    beta = np.asarray(beta, np.float64).reshape(-1, 1)

    if alpha.shape != beta.shape:
        raise UserError(f"Expected alpha and beta of equal length, got {len(alpha)} and {len(beta)}.")
    if not ((alpha > 0) & (beta > 0) & (alpha + beta < np.inf)).all():
        raise UserError("Expected finite Beta parameters above 0.")
    return Belief(weight=np.ones_like(alpha), alpha=alpha, beta=beta, increment=1.0)


def mean_rates(belief: Belief) -> Array:
    """Return the expected success rates, [M]."""
    rates: Array = (belief.weight * belief.alpha / (belief.alpha + belief.beta)).sum(axis=1)
    return rates


# Values and gains


def expected_value(value: Value, belief: Belief, counts: LongArray) -> Array:
    """Return the expected value, [M], of giving each prompt `counts` rollouts, [M]."""
    start = MAX_ZERO_VALUE_COUNT[value.shape]
    curves = gain_curves(value, belief, np.full_like(counts, start))

    values = np.empty(len(counts))
    _sum_gains(curves, start, counts, values)
    return values


def effective_probability(belief: Belief, counts: LongArray) -> Array:
    """Return the probability, [M], that a group of `counts` rollouts is effective, which means it has both outcomes."""
    return expected_value(VALUES["gradient"], belief, counts)


def value_table(value: Value, belief: Belief, max_count: int) -> Array:
    """Return the expected value of 0 to `max_count` rollouts of each prompt, [M, max_count + 1]."""
    n_prompts = len(belief.alpha)
    start = MAX_ZERO_VALUE_COUNT[value.shape]
    curves = gain_curves(value, belief, np.full(n_prompts, start, np.int64))

    table = np.zeros((n_prompts, max(max_count, start) + 1))
    _accumulate_gains(curves, start, table)
    return table[:, : max_count + 1]


def next_gains(value: Value, belief: Belief, counts: LongArray) -> Array:
    """Return the gain, [M], from one more rollout of each prompt that has `counts` rollouts."""
    curves = gain_curves(value, belief, counts)
    gains = (curves.success_term + curves.failure_term).sum(axis=1)
    return np.where(counts < MAX_ZERO_VALUE_COUNT[value.shape], 0.0, gains)


def gain_curves(value: Value, belief: Belief, counts: LongArray) -> GainCurves:
    """Return the gain curves of prompts that have `counts` rollouts, [M]."""
    shape = belief.alpha.shape
    curves = GainCurves(
        success_term=np.empty(shape),
        failure_term=np.empty(shape),
        alpha=np.empty(shape),
        beta=np.empty(shape),
        increment=1.0 if value.shape == VARIANCE else belief.increment,
    )
    _start_curves(value.shape, float(value.success_exponent), float(value.failure_exponent), belief, counts, curves)
    return curves


@inlined
def next_gain(curves: GainCurves, prompt: int) -> float:
    """Return the gain from the prompt's next rollout."""
    gain = 0.0
    for k in range(curves.success_term.shape[1]):
        gain += curves.success_term[prompt, k] + curves.failure_term[prompt, k]
    return gain


@inlined
def advance_curve(curves: GainCurves, prompt: int, count: int) -> None:
    """Move the prompt's gain curve from `count` to `count + 1` rollouts."""
    for k in range(curves.success_term.shape[1]):
        alpha = curves.alpha[prompt, k]
        beta = curves.beta[prompt, k]
        scale = 1.0 / (alpha + beta + curves.increment * (count + 1.0))

        curves.success_term[prompt, k] *= (alpha + curves.increment * count) * scale
        curves.failure_term[prompt, k] *= (beta + curves.increment * count) * scale


@inlined
def _expected_weight(alpha: float, beta: float, increment: float, a: float, b: float) -> float:
    """Return E[p^a (1-p)^b] under one component of a belief."""
    # Integer powers are multiplied in one by one, which is faster and more accurate than gamma functions.
    product = 1.0
    while a >= 1.0:
        product *= alpha / (alpha + beta)
        alpha += increment
        a -= 1.0
    while b >= 1.0:
        product *= beta / (alpha + beta)
        beta += increment
        b -= 1.0

    if a + b == 0.0:
        return product
    if increment == 0.0:
        return float(product * alpha**a * beta**b)

    log_tilted = lgamma(alpha + a) + lgamma(beta + b) - lgamma(alpha + beta + a + b)
    return product * exp(log_tilted - lgamma(alpha) - lgamma(beta) + lgamma(alpha + beta))


@kernel
def _start_curves(shape: int, a: float, b: float, belief: Belief, counts: LongArray, out: GainCurves) -> None:
    """Write the gain curves of prompts that have `counts` rollouts, for a value with weight p^a (1-p)^b."""
    for prompt in range(counts.size):
        count = counts[prompt]

        for k in range(belief.alpha.shape[1]):
            alpha = belief.alpha[prompt, k]
            beta = belief.beta[prompt, k]
            weight = belief.weight[prompt, k] * _expected_weight(alpha, beta, belief.increment, a, b)

            if shape == VARIANCE:
                # D(N + 1) / D(N) = (N - 1) / (N + 1), which is the recurrence with alpha = -1 and beta = 1.
                out.alpha[prompt, k] = -1.0
                out.beta[prompt, k] = 1.0
                out.success_term[prompt, k] = weight / max(count * (count - 1), 1)
                out.failure_term[prompt, k] = 0.0
            else:
                alpha += belief.increment * a
                beta += belief.increment * b
                out.alpha[prompt, k] = alpha
                out.beta[prompt, k] = beta
                out.success_term[prompt, k] = weight * beta / (alpha + beta) if shape == GRADIENT else 0.0
                out.failure_term[prompt, k] = weight * alpha / (alpha + beta)

        # These curves start at zero rollouts, so advance them to the current count.
        if shape != VARIANCE:
            for n_rollouts in range(count):
                advance_curve(out, prompt, n_rollouts)


@kernel
def _sum_gains(curves: GainCurves, start: int, counts: LongArray, out: Array) -> None:
    """Write the sum of each prompt's gains from `start` rollouts, where its curve is now, up to `counts`."""
    for prompt in range(counts.size):
        out[prompt] = 0.0
        for count in range(start, counts[prompt]):
            out[prompt] += next_gain(curves, prompt)
            advance_curve(curves, prompt, count)


@kernel
def _accumulate_gains(curves: GainCurves, start: int, table: Array) -> None:
    """Write the running sums of each prompt's gains into the columns of `table` that follow `start`."""
    for prompt in range(table.shape[0]):
        for count in range(start, table.shape[1] - 1):
            table[prompt, count + 1] = table[prompt, count] + next_gain(curves, prompt)
            advance_curve(curves, prompt, count)
