"""Tuning finds the best of the grid, and reports it."""

import numpy as np
import pytest

from allocenv.problems.storage.simulator.simulation import measure
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace
from allocenv.problems.storage.solvers.heuristics import (
    HITS,
    PROBABILITIES,
    AdmissionRule,
    SelectiveLru,
    tune_admission_rule,
)

SYSTEM = System.from_names("H&M")


def trace_of(pages):
    pages = np.asarray(pages)
    return Trace.from_bytes(
        "hand-made", None, pages * PAGE_BYTES, np.full(len(pages), PAGE_BYTES), np.zeros(len(pages), bool)
    )


@pytest.fixture(scope="module")
def skewed():
    """Two thirds of the reads go to 10 pages of 110, the rest each to another one."""
    rng = np.random.default_rng(3)
    hot = rng.integers(0, 10, 1200)
    return trace_of(np.where(np.arange(1200) % 3 < 2, hot, 10 + np.arange(1200) // 3 % 100))


def test_the_tuned_setting_is_no_worse_than_any_of_the_grid(skewed):
    best = measure(skewed, SYSTEM, SelectiveLru(tune_admission_rule(skewed, SYSTEM, 600)), 600).mean
    grid = [AdmissionRule(probability=p) for p in PROBABILITIES] + [AdmissionRule(hits=k) for k in HITS]
    assert best <= min(measure(skewed, SYSTEM, SelectiveLru(rule), 600).mean for rule in grid)


def test_where_moves_are_free_everything_may_be_admitted():
    """Pages that are read twice at once and then never again: who waits for the second read has lost."""
    twice = trace_of(np.repeat(np.arange(400), 2))
    assert tune_admission_rule(twice, System.from_names("H&M", accounting="free")) == AdmissionRule()
