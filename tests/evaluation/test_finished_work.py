"""An evaluation of a user's problem loses no finished work, whatever numbers it returns and wherever it fails."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.evaluation.files.result_files import read_results
from tests.support.machines import Machines, fastest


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


def test_the_table_is_shown_before_it_is_saved(cli, monkeypatch, capsys):
    monkeypatch.setattr(Failing, "failure", False)

    with pytest.raises(ZeroDivisionError, match="in the picture"):
        cli("evaluate", f"{__name__}:Failing", "--limit", 2, "--out", "out")

    assert "first_fit" in capsys.readouterr().out
