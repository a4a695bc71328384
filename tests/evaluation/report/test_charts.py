"""The values that the report's charts show."""

import re
from dataclasses import replace
from itertools import combinations

import numpy as np
import pytest
from matplotlib.text import Text

from allocenv.core.reporting.charts import AGENT_LINE, HEURISTIC_LINE, NAIVE_LINE
from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import ObjectiveLabel, Scale
from allocenv.evaluation.analysis.summary import summarize
from allocenv.evaluation.report.charts import (
    NAME_INCHES,
    CurveGroup,
    LearningCurve,
    _time_and_gap_by_limit,
    assign_styles,
    plot_gap_over_time,
    plot_gaps_by_instance,
    summary_figure,
    wrapped,
)
from allocenv.evaluation.report.html import SavedEvaluation, render_report
from allocenv.evaluation.results import Results
from allocenv.utils.display.plotting import to_pixels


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
def test_the_axis_of_a_learning_curve_is_neither_inverted_nor_doubled(higher_is_better):
    steps = np.arange(2.0)
    curve = LearningCurve("mine", steps, steps, np.array([[0.5], [0.3]]), steps[:1])
    group = CurveGroup("vm", ObjectiveLabel(higher_is_better=higher_is_better), [curve], scale=Scale(0.5, 0.4))

    (axes,) = summary_figure([group], "decisions", assign_styles([group])).axes

    assert not axes.yaxis_inverted()
    assert axes.child_axes == []
    assert list(axes.lines[0].get_ydata()) == ([-0.5, -0.3] if higher_is_better else [0.5, 0.3])


def curves_of(names, setting="vm", **baselines):
    """Return curves that all end at 1. The first two baselines are the naive one and the best heuristic."""
    points = np.arange(2.0)
    curves = [LearningCurve(name, points, points, points[:, None], points[:1]) for name in names]
    naive, rule, *_ = *baselines, None, None
    return CurveGroup(setting, ObjectiveLabel(), curves, baselines, rule, naive=naive)


def test_each_role_has_one_colour_in_all_panels_whatever_its_method_is_called():
    groups = [curves_of(["mine"], greedy=2, linear=0.5, bound=0), curves_of(["ppo"], "task", random=2, greedy=0.5)]

    figure = summary_figure(groups, "decisions", assign_styles(groups))

    assert [axes.get_title("left") for axes in figure.axes] == ["VM rescheduling", "Task allocation"]
    for axes in figure.axes:
        expected_colours = [line["color"] for line in (AGENT_LINE, NAIVE_LINE, HEURISTIC_LINE)]
        assert [line.get_color() for line in axes.lines] == expected_colours


@pytest.mark.parametrize("n_curves", [1, 9])
def test_the_names_of_lines_that_end_together_do_not_overlap(n_curves):
    group = curves_of([f"run{index}" for index in range(n_curves)], greedy=0.0, linear=1.0)
    group = replace(group, curves=[replace(curve, chosen=np.zeros(3)) for curve in group.curves])  # adds "3 seeds"
    figure = summary_figure([group, group], "decisions", assign_styles([group]))
    to_pixels(figure)

    boxes = [Text.get_window_extent(text) for text in figure.axes[0].texts]  # without the lines that lead to them
    assert len(boxes) == n_curves + 2
    assert not any(first.overlaps(second) for first, second in combinations(boxes, 2))


@pytest.mark.slow
def test_a_method_has_one_colour_in_all_legends_of_a_report(tmp_path):
    all_results = [replace(results_with(*costs), naive="best") for costs in [(0.5, 0.6), (0.6, 0.5)]]
    html = render_report([SavedEvaluation(each, tmp_path) for each in all_results], [curves_of(["other (unfinished)"])])

    legends = "".join(re.findall(r'id="legend_1".*?</svg>', html, re.DOTALL))
    entries = re.findall(r"stroke: (#\w{6}).*?>(best|other)\b", legends, re.DOTALL)

    assert len(entries) == 2 * 4
    assert set(entries) == {(AGENT_LINE["color"], "other"), (NAIVE_LINE["color"], "best")}


def test_the_methods_of_a_chart_differ_although_the_report_has_more_than_there_are_colours():
    styles = assign_styles([curves_of("abcdefgh"), curves_of("abxyz")])

    assert len({styles[name]["color"] for name in "abxyz"}) == 5


def test_a_long_name_is_broken_between_its_settings_and_not_within_a_number():
    rows = wrapped("two_stage-max_moves=10-n_pms=20-seed0", NAME_INCHES).splitlines()

    assert "".join(rows) == "two_stage-max_moves=10-n_pms=20-seed0"
    assert len(rows) > 1
    assert all(row.endswith("-") for row in rows[:-1])
