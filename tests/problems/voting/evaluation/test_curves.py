"""Accuracy against tokens: the arithmetic of curves, the command, and the savings that the page claims."""

import numpy as np
import pytest

from allocenv.evaluation.files.result_files import read_results
from allocenv.problems.voting.evaluation.curves import BUDGETS, METHODS, Curve, Points, mean_curve, play_method
from allocenv.problems.voting.selection import Selection
from allocenv.problems.voting.solvers.replay import BudgetSweep
from allocenv.tools.voting.curves import compare_methods
from tests.support.voting import make_instance


def test_tokens_are_interpolated_where_the_accuracy_is_first_reached():
    curve = Curve(accuracy=np.array([0.5, 0.7, 0.6, 0.8]), tokens=np.array([1.0, 4.0, 8.0, 16.0]))

    assert [curve.tokens_for(accuracy) for accuracy in (0.4, 0.6, 0.8, 0.9)] == pytest.approx([1, 2, 16, np.inf])


def test_data_sets_weigh_the_same():
    def constant(accuracy, n_questions):
        return Points(np.full((1, n_questions), accuracy), np.ones((1, n_questions)))

    curve = mean_curve(["big", "big", "small"], [constant(1.0, 50), constant(0.8, 50), constant(0.1, 2)])
    assert curve.accuracy == pytest.approx([0.5])


def test_a_rule_without_a_budget_meets_it_by_a_mix_of_two_settings():
    replay = BudgetSweep([make_instance(["baaa"], 1)], Selection("majority"))
    accuracy, tokens = play_method(replay, METHODS["self_consistency"])

    assert tokens[:, 0] == pytest.approx(np.minimum(BUDGETS, 4))
    assert accuracy[BUDGETS.index(2.5), 0] == pytest.approx(0.5)  # wrong with two samples, and correct with three


@pytest.fixture
def command_without_scores(tmp_path, monkeypatch):
    """The command for a small file of samples that have neither labels nor scores."""
    monkeypatch.setattr("allocenv.problems.voting.evaluation.curves.QUESTIONS_PER_RECORDING", 20)
    lines = [f"{question},{answer},10" for question in range(4) for answer in "aaabbc"]
    (tmp_path / "samples.csv").write_text("\n".join(["question,answer,tokens", *lines]))
    return ("evaluate", "voting-curves", "--instances", "samples.csv")


def test_the_command_refuses_a_method_that_needs_missing_scores(command_without_scores, fails):
    assert "best_of_majority needs a `score`" in fails(*command_without_scores, "--against", "best_of_majority")


@pytest.mark.slow
def test_the_command_compares_all_methods_that_need_no_scores(command_without_scores, cli, tmp_path):
    status, out, err = cli(*command_without_scores, "--out", "out")

    expected_methods = set(METHODS) - {"best_of_n", "best_of_majority"}
    assert status == 0, err
    assert "agreement with the majority" in out
    assert set(read_results(tmp_path / "out").methods) == expected_methods
    assert (tmp_path / "out" / "accuracy_against_tokens.png").exists()


@pytest.mark.slow
def test_every_method_runs_with_every_seed_and_the_table_has_its_accuracy(command_without_scores, succeeds, tmp_path):
    succeeds(*command_without_scores, "--against", "index", "--seed", 3, "--seeds", 2, "--processes", 2, "--out", "out")

    runs = [(row.method, row.seed) for row in read_results(tmp_path / "out").rows]
    assert runs == [("self_consistency", 3), ("self_consistency", 4), ("index", 3), ("index", 4)]
    assert "| accuracy % at 4 |" in (tmp_path / "out" / "table.md").read_text("utf-8")


@pytest.mark.data
@pytest.mark.slow
def test_the_savings_on_real_samples():
    results = compare_methods("boinf", "index,adaptive_consistency_12", Selection())
    ratios = {row.method: row.metrics["token_ratio"] for row in results.rows}

    assert ratios["index"] <= 0.60
    assert ratios["index"] <= 0.90 * ratios["adaptive_consistency_12"]
