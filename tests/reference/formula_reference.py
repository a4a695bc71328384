"""The score that the formula of `cma_es` gives to one decision, term by term."""

import numpy as np


def score_by_the_formula(policy, view, item, place):
    def value(term):
        values = getattr(view, term.group)[term.name]
        index = {"pairs": (item, place), "items": item, "places": place, "context": ()}[term.group]
        return float(np.float32(np.asarray(values)[index]))

    limits = dict(zip((*policy.terms.features, *policy.terms.factors), policy.limits.T, strict=True))
    factors = [1, *(np.clip(value(term), *limits[term]) for term in policy.terms.factors)]
    products = [[factor * value(term) for term in policy.terms.features] for factor in factors]
    squares = [limited_square(value(term), *limits[term]) for term in policy.terms.features]
    return np.sum(policy.weights * [*products, squares])


@np.vectorize(otypes=[float])
def limited_square(value, low, high):
    if value < low:
        return low**2 - 2 * low * (low - value)
    if value > high:
        return high**2 + 2 * high * (value - high)
    return value**2
