"""The leaderboard knows which of its cells are stale, and says so."""

import io
import time
from dataclasses import fields, replace

import numpy as np
import pytest

import allocenv
from allocenv.agents.two_stage.params import TwoStageParams
from allocenv.core.reporting.statistics import margin_of_error
from allocenv.evaluation.suite.anchors import stored_anchors
from allocenv.evaluation.suite.scoring.results import BenchmarkResults
from allocenv.evaluation.suite.scoring.tables import STALE, markdown_results
from allocenv.evaluation.suite.tasks import VERSION, choose_tasks
from benchmarks.leaderboard.anchors import anchor_files
from benchmarks.leaderboard.archives import to_npz
from benchmarks.leaderboard.cells import LARGE_AGENT, LARGE_BUDGET, LARGE_LINEAR, Board
from benchmarks.leaderboard.large import lead_over, runs_of

KEY = ("two_stage", "voting")


@pytest.fixture(scope="module")
def board():
    """A board of one cell that has just been run."""
    records = [record for record in Board.read().records if (record.algorithm, record.task) == KEY]
    return Board(VERSION, [], []).with_runs(records, commit="abcd").refreshed()


def with_earlier(dependency, board):
    (cell,) = board.cells
    return replace(board, cells=[replace(cell, depends_on=cell.depends_on | {dependency: "earlier"})]).refreshed()


def table_of(board):
    records = [record.scored(stored_anchors()["voting"]) for record in board.records]
    return markdown_results(BenchmarkResults(choose_tasks("voting"), records))


def test_the_published_marks_are_up_to_date():
    published = Board.read()

    assert published.refreshed() == published, "Run python -m benchmarks.leaderboard.run."


@pytest.mark.slow
def test_a_cell_that_holds_is_neither_repeated_nor_marked(board):
    assert KEY not in board.to_run()
    assert STALE not in table_of(board)


@pytest.mark.slow
@pytest.mark.parametrize("dependency", ["training", "environment", "learning_rate", "width"])
def test_a_stale_cell_is_marked_until_it_is_repeated(board, dependency):
    stale_board = with_earlier(dependency, board)

    assert stale_board.to_run()[KEY] == [dependency]
    assert f"| voting | {STALE}" in table_of(stale_board)
    assert f"| two_stage{STALE} |" in table_of(stale_board)
    assert stale_board.with_runs(board.records, commit="abcd").refreshed() == board


@pytest.mark.slow
def test_each_budget_shows_only_its_own_published_runs():
    usual, large = (
        set(allocenv.benchmark(tasks="missions-projects", leaderboard=True, budget=budget).algorithms)
        for budget in (1, LARGE_BUDGET)
    )

    assert large == {LARGE_AGENT, LARGE_LINEAR}
    assert "two_stage" in usual - large
    assert usual.isdisjoint(large)


def test_a_lead_is_the_difference_of_the_scores_and_covers_the_seeds():
    runs, other_runs = (runs_of(name, "missions-projects") for name in (LARGE_AGENT, "two_stage"))
    scores, other_scores = ([run.scores["synthetic"] for run in cell] for cell in (runs, other_runs))

    lead = lead_over(runs, other_runs)
    assert lead.mean == pytest.approx(np.mean(scores) - np.mean(other_scores), abs=1e-4)
    assert lead.margin > margin_of_error(other_scores)


def test_runs_on_other_instances_or_with_another_budget_are_dropped(board):
    assert with_earlier("task", board).records == []


def test_defaults_are_stored_too_and_a_new_option_changes_nothing(board):
    (cell,) = board.cells
    without_width = {name: value for name, value in cell.depends_on.items() if name != "width"}

    assert {field.name for field in fields(TwoStageParams)} < set(cell.depends_on)
    assert replace(cell, depends_on=without_width).changes == []


@pytest.mark.slow
def test_writing_what_was_read_gives_the_stored_files():
    contents = Board.read().files() | anchor_files(stored_anchors())

    assert sorted(file.suffix for file in contents) == [".json", ".json", ".npz", ".npz"]
    for file, content in contents.items():
        if file.suffix == ".json":
            assert content == file.read_text("utf-8")
        else:  # the bytes depend on the version of zlib
            np.testing.assert_equal(dict(np.load(io.BytesIO(content))), dict(np.load(file)))


def test_the_bytes_of_an_archive_depend_neither_on_the_time_nor_on_the_order(monkeypatch):
    archive = to_npz({"a": [1.0], "b": [2.0, 3.0]})

    monkeypatch.setattr(time, "time", lambda: 1e9)
    assert to_npz({"b": [2.0, 3.0], "a": [1.0]}) == archive
