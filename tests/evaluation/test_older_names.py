"""Runs and evaluations that were stored under the budget's earlier name for its objective join today's."""

import shutil
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.training.run_dir import read_objective_label
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation.analysis.result_data import PICTURED
from allocenv.evaluation.files.migrations import FORMAT
from allocenv.evaluation.files.result_files import read_results

STORED = Path(__file__).parents[1] / "data" / "specimens" / "0.17.0"
RUN = Path("runs", "budget", "ppo", "budget_ppo-seed0")
LABEL = ObjectiveLabel.of(allocenv.make_problem("budget"))


def test_they_open_under_the_present_name():
    results = read_results(STORED / "evaluations" / "budget")

    assert "tokens" in LABEL.name
    assert results.objective_label == read_objective_label(STORED / RUN) == LABEL
    assert results.details[PICTURED] == {"picture.png": "budget_ppo-seed0"}
    assert LABEL.name in results.pictures["picture.png"]


@pytest.mark.slow
@pytest.mark.usefixtures("cli")
def test_their_curves_and_tables_join_new_ones():
    shutil.copytree(STORED / RUN, RUN)
    allocenv.train(RUN, seed=1, progress=False)
    new = allocenv.evaluate("budget", against="naive,heuristic", limit=2, prompts=24, offered=4)

    (group,) = allocenv.compare("runs").curve_groups
    joined = allocenv.compare([STORED / "evaluations" / "budget", new], by="prompts")

    assert sum(curve.n_seeds for curve in group.curves) == 2
    assert "| prompts=12 | prompts=24 |" in joined.to_markdown()


def test_decisions_that_nobody_counted_are_blank():
    rows = [{"method": "heat", "decisions": 0}, {"method": "mine", "decisions": 9}]
    document = {"format": "allocenv-results-7", "problem": "storage", "kinds": {}, "rows": rows}

    assert [row["decisions"] for row in FORMAT.upgraded(document, "results.json")["rows"]] == [None, 9]
