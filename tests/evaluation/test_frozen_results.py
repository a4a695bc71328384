"""Results compute their summary once, and so refuse the changes that would make it stale."""

import copy
import pickle
from dataclasses import replace

import pytest

from allocenv.core.reporting.rows import Row
from allocenv.evaluation.analysis.summary import best_known, summarize
from allocenv.evaluation.results import Results


def rows_of(costs_by_method):
    return [
        Row(method, f"instance{index}", 9.0, cost, 0.0, 1, True, 0.1, 0.1, metrics={"moves": 1})
        for method, costs in costs_by_method.items()
        for index, cost in enumerate(costs)
    ]


@pytest.fixture
def results():
    return Results("toy", "test", "cost", rows_of({"rule": [3, 4], "mine": [1, 2]}), {"mine": "yours"})


def ranking(results):
    return [summary.method for summary in summarize(results)]


def test_a_summary_is_computed_once(results):
    assert summarize(results)[0] is summarize(results)[0]


def test_changed_results_have_their_own_summary(results):
    assert ranking(results) == ["mine", "rule"]

    assert ranking(replace(results, warnings={"mine": "Leakage"})) == ["rule", "mine"]
    assert ranking(replace(results, rows=rows_of({"rule": [3, 4], "mine": [5, 6]}))) == ["rule", "mine"]


def test_results_do_not_share_their_arguments_or_their_lists():
    rows, warnings = rows_of({"rule": [3, 4], "mine": [1, 2]}), {}
    results = Results("toy", "test", "cost", rows, {}, warnings)

    rows.clear()
    warnings["mine"] = "Leakage"
    results.methods.clear()
    results.labels.clear()

    assert ranking(results) == ["mine", "rule"]


@pytest.mark.parametrize(
    "change",
    [
        lambda results: results.rows.pop(),
        lambda results: results.rows[0].metrics.update(moves=2),
        lambda results: results.warnings.setdefault("mine", "Leakage"),
        lambda results: results.kinds.clear(),
        lambda results: best_known(results).fill(0),
    ],
)
def test_a_change_in_place_is_refused(results, change):
    with pytest.raises((TypeError, AttributeError, ValueError), match=r"read-only|tuple"):
        change(results)


def test_results_can_be_copied_after_they_were_shown(results):
    table = str(results)

    assert str(pickle.loads(pickle.dumps(results))) == str(copy.deepcopy(results)) == table
