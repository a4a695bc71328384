"""Means and their intervals, against values worked out by hand."""

import math

import numpy as np
import pytest
from scipy.stats import trim_mean, ttest_1samp

from allocenv.core.reporting.statistics import (
    Interval,
    difference_interval,
    interquartile_mean,
    margin_of_error,
    mean_interval,
    one_per_source,
    performance_profile,
    win_rate,
)


def test_the_mean_is_that_of_the_values():
    assert mean_interval([1.0, 2.0, 6.0]).mean == 3.0


@pytest.mark.parametrize("values", [[0.25], [0.25, 0.25, 0.25]])
def test_without_spread_the_interval_is_the_mean(values):
    assert mean_interval(values) == Interval(0.25, 0.25, 0.25)


def test_nearly_equal_values_have_an_interval():
    interval = mean_interval([0.0, 1e-200])
    assert 0 <= interval.low <= interval.high <= 1e-200


@pytest.mark.parametrize("interval_fn", [mean_interval, difference_interval])
@pytest.mark.parametrize("n_values", [2, 5, 40])
def test_the_intervals_are_those_of_students_t_test(interval_fn, n_values):
    values = np.random.default_rng(0).normal(size=n_values)

    interval = interval_fn(values)

    assert (interval.low, interval.high) == pytest.approx(tuple(ttest_1samp(values, 0).confidence_interval()))


@pytest.mark.parametrize("differences", [[1.0], [1.0] * 5, [1.0, math.inf, 2.0]])
def test_a_difference_is_unbounded_if_the_sample_says_nothing_about_its_spread(differences):
    assert difference_interval(differences)[1:] == (-math.inf, math.inf)


def test_six_equal_differences_are_no_chance():
    assert difference_interval([1.0] * 6) == Interval(1.0, 1.0, 1.0)


def test_rounding_noise_is_no_difference():
    assert difference_interval([1e-15] * 20) == Interval(0.0, 0.0, 0.0)


def test_coin_flips_rarely_show_a_difference():
    for n_flips in range(2, 51):
        false_rate = 0.0
        for n_heads in range(n_flips + 1):
            interval = difference_interval([1.0] * n_heads + [-1.0] * (n_flips - n_heads))
            if not interval.low <= 0 <= interval.high:
                false_rate += math.comb(n_flips, n_heads) / 2**n_flips

        assert false_rate <= 0.07, n_flips


def test_an_interval_prints_as_its_mean_and_brackets():
    assert str(Interval(0.28643, 0.28, 0.3)) == "0.2864 [0.2800, 0.3000]"


@pytest.mark.parametrize("n_values", [1, 3, 4, 9])
def test_the_interquartile_mean_leaves_out_the_outer_quarters(n_values):
    values = np.random.default_rng(0).normal(size=(2, n_values))
    assert interquartile_mean(values, axis=1) == pytest.approx(trim_mean(values, 0.25, axis=1))


def test_the_win_rate_counts_ties_as_half():
    assert win_rate([-1.0, 0.0, 1.0, 2.0]) == pytest.approx((1 + 0.5 + 0 + 0) / 4)


def test_a_profile_rises_from_the_share_of_wins_to_one():
    assert performance_profile([0.0, 0.0, 0.1, 0.3], [0.0, 0.05, 0.1, 1.0]).tolist() == [0.5, 0.5, 0.75, 1.0]


def test_the_margin_of_a_few_seeds_follows_students_t():
    assert margin_of_error([2.0]) == 0
    assert margin_of_error([1.0, 3.0]) == pytest.approx(12.706, abs=1e-3)


def test_sources_of_equal_size_count_with_their_means():
    assert one_per_source([1.0, 10.0, 3.0, 20.0], ["a", "b", "a", "b"]) == pytest.approx([2.0, 15.0])


def test_a_large_source_counts_no_more_than_a_small_one():
    assert one_per_source([1.0, 2.0, 3.0, 6.0, 8.0], ["a", "a", "a", "b", "c"]) == pytest.approx([2.0, 6.0, 8.0])
