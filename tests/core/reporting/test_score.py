"""The objective's natural sign, the scale of scores, and verdicts."""

import math
from dataclasses import dataclass

import pytest

from allocenv.core.reporting.score import ObjectiveLabel, Scale, verdict
from allocenv.core.reporting.statistics import Interval
from allocenv.problems.registry import make_problem
from allocenv.problems.score_scale import scale_methods
from tests.support.toy_problem import Toy


@dataclass(frozen=True)
class Packing(Toy):
    maximises = "value packed"


def test_a_gain_is_shown_with_its_own_name_and_sign():
    label = ObjectiveLabel.of(Packing())

    assert str(label) == "value packed, higher is better"
    assert label.natural(-3.0) == 3.0
    assert f"{label.natural(0.0):.1f}" == "0.0"


def test_a_cost_is_shown_as_it_is():
    label = ObjectiveLabel.of(make_problem("vm"))

    assert str(label) == "fragment rate, lower is better"
    assert label.natural(0.25) == 0.25


def test_the_naive_method_scores_0_and_the_rule_1():
    scale = Scale.between([9.0, 10.0, 11.0], [5.1, 6.0, 6.9])
    assert [scale.score(cost) for cost in (10.0, 6.0, 4.0)] == pytest.approx([0.0, 1.0, 1.5])


@pytest.mark.parametrize("rule_costs", [[5.0, 11.0, 9.0], [9.0, 10.0, 11.0], [13.0, 14.1, 15.2]])
def test_there_is_no_scale_unless_the_rule_is_clearly_better(rule_costs):
    assert Scale.between([9.0, 10.0, 11.0], rule_costs) is None


def test_a_lower_cost_is_the_upper_end_of_a_score():
    assert Scale(naive=10.0, rule=6.0).score_interval(Interval(-1.0, -3.0, 1.0)) == Interval(1.25, 0.75, 1.75)


@pytest.mark.parametrize(
    ("low", "high", "expected"),
    [
        (-2, -1, "better"),
        (1, 2, "worse"),
        (-1, 2, "undecided"),
        (0, 0, "undecided"),
        (-math.inf, math.inf, "undecided"),
    ],
)
def test_a_verdict_needs_an_interval_without_zero(low, high, expected):
    assert verdict(Interval(0.0, low, high)) == expected


def test_a_problem_that_names_no_baselines_is_scaled_from_random_play_to_its_best_rule():
    assert scale_methods(Toy()) == ("random", ["first_fit"])
    assert scale_methods(type("Known", (Toy,), {"fully_observable": True})()) == ("random", ["first_fit", "greedy"])
