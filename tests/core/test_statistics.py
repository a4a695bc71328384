"""Means and their intervals, against values worked out by hand."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from scipy.stats import bootstrap, norm, trim_mean

from allocenv.core.statistics import (
    N_RESAMPLES,
    Interval,
    iqm_interval,
    margin_of_error,
    mean_interval,
    performance_profile,
    probability_of_improvement,
)


def test_the_mean_is_that_of_the_values():
    assert mean_interval([1.0, 2.0, 6.0]).mean == 3.0


@pytest.mark.parametrize("values", [[0.25], [0.25, 0.25, 0.25]])
def test_without_spread_the_interval_is_the_mean(values):
    assert mean_interval(values) == Interval(0.25, 0.25, 0.25)


def test_nearly_equal_values_have_an_interval():
    interval = mean_interval([0.0, 1e-200])
    assert 0 <= interval.low <= interval.high <= 1e-200


def test_many_symmetric_values_give_the_normal_interval():
    coin_flips = np.tile([0.0, 1.0], 100)
    margin = norm.ppf(0.975) * np.sqrt(0.25 / len(coin_flips))

    interval = mean_interval(coin_flips)

    assert interval.mean == 0.5
    assert interval.low == pytest.approx(0.5 - margin, abs=0.006)
    assert interval.high == pytest.approx(0.5 + margin, abs=0.006)


def test_the_interval_leans_towards_a_long_tail():
    interval = mean_interval([0.0] * 29 + [1.0])

    assert 0 <= interval.low <= interval.mean <= interval.high
    assert interval.high - interval.mean > interval.mean - interval.low


def test_about_95_percent_of_the_intervals_cover_the_true_mean():
    true_mean = 1.0
    rng = np.random.default_rng(3)

    intervals = [mean_interval(rng.normal(true_mean, 2.0, 30), seed=seed) for seed in range(60)]

    n_covering = sum(interval.low <= true_mean <= interval.high for interval in intervals)
    assert 50 <= n_covering <= 60  # 57 are expected


def test_the_same_seed_gives_the_same_interval():
    values = np.arange(10.0)
    assert mean_interval(values, seed=1) == mean_interval(values, seed=1)
    assert mean_interval(values, seed=1) != mean_interval(values, seed=2)


def test_an_interval_prints_as_its_mean_and_brackets():
    assert str(Interval(0.28643, 0.28, 0.3)) == "0.2864 [0.2800, 0.3000]"


def test_the_interquartile_mean_leaves_out_the_outer_quarters():
    assert iqm_interval([0.0, 1.0, 3.0, 100.0]).mean == 2.0

    interval = iqm_interval(np.array([[0.0, 1.0], [3.0, 100.0]]))  # two instances with two seeds each
    assert interval.mean == 2.0
    assert interval.low <= 2.0 <= interval.high


def test_the_probability_of_improvement_counts_ties_as_half():
    interval = probability_of_improvement([1.0, 2.0, 3.0, 4.0], [2.0, 2.0, 2.0, 2.0])
    assert interval.mean == pytest.approx((1 + 0.5 + 0 + 0) / 4)
    assert probability_of_improvement([1.0, 1.0], [2.0, 2.0]) == Interval(1.0, 1.0, 1.0)


def test_a_profile_rises_from_the_share_of_wins_to_one():
    assert performance_profile([0.0, 0.0, 0.1, 0.3], [0.0, 0.05, 0.1, 1.0]).tolist() == [0.5, 0.5, 0.75, 1.0]


@pytest.mark.parametrize(
    ("interval_fn", "statistic", "method"),
    [
        (mean_interval, np.mean, "BCa"),
        (iqm_interval, lambda values, axis: trim_mean(values, 0.25, axis=axis), "percentile"),
    ],
    ids=["mean", "interquartile mean"],
)
@settings(max_examples=20)
@given(values=st.lists(st.integers(-1000, 1000), min_size=3, max_size=40, unique=True), seed=st.integers(0, 9))
def test_the_intervals_are_those_of_scipy(interval_fn, statistic, method, values, seed):
    rng = np.random.default_rng(seed)
    expected = bootstrap((values,), statistic, n_resamples=N_RESAMPLES, method=method, rng=rng).confidence_interval

    interval = interval_fn(values, seed)

    assert (interval.low, interval.high) == pytest.approx((expected.low, expected.high), rel=1e-9, abs=1e-9)


def test_the_margin_of_a_few_seeds_follows_students_t():
    assert margin_of_error([2.0]) == 0
    assert margin_of_error([1.0, 3.0]) == pytest.approx(12.706, abs=1e-3)
