"""Trains a `PlacementPolicy` with the cross-entropy method: sample policies, simulate each, and refit to the best.

The search begins with the best rule on a single feature, such as a limit on the size or on the number of accesses. It
minimises latency itself, including the cost of moves, so it needs no reward function.

Sources: Rubinstein 1999; for policies, Szita and Lorincz, Neural Computation 2006.
"""

from collections.abc import Callable
from itertools import product

import numpy as np

from allocenv.core import Array
from allocenv.problems.storage.export.policy import ExportedReplayer, PlacementPolicy, quantise
from allocenv.problems.storage.simulation import MIN_RELIABLE_REQUESTS, measure
from allocenv.problems.storage.solvers.binned_features import harmonia_bin_counts
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import Trace

THRESHOLDS = np.arange(0.07, 1, 0.15)  # initial rule thresholds, for a feature in [0, 1]
SLOPES = (10.0, -10.0)  # initial rule slopes
N_GENERATIONS = 10
POPULATION_SIZE = 20
N_ELITES = 5
INITIAL_STD = 2.0
EXTRA_STD = 0.1  # added after each generation, so that the search does not collapse
MAX_REQUESTS = 50_000  # only this many requests from the end of the trace are used


def train_placement(
    trace: Trace, system: System, seed: int = 0, progress: Callable[[float], None] | None = None
) -> PlacementPolicy:
    """Return the policy with the lowest mean latency on the trace.

    Args:
        trace: the training data; pass `trace.halves()[0]` to evaluate on the second half.
        system: the devices and their accounting.
        seed: the random seed for the search.
        progress: called with the completed fraction of the search.

    Raises:
        ValueError: the trace is too short.
    """
    if len(trace) < MIN_RELIABLE_REQUESTS:
        raise ValueError(
            f"Expected a trace of at least {MIN_RELIABLE_REQUESTS} requests to learn from, got {len(trace)}."
        )

    trace = trace.part(max(0, len(trace) - MAX_REQUESTS), len(trace))
    n_warmup = len(trace) // 3  # fills the fastest device, so that we measure the steady state
    rng = np.random.default_rng(seed)

    initial_rules = _single_feature_rules(len(system.devices))
    n_total = len(initial_rules) + N_GENERATIONS * POPULATION_SIZE
    n_done = 0

    def mean_latencies(population: Array) -> Array:
        nonlocal n_done
        latencies = np.empty(len(population))
        for i, parameters in enumerate(population):
            latencies[i] = measure(trace, system, ExportedReplayer(quantise(parameters), system), n_warmup).mean
            n_done += 1
            if progress is not None:
                progress(n_done / n_total)
        return latencies

    return quantise(_cross_entropy_search(mean_latencies, initial_rules, rng))


def _cross_entropy_search(
    latency_fn: Callable[[Array], Array], initial_rules: Array, rng: np.random.Generator
) -> Array:
    """Return the best parameters found, starting from the best initial rule. `latency_fn` scores a population."""
    latencies = latency_fn(initial_rules)
    best: Array = initial_rules[latencies.argmin()]
    best_latency = latencies.min()
    mean = best
    std = np.full(best.shape, INITIAL_STD)

    for _ in range(N_GENERATIONS):
        population = rng.normal(mean, std, (POPULATION_SIZE, *best.shape))
        latencies = latency_fn(population)
        if latencies.min() < best_latency:
            best = population[latencies.argmin()]
            best_latency = latencies.min()

        elites = population[latencies.argsort()[:N_ELITES]]
        mean = elites.mean(axis=0)
        std = elites.std(axis=0) + EXTRA_STD

    return best


def _single_feature_rules(n_devices: int) -> Array:
    """Return the parameters [N, D - 1, F + 1] of rules with a threshold on one feature.

    For example, a rule might admit only small requests. Everything else goes to the slowest device.
    """
    n_features = len(harmonia_bin_counts(n_devices))
    rules = []
    for feature, slope, threshold in product(range(n_features), SLOPES, THRESHOLDS):
        parameters = np.zeros((n_devices - 1, n_features + 1))
        parameters[:-1, -1] = -1.0  # the middle devices are never chosen
        parameters[-1, feature] = slope
        parameters[-1, -1] = -slope * threshold
        rules.append(parameters)
    return np.array(rules)
