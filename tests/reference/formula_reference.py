"""The score that the formula of `cma_es` gives to one decision, term by term."""

import numpy as np


def score_by_the_formula(policy, view, item, place):
    def value(term):
        values = getattr(view, term.group)[term.name]
        index = {"pairs": (item, place), "items": item, "places": place, "context": ()}[term.group]
        return float(np.float32(np.asarray(values)[index]))

    factors = [1, *map(value, policy.terms.factors)]
    features = [*map(value, policy.terms.features)]
    terms = [[factor * feature for feature in features] for factor in factors] + [[feature**2 for feature in features]]
    return np.sum(policy.weights * terms)
