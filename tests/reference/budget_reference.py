"""Slow references for rollout allocation: values by numerical integration, and optima by dynamic programming."""

import numpy as np
from scipy import integrate, stats


def plain_value(shape, success, failure, n, p):
    """Return V(n, p) as the papers write it."""
    weight = p**success * (1 - p) ** failure
    if shape == "gradient":
        return weight * (1 - p**n - (1 - p) ** n) if n >= 1 else 0.0
    if shape == "hit":
        return weight * (1 - (1 - p) ** n)
    return weight * (1 - 1 / (n - 1)) if n >= 2 else 0.0


def expected_value(shape, success, failure, n, alpha, beta):
    """Return E[V(n, p)] for p ~ Beta(alpha, beta)."""
    distribution = stats.beta(alpha, beta)

    def integrand(p):
        return plain_value(shape, success, failure, n, p) * distribution.pdf(p)

    # The density may have a pole at each end, so each half is integrated on its own.
    lower_half, _ = integrate.quad(integrand, 0, 0.5, limit=200)
    upper_half, _ = integrate.quad(integrand, 0.5, 1, limit=200)
    return lower_half + upper_half


def best_total(table, low, up, total):
    """Return the largest sum of table[i, n_i] subject to low_i <= n_i <= up_i and sum n_i = total."""
    best = np.full(total + 1, -np.inf)  # by the rollouts spent on the prompts so far
    best[0] = 0.0

    for values, min_count, max_count in zip(table, low, up, strict=True):
        extended = np.full(total + 1, -np.inf)
        for count in range(min_count, min(max_count, total) + 1):
            extended[count:] = np.maximum(extended[count:], best[: total + 1 - count] + values[count])
        best = extended
    return best[total]


def best_at_costs(table, costs, low, up, tokens):
    """Return the largest sum of table[i, n_i] subject to low_i <= n_i <= up_i and sum costs[i] n_i <= tokens."""
    best = np.zeros(tokens + 1)  # by the tokens available to the prompts so far

    for values, cost, min_count, max_count in zip(table, costs, low, up, strict=True):
        extended = np.full(tokens + 1, -np.inf)
        for count in range(min_count, max_count + 1):
            spent = count * cost
            if spent <= tokens:
                extended[spent:] = np.maximum(extended[spent:], best[: tokens + 1 - spent] + values[count])
        best = extended
    return best.max()
