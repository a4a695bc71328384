"""An objective keeps its digits in any unit."""

import math

import pytest

from allocenv.core.reporting.decimals import decimals_for, format_margin, format_number


@pytest.mark.parametrize("exponent", range(-15, 10))
def test_a_number_of_any_size_is_short_and_keeps_three_digits(exponent):
    value = -1.23456 * 10.0**exponent

    text = format_number(value, decimals_for([value]))

    assert float(text) / value == pytest.approx(1, rel=0.005)
    assert len(text) <= 11


@pytest.mark.parametrize(
    ("value", "options", "text"),
    [(0.25, "+", "+0.2500"), (12_345.6, ",", "12,346"), (2e-5, "", "0.00002000"), (2e-10, "+", "+2.000e-10")],
)
def test_only_tiny_numbers_get_an_exponent(value, options, text):
    assert format_number(value, decimals_for([value]), options) == text


def test_a_number_that_rounds_to_zero_has_no_minus_sign():
    assert [format_number(value, 1, "+") for value in (-0.04, -0.06)] == ["+0.0", "-0.1"]


@pytest.mark.parametrize(
    ("margin", "text"),
    [(1.26, "± 1.3"), (0.04, "± 0.1"), (0.001, "± 0.1"), (1e-16, ""), (0.0, ""), (math.inf, ""), (math.nan, "")],
)
def test_no_margin_prints_as_zero(margin, text):
    assert format_margin(margin, decimals=1) == text
