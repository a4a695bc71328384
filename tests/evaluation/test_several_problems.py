"""`evaluate` takes several problems and folders of runs, and its pictures show the user's agent."""

import os
import re
import shlex
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
from matplotlib.figure import Figure
from PIL import Image

import allocenv
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.files.saving import save_results
from allocenv.evaluation.running import drawing, run, several
from allocenv.utils.display.plotting import name_figure
from allocenv.utils.processes import workers
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS

pytestmark = pytest.mark.slow

QUICK = {"against": "naive,heuristic", "limit": 2}
QUICK_OPTIONS = ("--against", "naive,heuristic", "--limit", 2)


def short_config(name, agent="maskable_ppo", seed=0):
    problem = name.partition("/")[0]
    return {
        "problem": name,
        "inherit": False,
        "agent": agent,
        "name": f"{agent}-seed{seed}",
        "seed": seed,
        "params": SMALL_PARAMS[problem],
    }


@pytest.fixture(scope="module")
def trained(tmp_path_factory):
    """The result of training both forms of storage, two seeds on budget, and two agents on VMs."""
    configs = [short_config(name) for name in ("budget", "storage", "storage/migration", "vm")]
    configs += [short_config("budget", seed=1), short_config("vm", "ppo")]
    return allocenv.train(configs, overrides=SHORT_TRAINING, out=tmp_path_factory.mktemp("runs"), progress=False)


@pytest.fixture
def runs(trained):
    """The folder of all these runs."""
    return trained.runs[0].folder.parents[2]


@pytest.fixture
def titles(monkeypatch):
    """The titles that the pictures get."""
    recorded = []

    def record(figure, title):
        recorded.append(title)
        name_figure(figure, title)

    monkeypatch.setattr(drawing, "name_figure", record)
    return recorded


# Grouping


def test_runs_are_grouped_by_their_setting_under_the_names_that_train_gives(trained, runs):
    results = allocenv.evaluate(runs, **QUICK)
    vm, _, migration, budget = results.problems.values()

    assert set(results.problems) == {name.removesuffix(",validation=2") for name in trained.problems}
    assert budget.n_runs("maskable_ppo") == 2
    assert migration.problem == "storage/migration"
    assert set(vm.methods) == {"maskable_ppo-seed0", "ppo-seed0", "greedy", "look_ahead", "linear", "best_fit"}
    assert len(results.to_pandas()) == 5


def test_the_result_of_train_stands_for_all_its_runs(trained):
    evaluations = allocenv.evaluate(trained, against=[], limit=1).problems.values()

    assert [len(results.rows) for results in evaluations] == [2, 1, 1, 2]


def test_a_list_with_one_setting_gives_its_results_and_has_each_run_once(runs):
    results = allocenv.evaluate([runs / "vm", runs / "vm" / "ppo", "vm"], **QUICK, **SMALL_PARAMS["vm"])

    assert sorted(results.methods) == ["best_fit", "greedy", "linear", "look_ahead", "maskable_ppo-seed0", "ppo-seed0"]


def test_a_setting_has_the_same_results_alone_and_beside_others(runs):
    alone = allocenv.evaluate(runs / "vm", **QUICK)
    beside = allocenv.evaluate([runs / "budget", runs / "vm"], **QUICK).problems[alone.name]

    assert [row.objective for row in beside.rows] == [row.objective for row in alone.rows]


# The command


def test_the_command_prints_one_table_and_its_report_opens_with_that(runs, succeeds):
    out = succeeds("evaluate", runs, *QUICK_OPTIONS, "--out", "out")

    assert out.count("vs. heuristic") == out.count("95%") == 1
    assert len(re.findall(r"^(?:budget|storage|vm)\S* .*ppo.*(?:%|equal)", out, re.M)) == 5
    assert "Use " not in out

    _, *arguments = shlex.split(out.rpartition("Charts and details: ")[2])
    table = re.search(r"^problem .*Tested on synthetic data", out, re.M | re.S)[0]
    assert table in succeeds(*arguments)

    unfolded = re.sub(r"<details.*?</details>", "", Path("out/report.html").read_text("utf-8"), flags=re.S)
    _, *sections = re.findall(r"<section.*?</section>", unfolded, re.S)
    assert [section.count("<svg") for section in sections] == [4, 0, 0, 0, 0]  # a curve of each problem
    assert ["<img" in section for section in sections] == [False, True, True, True, True]


def test_baselines_that_are_named_get_a_table_for_each_problem(runs, succeeds):
    out = succeeds("evaluate", runs / "vm", runs / "budget", "--against", "heuristic,random", "--limit", 2)

    assert len(re.findall(r"^random ", out, re.M)) == 2


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--set", "n_pms=4"), "budget: there is no key params.n_pms"),
        (("--against", "greedy"), "budget: --against: expected names among"),
        (
            ("--against", "heuristic", "--reference", "look_ahead"),
            "budget: --reference: expected one of value_per_token",
        ),
        (("--against", "heuristic", "--agent", "vm_two_stage"), "budget: "),
        (("runs/nowhere", "--against", "heuristic"), "runs/nowhere: expected a run"),
        (("tsak", "--against", "heuristic"), "did you mean `task`"),
    ],
)
def test_what_does_not_suit_every_problem_is_refused_before_any_is_evaluated(fails, monkeypatch, options, message):
    monkeypatch.setattr(several, "run_evaluation", lambda *arguments: pytest.fail("An evaluation has begun."))

    assert message in fails("evaluate", "vm", "budget", *options, "--limit", 1, "--out", "out")


def test_a_folder_with_earlier_results_is_refused(runs, succeeds, fails):
    succeeds("evaluate", runs / "vm", *QUICK_OPTIONS, "--out", "out")
    baselines_only = ("evaluate", "vm", *(f"--set={name}={value}" for name, value in SMALL_PARAMS["vm"].items()))

    assert "--out: out holds an earlier evaluation" in fails(*baselines_only, "--out", "out")


def test_the_suggested_report_has_the_new_evaluation_even_after_a_larger_one(runs, succeeds):
    shutil.copytree(runs / "vm", "runs/vm")
    succeeds("evaluate", "runs", "--against", "naive", "--limit", 3)
    out = succeeds("evaluate", "runs", "--against", "naive", "--limit", 2)

    _, *arguments = shlex.split(out.rpartition("Charts and details: ")[2])
    assert "on 2 instances" in succeeds(*arguments, "--details")


@pytest.mark.parametrize("option", ["--html", "--markdown", "--latex"])
def test_a_report_replaces_no_file_of_another_kind(runs, fails, option):
    Path("log.csv").touch()

    assert f"{option}: this would replace log.csv" in fails("compare", runs, option, "log.csv")


@pytest.mark.parametrize("name", ["paper.tex", "README.md", "index.html"])
def test_a_report_replaces_only_its_own_unedited_file(runs, succeeds, name):
    succeeds("evaluate", runs / "vm", *QUICK_OPTIONS, "--out", "results")
    option = {".tex": "--latex", ".md": "--markdown", ".html": "--html"}[Path(name).suffix]

    def kept_after_a_report(*options):
        succeeds("compare", "results", option, name, *options)
        return [file.read_text("utf-8") for file in sorted(Path().glob(f"{name}.kept-*"))]

    Path(name).write_text("a year of work")
    assert kept_after_a_report() == kept_after_a_report("--details") == ["a year of work"]

    Path(name).write_text(edited := "a caption" + Path(name).read_text("utf-8"), "utf-8")
    assert kept_after_a_report() == ["a year of work", edited]


def test_an_animation_replaces_only_its_own_file(succeeds):
    Path("cat.gif").write_bytes(b"GIF89a, a cat")

    for n_pms in (10, 11):
        succeeds(
            "watch", "vm", "--agent", "greedy", "--set", f"n_pms={n_pms}", "--set", "max_moves=3", "--out", "cat.gif"
        )

    assert [file.read_bytes() for file in Path().glob("cat.gif.*")] == [b"GIF89a, a cat"]
    with Image.open("cat.gif") as image:
        assert image.n_frames > 1


@pytest.mark.usefixtures("cli")
@pytest.mark.parametrize("out", [None, "out"])
def test_two_commands_that_save_at_once_keep_both_results(runs, out, monkeypatch):
    shutil.copytree(runs / "vm", "runs/vm")
    folders = []

    def evaluate(against):
        folders.append(allocenv.evaluate("runs", against=against, limit=2, save=True, out=out).folder)

    def draw_while_another_command_saves(*arguments):
        monkeypatch.setattr(run, "draw_pictures", lambda *arguments: [])
        evaluate("best_fit")
        return []

    monkeypatch.setattr(run, "draw_pictures", draw_while_another_command_saves)
    evaluate("greedy")

    assert [read_results(folder).methods[-1] for folder in folders] == ["best_fit", "greedy"]
    assert not list(Path().rglob(".saving.lock"))


@pytest.mark.parametrize(("metric", "folder"), [("energy", "out-2"), ("cpu_us", "out")])
def test_a_folder_that_was_taken_meanwhile_holds_only_the_same_metrics(metric, folder, tmp_path):
    results = allocenv.evaluate("vm", against="greedy", limit=2, n_pms=4, max_moves=2)

    def save(value):
        rows = [replace(row, metrics={**row.metrics, metric: value}) for row in results.rows]
        return save_results(replace(results, rows=rows), lambda results: [], tmp_path / "out")[0].parent

    assert [save(1.0), save(2.0)] == [tmp_path / "out", tmp_path / folder]


def test_a_command_that_has_ended_between_two_problems_can_be_repeated(runs, tmp_path):
    def evaluate(**options):
        return allocenv.evaluate([runs / "budget", runs / "vm"], **QUICK | options, out=tmp_path)

    evaluate()
    shutil.rmtree(tmp_path / next(name for name in os.listdir(tmp_path) if name.startswith("vm")))
    (first_file,) = tmp_path.glob("*/results.json")
    content = first_file.read_bytes()

    with pytest.raises(allocenv.UserError, match="would be lost"):
        evaluate(against="naive")
    evaluate()

    assert len(list(tmp_path.glob("*/table.md"))) == 2
    assert first_file.read_bytes() == content
    with pytest.raises(allocenv.UserError, match="would be lost"):
        evaluate()


def test_the_finished_problems_are_shown_if_a_later_one_is_stopped(runs, monkeypatch, capsys):
    run_evaluation = several.run_evaluation

    def stop_at_vm(prepared, *arguments):
        if prepared.job.setting.problem_name == "vm":
            raise KeyboardInterrupt
        return run_evaluation(prepared, *arguments)

    monkeypatch.setattr(several, "run_evaluation", stop_at_vm)
    with pytest.raises(KeyboardInterrupt):
        allocenv.evaluate([runs / "budget", runs / "vm"], **QUICK, show=True)

    assert re.search(r"^budget .*ppo", capsys.readouterr().out, re.M)


def test_all_problems_share_the_same_workers(runs, monkeypatch):
    folders = [runs / "budget", runs / "vm"]
    pools = []
    create_executor = workers._create_executor
    monkeypatch.setattr(workers, "_create_executor", lambda *given: pools.append(given) or create_executor(*given))

    alone, shared = (allocenv.evaluate(folders, **QUICK, processes=processes) for processes in (1, 2))

    assert len(pools) == 1
    for name, results in alone.problems.items():
        assert [row.objective for row in shared.problems[name].rows] == [row.objective for row in results.rows]


def test_the_workers_have_tasks_of_the_next_problem_while_one_is_saved(runs, monkeypatch, tmp_path):
    submitted = set()
    submit = workers.Workers.submit

    def noting_problems(self, tasks):
        submitted.update(index for index, _ in tasks)
        return submit(self, tasks)

    submitted_at_saving = []
    monkeypatch.setattr(workers.Workers, "submit", noting_problems)
    monkeypatch.setattr(
        run, "save_results", lambda *arguments: submitted_at_saving.append(set(submitted)) or [tmp_path]
    )
    allocenv.evaluate([runs / "budget", runs / "vm"], **QUICK, processes=2, out=tmp_path)

    assert submitted_at_saving[0] == {0, 1}


# Pictures


def test_the_picture_shows_the_users_agent_with_its_baselines_although_others_are_better(runs, tmp_path, titles):
    results = allocenv.evaluate(runs / "budget", against="naive,heuristic,oracle_rates", limit=1, out=tmp_path)

    assert results.to_pandas().index[0] != "maskable_ppo"
    assert titles == ["maskable_ppo (your agent, seed 0) on test-0; synthetic data"]

    ((file_name, caption),) = read_results(tmp_path).pictures.items()
    assert file_name == "picture.png"
    assert re.findall(r"for (\w+ \(.*?\))", caption)[1:] == ["value_per_token (best heuristic)", "equal_8 (naive)"]


def test_the_picture_is_taken_in_mid_episode(tmp_path, monkeypatch):
    moves_drawn = []

    def record_moves(problem, state, row):
        moves_drawn.append(state.model.n_moves[row])
        return Figure()

    monkeypatch.setattr(allocenv.PROBLEMS["vm"], "render_figure", record_moves)
    results = allocenv.evaluate("vm", against="look_ahead", limit=1, out=tmp_path, n_pms=12, max_moves=5)

    assert len(results.plan("look_ahead", "test-0")) == 5
    assert moves_drawn == [3]


def test_an_oracle_that_is_drawn_says_so(tmp_path, titles):
    allocenv.evaluate("budget", against="oracle_rates", limit=1, out=tmp_path, **SMALL_PARAMS["budget"])

    assert titles == ["oracle_rates (oracle) on test-0; synthetic data"]


def test_storage_draws_its_compiled_agent_and_its_baseline_which_takes_no_actions(runs, tmp_path, titles):
    results = allocenv.evaluate(runs / "storage" / "maskable_ppo", against="naive", limit=1, out=tmp_path)
    (label,) = results.labels

    assert len(results.plan("maskable_ppo-seed0", label)) > 0
    assert titles == [f"maskable_ppo-seed0 (your agent) on {label}; synthetic data"]

    allocenv.evaluate("storage", against="naive", limit=1, out=tmp_path / "naive", **SMALL_PARAMS["storage"])
    assert titles[1].startswith("slow_only (naive) on ")
