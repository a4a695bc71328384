"""The benchmark's statistics equal those of rliable, and their intervals are at least as wide.

The expected values are from rliable 1.2.0: `get_interval_estimates` with `aggregate_iqm` and with
`probability_of_improvement`, and `create_performance_profile`. The scores have many ties, on purpose.
"""

import numpy as np
import pytest
from scipy.stats import ttest_ind

from allocenv.evaluation.suite.scoring.aggregates import (
    N_RESAMPLES,
    ScoreSample,
    iqm_of_scores,
    mean_of_cut_scores,
    probability_of_higher_score,
    score_profile,
)

FIRST = np.array(
    [
        [0.5, 0.8, 0.8, 0.9, 1.2, 1.3],
        [0.5, 1.0, 0.8, 1.0, 1.4, 1.6],
        [0.5, 0.5, 0.9, 1.2, 1.0, 1.4],
    ]
)
SECOND = np.array(
    [
        [-0.2, 0.2, 0.2, 0.9, 0.8, 1.5],
        [0.4, 0.5, 0.0, 0.8, 1.2, 1.4],
        [-0.1, 0.5, 0.5, 0.8, 1.5, 1.2],
        [0.4, 0.9, 0.6, 1.0, 1.2, 1.4],
    ]
)


def on_exact_tests(scores):
    """Return scores that do not depend on the test instances, as rliable assumes."""
    return ScoreSample(scores, np.broadcast_to(scores, (N_RESAMPLES, *scores.shape)))


@pytest.mark.parametrize(("scores", "expected"), [(FIRST, (0.96, 0.87, 1.03)), (SECOND, (0.74167, 0.64167, 0.83333))])
def test_the_interquartile_mean(scores, expected):
    interval = iqm_of_scores(on_exact_tests(scores))

    assert interval.mean == pytest.approx(expected[0], abs=1e-5)
    assert interval.low <= expected[1] < expected[2] <= interval.high


def test_the_probability_of_improvement():
    interval = probability_of_higher_score(on_exact_tests(FIRST), on_exact_tests(SECOND))

    assert interval.mean == pytest.approx(0.77778, abs=1e-5)
    assert interval.low <= 0.63194 < 0.89948 <= interval.high


def test_the_performance_profile():
    fractions, low, high = score_profile(on_exact_tests(FIRST), thresholds=np.array([0.5, 1.0, 1.25]))

    assert fractions == pytest.approx(np.array([14, 6, 4]) / FIRST.size)
    assert all(low <= np.array([12, 4, 3]) / FIRST.size)
    assert all(high >= np.array([15, 8, 6]) / FIRST.size)


def test_the_interval_of_the_mean_is_welchs():
    two_tasks = FIRST[:, [1, 3]]
    expected = np.array(ttest_ind(two_tasks[:, 0], -two_tasks[:, 1], equal_var=False).confidence_interval()) / 2

    assert mean_of_cut_scores(on_exact_tests(two_tasks))[1:] == pytest.approx(expected, abs=0.005)


def test_differences_between_tasks_do_not_widen_the_interval():
    equal_runs = np.tile([0.0, 1.0, 2.0, 7.0], (3, 1))

    assert iqm_of_scores(on_exact_tests(equal_runs)) == (1.5, 1.5, 1.5)
