"""`allocenv evaluate` and `allocenv compare`: their files, their tables, and one line for invalid input."""

import csv
import math
import re
from dataclasses import replace

import pytest

from allocenv.evaluation.files.result_files import read_results


def test_evaluate_compares_and_writes_what_it_shows(cli, tmp_path):
    arguments = ("evaluate", "vm", "--instances", "test", "--limit", "1", "--against", "greedy", "--out", "figures")
    status, out, _ = cli(*arguments)

    assert status == 0
    assert "vm: fragment rate ↓, on 1 instance of test-v1" in " ".join(out.split())

    table = (tmp_path / "figures" / "table.md").read_text("utf-8")
    assert f"`allocenv {' '.join(arguments)}`; test-v1; 1 instance;" in table

    with open(tmp_path / "figures" / "rows.csv", newline="") as file:
        (row,) = csv.DictReader(file)
    assert row["method"] == "greedy"
    assert row["legal"] == "True"
    assert 0 < float(row["objective"]) < float(row["start"])


@pytest.mark.slow
def test_an_evaluation_repeats_exactly_with_any_number_of_processes(cli, tmp_path):
    arguments = ("evaluate", "vm", "--limit", 2, "--set", "n_pms=12", "--set", "max_moves=5", "--seconds", 0.1)
    for out, others in (("one", ()), ("again", ()), ("two", ("--processes", 2))):
        assert cli(*arguments, "--out", out, *others)[0] == 0

    results = [read_results(tmp_path / out) for out in ("one", "again", "two")]
    rows_without_times = [[replace(row, wall=0, cpu=0, peak_mb=0) for row in result.rows] for result in results]

    assert rows_without_times[0] == rows_without_times[1] == rows_without_times[2]
    assert results[0].fingerprints == results[1].fingerprints == results[2].fingerprints
    assert sorted({row.limit for row in results[0].rows}) == pytest.approx([0.001, 0.01, 0.1, math.inf])
    assert results[0].instances == "test-v1"


def test_compare_shows_what_evaluations_wrote(cli, fails, tmp_path):
    quick = ("evaluate", "vm", "--limit", 2, "--set", "n_pms=12", "--set", "max_moves=3", "--against", "greedy,random")
    cli(*quick, "--out", "found")
    status, out, _ = cli("compare", "found", "--markdown", "all.md", "--reference", "random")

    assert status == 0
    assert "objective vs. random" in " ".join(out.split())
    assert " better |" in (tmp_path / "all.md").read_text("utf-8")  # greedy, against random
    assert "greedy" in (tmp_path / "out" / "report.html").read_text("utf-8")

    table = (tmp_path / "found" / "table.md").read_text("utf-8")
    assert "## vm: test" in (tmp_path / "all.md").read_text("utf-8")
    assert "vs. random" in (tmp_path / "all.md").read_text("utf-8")
    assert "vs. greedy" in table
    assert "--reference: expected one of greedy, random" in fails("compare", "found", "--reference", "who")
    assert "results.json" in fails("compare", "nowhere")


@pytest.mark.slow
def test_storage_and_budget_take_the_common_options_of_evaluate(cli):
    for problem in ("storage", "budget"):
        status, out, _ = cli("evaluate", problem, "--against", "random", "--limit", 1)
        assert status == 0
        assert re.search(rf"{problem}: .*, on 1 instance of test-v\d", out)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("vm", "--instances", "nonsense"), "nor an instance set"),
        (("vm", "--against", "nonsense", "--limit", 1), "--against: expected names among "),
        (("vm", "--against", ",", "--limit", 1), "or all; got none"),
        (("vm", "--agent", "nowhere", "--limit", 1), "nowhere: expected a run folder"),
        (("vm", "--set", "foo=1"), "vm: there is no key params.foo"),
        (("vm", "--set", "n_pms=many"), "vm: params.n_pms: found 'many', expected a whole number"),
        (("vm", "--set", "params.n_pms=many"), "vm: params.n_pms: found 'many', expected a whole number"),
        (("runs/nowhere",), "runs/nowhere: expected a run, but there is no such folder"),
        ((".",), ".: expected a problem (vm, storage, task, missions, budget, budget/rounds, voting) or a run"),
        (("vm", "--set", "n_pms"), "key=value"),
        (("vm", "--set", "source=3"), "vm: params.source: found 3"),
        (("vm", "--set", "objective=cpu"), "Expected an objective such as"),
        (("vm", "--seconds", 0), "--seconds: expected a positive number"),
        (("vm", "--seconds", "nan"), "--seconds: expected a positive number"),
    ],
)
def test_an_evaluation_that_cannot_be_made_is_one_line(fails, arguments, message):
    assert message in fails("evaluate", *arguments)
