"""A researcher's change is never undone or hidden: each run keeps its reward, its settings, and one row."""

import re
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.files.labels import family_of
from allocenv.agents.training.loop import QUIET, Scoring, train
from allocenv.evaluation.report.compare import read_curves
from allocenv.evaluation.tables.latex import latex_table
from tests.support.own_inputs import BRIEF, write_days
from tests.support.training import SMALL_PARAMS

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("cli")]

SETTINGS = BRIEF | SMALL_PARAMS["budget"]


@dataclass(frozen=True)
class Thrifty(allocenv.PROBLEMS["budget"]):
    def shape_reward(self, step):
        return step.reward - 1.0


def run_with(rate=0.01, settings=(), **options):
    overrides = SETTINGS | {"train.learning_rate": rate, **dict(settings)}
    return Path(allocenv.train("budget/maskable_ppo", overrides=overrides, progress=False, **options))


def evaluate(runs, limit=2, **options):
    return allocenv.evaluate(runs, against="naive", limit=limit, progress=False, **options)


def own_rows(results):
    return [method for method, kind in results.kinds.items() if kind == "yours"]


def compared_rows(succeeds, *folders):
    """Return the names of the user's rows in all tables of `compare`."""
    succeeds("compare", *folders, "--markdown", "tables.md")
    rows = [line.split(" | ") for line in Path("tables.md").read_text("utf-8").splitlines()]
    return [cells[0].removeprefix("| ").replace("\\", "") for cells in rows if cells[1:2] == ["yours"]]


def run_that_gets_worse(problem):
    objectives = iter([0.0, 1.0])
    config = RunConfig.load(f"{problem}/maskable_ppo", SETTINGS | {"train.total_steps": 32})
    train(config, "run", scoring=Scoring(lambda policy: {"objective": next(objectives)}), display=QUIET)
    return allocenv.load("run").checkpoint


# Checkpoints


@pytest.mark.parametrize(("problem", "step"), [("budget", 0), (f"{__name__}:Thrifty", 32)])
def test_with_a_reward_of_its_own_a_run_stands_for_its_last_checkpoint(problem, step):
    assert run_that_gets_worse(problem).step == step


def test_the_row_of_an_earlier_checkpoint_says_so():
    run = run_with(settings={"name": "mine", "train.total_steps": 64, "train.checkpoint_every": 32})

    earlier, last = (evaluate(run / "checkpoints" / name) for name in ("step-0000000032", "last"))

    for show in (str, latex_table, allocenv.Results.to_markdown):
        assert re.search(r"checkpoint at 16 of 32(?s:.{1,60})decisions", show(earlier))  # LaTeX's notes wrap
        assert " of 32" not in show(last)


# Names


def test_a_loop_over_a_setting_gives_each_value_a_run_and_finds_it_again():
    rates = [0.01, 0.02]
    folders = [run_with(rate) for rate in rates]

    assert run_with(0.02, {"train.total_steps": 64}) == run_with(0.02, resume=False) == folders[1]
    assert [allocenv.load(folder).config.train.learning_rate for folder in folders] == rates


def test_a_name_does_not_depend_on_the_runs_that_are_there():
    run_with(0.01)

    assert run_with(0.02).name == run_with(0.02, out="empty").name


def test_a_name_that_the_user_has_set_is_never_changed():
    run_with(0.01, {"name": "mine"})

    with pytest.raises(allocenv.UserError, match=r"was trained with train\.learning_rate=0\.01.*--init"):
        run_with(0.02, {"name": "mine"})


def test_a_data_folder_keeps_its_whole_name():
    folders = [
        Path(allocenv.train("missions", input=write_days(name, seeds), overrides=BRIEF, progress=False))
        for name, seeds in (("day-seed1", range(2)), ("day-seed2", range(2, 4)))
    ]

    assert [family_of(folder.name) for folder in folders] == ["two_stage-day-seed1", "two_stage-day-seed2"]


def test_tables_and_curves_show_the_setting_that_differs(succeeds):
    run_with(0.01, seed=1, out="a")
    run_with(0.02, seed=2, out="b")
    expected = ["maskable_ppo-seed1 [learning_rate=0.01]", "maskable_ppo-seed2 [learning_rate=0.02]"]

    (curves,) = read_curves([Path("a"), Path("b")])

    assert own_rows(evaluate(["a", "b"])) == [curve.name for curve in curves.curves] == expected


def test_runs_that_were_evaluated_apart_show_it_in_their_common_table(succeeds):
    for rate, seed in ((0.01, 1), (0.02, 2)):
        overrides = BRIEF | SMALL_PARAMS["missions"] | {"train.learning_rate": rate}
        evaluate(allocenv.train("missions", overrides=overrides, seed=seed, out=f"{seed}", progress=False), save=True)

    rows = sorted(compared_rows(succeeds, "1", "2"))

    assert rows[0].startswith("two_stage-seed1 [learning_rate=0.01]")
    assert rows[1].startswith("two_stage-seed2 [learning_rate=0.02]")


# Copies


def test_a_copy_of_a_run_appears_once(succeeds):
    evaluate(run_with(), save=True)
    shutil.copytree("runs", "backup")

    (curves,) = read_curves([Path("runs"), Path("backup")])

    assert len(curves.curves) == len(own_rows(evaluate(["runs", "backup"]))) == 1
    assert len(compared_rows(succeeds, "runs", "backup")) == 1


@pytest.mark.parametrize("total_steps", [16, 64], ids=["as it was", "trained further"])
def test_a_run_that_is_moved_and_evaluated_again_appears_once(total_steps, succeeds):
    evaluate(run_with(), save=True)
    Path("runs").rename("moved")

    evaluate(run_with(settings={"train.total_steps": total_steps}, out="moved"), limit=3, save=True)

    assert len(compared_rows(succeeds, "moved")) == 1


def test_fine_tuning_is_judged_against_the_runs_own_start():
    run = allocenv.train("budget/maskable_ppo", init="budget_maskable_ppo", overrides=SETTINGS, progress=False)

    results = allocenv.evaluate(run, limit=2, progress=False)

    ((checkpoint,),) = results.checkpoints.values()
    assert checkpoint.start_row == "maskable_ppo"
    assert results.kinds["maskable_ppo"] == results.kinds["pretrained"] == "pretrained"
