"""Tuning the admission rule of selective LRU on a grid."""

import numpy as np

from allocenv.problems.storage.simulator.simulation import measure
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.heuristics import (
    HITS,
    PROBABILITIES,
    AdmissionRule,
    SelectiveLru,
    tune_admission_rule,
)
from tests.support.storage_traces import trace_of


def skewed_trace(n_requests):
    """Return reads of which two thirds go to 10 hot pages. The others cycle through 100 cold pages."""
    index = np.arange(n_requests)
    hot_pages = np.random.default_rng(3).integers(0, 10, n_requests)
    cold_pages = 10 + index // 3 % 100
    return trace_of(np.where(index % 3 < 2, hot_pages, cold_pages))


def test_the_tuned_rule_is_the_best_of_the_grid():
    trace = skewed_trace(1200)
    system = System.from_names("H&M")
    grid = [AdmissionRule(probability=probability) for probability in PROBABILITIES]
    grid += [AdmissionRule(hits=hits) for hits in HITS]

    def latency(rule):
        return measure(trace, system, SelectiveLru(rule), begin=600).mean

    tuned_rule = tune_admission_rule(trace, system, begin=600)

    assert latency(tuned_rule) <= min(map(latency, grid))


def test_tuning_admits_everything_if_that_is_free_and_waiting_misses_all_reuse():
    each_page_twice = trace_of(np.repeat(np.arange(400), 2))

    assert tune_admission_rule(each_page_twice, System.from_names("H&M", accounting="free")) == AdmissionRule()
