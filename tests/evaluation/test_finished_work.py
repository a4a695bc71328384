"""An evaluation of a user's problem loses no finished work, whatever numbers it returns and wherever it fails."""

import csv
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.evaluation.files.result_files import read_results
from tests.support.machines import Machines, fastest

PARTIAL_FILE = Path("out/rows.partial.csv")


def first_machines(problem, times, options):
    plan = [(job, np.int8(0)) for job in range(len(times))]
    return allocenv.Solution(plan, np.float32(times[:, 0].sum()), bound=np.array(0), optimal=np.False_)


class InNumPy(Machines):
    def view(self, state):
        view = super().view(state)
        return replace(view, cost=np.array(view.cost, np.float32), missing=np.array(view.missing))

    def metrics(self, state, row):
        return {**super().metrics(state, row), "jobs": np.int64(3), "is late": np.True_, "share": np.float32(0.5)}


allocenv.register(
    allocenv.ProblemSpec(
        InNumPy,
        rules={"fastest": fastest},
        solvers=lambda problem: {
            "search": allocenv.SolverSpec(first_machines, "anytime"),
            "exact": allocenv.SolverSpec(first_machines, "exact"),
        },
        lower_bound=lambda problem, times: np.float32(times.min()),
        report=allocenv.Report(
            published=lambda times: {"paper": np.float32(9), "best_known": np.float32(times.min())},
            curves=lambda state, row: {"load": np.arange(3, dtype=np.float32)},
        ),
    )
)


class Failing(Machines):
    """Its fifth test instance ends the evaluation with the exception `failure`."""

    failure = None

    def metrics(self, state, row):
        _, fifth_instance = list(self.instance_set("test"))[4]
        if self.failure and np.array_equal(self.episode_state(state, row).times, fifth_instance):
            raise self.failure
        return super().metrics(state, row)

    def draw(self, state, axes):
        if self.failure is False:
            raise ZeroDivisionError("in the picture")


def test_numpys_numbers_are_taken_wherever_a_user_returns_a_number(succeeds):
    out = succeeds("evaluate", f"{__name__}:InNumPy", "--limit", 2, "--seconds", 0.5, "--out", "out")

    assert {"search", "exact", "published_paper"} <= set(read_results(Path("out")).methods)
    assert "out of time" not in out
    assert not PARTIAL_FILE.exists()


@pytest.mark.slow
def test_training_takes_them_too(succeeds, caplog):
    succeeds("train", f"{__name__}:InNumPy/cma_es", "--steps", 1, "--set", "train.figures=false")

    assert "No baselines" not in caplog.text


@pytest.mark.parametrize("failure", [ZeroDivisionError, KeyboardInterrupt])
def test_the_finished_rows_are_shown_and_written_as_partial_but_never_reused(failure, monkeypatch, tmp_path, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Failing, "failure", failure)

    with pytest.raises(failure):
        allocenv.evaluate(Failing(), against="random", limit=8, out="out")

    with PARTIAL_FILE.open(newline="") as file:
        assert [row["instance"] for row in csv.DictReader(file)] == [f"test-{index}" for index in range(4)]
    assert "PARTIAL test-v1: 4 instances" in " ".join(capsys.readouterr().err.split())
    assert list(Path("out").iterdir()) == [PARTIAL_FILE]

    monkeypatch.setattr(Failing, "failure", None)
    results = allocenv.evaluate(Failing(unit=0.0), against="random", limit=8, out="out")

    assert [row.objective for row in results.rows] == [0.0] * 8
    assert not PARTIAL_FILE.exists()


def test_the_rows_are_written_as_they_arrive_so_that_a_kill_leaves_them(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("allocenv.evaluation.files.partial_rows.MIN_PAUSE_SECONDS", 0.0)
    has_file = []

    class Watching(Machines):
        def metrics(self, state, row):
            has_file.append(PARTIAL_FILE.exists())
            return super().metrics(state, row)

    allocenv.evaluate(Watching(), against="random", limit=8, out="out")

    assert any(has_file)


def test_the_table_is_shown_before_it_is_saved(cli, monkeypatch, capsys):
    monkeypatch.setattr(Failing, "failure", False)

    with pytest.raises(ZeroDivisionError, match="in the picture"):
        cli("evaluate", f"{__name__}:Failing", "--limit", 2, "--out", "out")

    assert "first_fit" in capsys.readouterr().out
