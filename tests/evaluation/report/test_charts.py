"""The values that the report's charts show."""

import re
from dataclasses import replace

import numpy as np
import pytest

from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation.analysis.summary import summarize
from allocenv.evaluation.report.charts import (
    COLOURS,
    CurveGroup,
    LearningCurve,
    _time_and_gap_by_limit,
    assign_styles,
    plot_gap_over_time,
    plot_gaps_by_instance,
    plot_learning_curves,
)
from allocenv.evaluation.report.html import SavedEvaluation, render_report
from allocenv.evaluation.results import Results


def results_with(best, other):
    """Return the results of two methods on one instance, whose objective starts at 1."""
    rows = [
        Row(method, "i", start=1.0, objective=objective, bound=-np.inf, decisions=1, legal=True, wall=0.5, cpu=0.5)
        for method, objective in {"best": best, "other": other}.items()
    ]
    return Results("vm", "test", "fragment rate", rows, kinds={})


@pytest.mark.parametrize(
    ("best", "other", "expected_gap"),
    [(0.5, 0.6, 20.0), (0.001, 0.101, 0.1)],
    ids=["a percentage", "a difference if the best is near zero"],
)
def test_the_gap_over_time_has_the_unit_of_the_table(best, other, expected_gap):
    seconds, gaps = _time_and_gap_by_limit(results_with(best, other), "other")

    assert seconds == [0.5]
    assert gaps == [pytest.approx(expected_gap)]


def test_a_narrow_range_of_times_has_a_few_round_ticks():
    results = results_with(0.5, 0.6)
    results = replace(results, rows=[replace(results.rows[0], wall=0.013), replace(results.rows[1], wall=0.072)])

    styles = assign_styles([], [summarize(results)])
    time_axis = plot_gap_over_time(results, ["best", "other"], styles).partition("measured seconds")[0]

    assert re.findall(r">([^<>]+)</text>", time_axis) == ["0.01", "0.02", "0.05", "0.1"]


@pytest.mark.parametrize(("best", "other"), [(0.001, 0.101), (0.5, 0.5), (0.5, 0.55), (0.5, 0.7), (0.5, 900.0)])
def test_an_axis_of_gaps_has_several_plain_numbers(best, other):
    results = results_with(best, other)

    chart = plot_gaps_by_instance(results, ["best", "other"], assign_styles([], [summarize(results)]))
    ticks = re.findall(r">([^<>]+)</text>", chart.partition("gap to the best")[0])

    assert len(ticks) >= 4
    assert all(re.fullmatch(r"\N{MINUS SIGN}?[\d.]+", tick) for tick in ticks)


@pytest.mark.parametrize("higher_is_better", [False, True])
def test_a_learning_curve_rises_as_the_agent_improves(higher_is_better):
    steps = np.arange(2.0)
    curve = LearningCurve("mine", steps, steps, np.array([[0.5], [0.3]]), steps[:1])
    group = CurveGroup("vm", ObjectiveLabel(higher_is_better=higher_is_better), [curve])

    chart = plot_learning_curves(group, "decisions", assign_styles([group]))
    first, last, _in_legend = map(float, re.findall(rf'<use [^>]* y="([\d.]+)" style="fill: {COLOURS[0]}', chart))

    assert last < first  # an SVG counts from the top


def curves_of(names, **baselines):
    points = np.arange(2.0)
    curves = [LearningCurve(name, points, points, points[:, None], points[:1]) for name in names]
    return CurveGroup("vm", ObjectiveLabel(), curves, baselines)


@pytest.mark.slow
def test_a_method_has_one_colour_in_all_legends_of_a_report(tmp_path):
    evaluations = [SavedEvaluation(results_with(*costs), tmp_path) for costs in [(0.5, 0.6), (0.6, 0.5)]]
    html = render_report(evaluations, [curves_of(["other (unfinished)"], best=0.5)])

    legends = "".join(re.findall(r'id="legend_1".*?</svg>', html, re.DOTALL))
    entries = re.findall(r"stroke: (#\w{6}).*?>(best|other)\b", legends, re.DOTALL)

    assert len(entries) == 2 * 6
    assert set(entries) == {(COLOURS[0], "other"), (COLOURS[1], "best")}


def test_the_methods_of_a_chart_differ_although_the_report_has_more_than_there_are_colours():
    styles = assign_styles([curves_of("abcdefgh"), curves_of("abxyz")])

    assert len({styles[name]["color"] for name in "abxyz"}) == 5
