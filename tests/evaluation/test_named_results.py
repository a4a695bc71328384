"""A verdict, a picture and a command are about the runs that they name. All of this is tested on real runs."""

import html
import re
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.files.runs import find_runs
from allocenv.evaluation.files.result_files import read_results
from tests.support.shop import BRIEFLY, SHOP, train
from tests.support.training import train_briefly

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("cli")]


def run_names():
    return sorted(run.name for run in find_runs(Path("runs")))


def saved_evaluations():
    return sorted(file.parent for file in Path("runs").glob("*/~evaluations/*/results.json"))


def test_no_run_is_credited_with_the_mean_of_its_seeds():
    advice = [line for line in repr(train(seeds=3)).splitlines() if re.search(r"% (better|worse)\b[^*]*\.$", line)][-1]

    assert "3 seeds" in advice
    assert not re.search(r"-seed\d(: it)? is \d", advice)


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ({}, {"seeds": 2}, ["ours", "ours-seed1"]),
        ({"seeds": 2}, {}, ["ours-seed0", "ours-seed1"]),
        ({}, {"seed": 0}, ["ours"]),
        ({}, {"seed": 1}, ["ours", "ours-seed1"]),
    ],
)
def test_a_named_run_gets_only_the_missing_seeds(first, second, expected):
    train(overrides={"name": "ours"}, **first)
    train(overrides={"name": "ours"}, **second)

    assert run_names() == expected
    assert list(allocenv.evaluate("runs", limit=2).checkpoints) == ["ours"]


def test_more_seeds_for_the_folder_of_a_named_run():
    run = train(overrides={"name": "ours"})
    allocenv.train(Path(run), seeds=2, progress=False)

    assert run_names() == ["ours", "ours-seed1"]


def test_a_namesake_with_other_settings_is_left_alone():
    train(overrides={"name": "ours"})
    train(overrides={"name": "ours", "train.n_eval_episodes": 3}, seeds=1, resume=False)

    assert run_names() == ["ours", "ours-seed0"]


def test_the_evaluation_that_ends_train_is_saved_and_evaluate_plays_it_again(succeeds):
    assert "Next: allocenv compare runs" in succeeds("train", f"{SHOP}/cma_es", *BRIEFLY)
    (folder,) = saved_evaluations()
    saved = read_results(folder)

    results = allocenv.evaluate("runs", save=True)

    assert saved_evaluations() == [folder] == [results.folder]  # equal results need no second folder
    assert results.details["reused"] == []
    assert [row.objective for row in results.rows] == [row.objective for row in saved.rows]
    assert [each.folder for each in allocenv.compare("runs").evaluations] == [results.folder]


@pytest.mark.parametrize(("limit", "n_folders"), [(2, 1), (3, 2)])
def test_a_half_saved_evaluation_is_replaced_only_by_its_repetition(monkeypatch, limit, n_folders):
    train_briefly()
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):  # noqa: PT012
        patch.setattr("allocenv.evaluation.running.run.draw_pictures", lambda *arguments: 1 / 0)
        allocenv.evaluate("runs", against="naive", limit=2, save=True)

    results = allocenv.evaluate("runs", against="naive", limit=limit, save=True)

    assert len(saved_evaluations()) == n_folders
    assert (results.folder / "table.md").exists()


def report_of(*arguments, **options):
    allocenv.compare(*arguments, html="report.html", **options)
    return html.unescape(Path("report.html").read_text("utf-8"))


def test_each_agent_has_its_verdict_and_its_own_picture(succeeds):
    train_briefly({"name": "first"})
    second = train_briefly({"name": "second", "train.learning_rate": 0.01})
    succeeds("evaluate", "runs", "--limit", 3, "--against", "greedy,look_ahead")

    for page, agents in [
        (report_of("runs"), {"first", "second"}),
        (report_of("runs", show=["second", "heuristic"]), {"second"}),
        (report_of(second), {"second"}),  # its evaluation lies two folders above
    ]:
        assert set(re.findall(r"Your agent (\w+) (?:beats|ties with|loses to)", page)) == agents
        assert set(re.findall(r"episode of (\w+), on [^<]*? for \1 \(your agent\)", page)) == agents


def test_the_picture_of_several_seeds_names_the_one_that_has_played(succeeds):
    train_briefly({"name": "ours"}, seed=7, seeds=2)
    results = allocenv.evaluate("runs", against="greedy", limit=3, out="tested")

    instance, objective, seed = re.search(
        r"on (\S+): \D*([\d.]+) for \S+ \(your agent, seed (\d)\)", report_of("tested")
    ).groups()

    (row,) = (row for row in results.rows if (row.method, row.instance, row.run) == ("ours", instance, int(seed) - 7))
    assert float(objective) == pytest.approx(row.objective, abs=1e-3)


@pytest.mark.parametrize("fault", ["outdated", "damaged"])
def test_the_page_names_an_evaluation_that_it_leaves_out(succeeds, fault):
    train_briefly()
    succeeds("evaluate", "runs", "--limit", 2, "--against", "greedy")
    (folder,) = saved_evaluations()
    if fault == "outdated":
        train_briefly({"train.total_steps": 2048})
    else:
        (folder / "results.json").write_text("{")

    page = report_of(Path("runs").absolute())

    assert f"Skipped: {folder}" in page
    assert ("has been trained again" in page) == (fault == "outdated")
    assert "not been evaluated" not in page
    assert str(Path.cwd()) not in page
