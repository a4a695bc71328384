"""The how-to guides run from top to bottom, with shorter trainings and evaluations, and no page is left out."""

import pkgutil
import re
import shlex
import subprocess
from dataclasses import fields
from functools import partial
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv import api
from allocenv.agents.config import RunConfig
from allocenv.agents.engines import run_names
from allocenv.evaluation.suite.tasks import VERSION
from allocenv.problems.registry import REGISTRY
from benchmarks.pages.contents import PAGES
from tests.support.follow_pages import with_options
from tests.support.paths import DOCS, ROOT

BLOCK = re.compile(r"```(bash|python|toml)\n(.*?)```", re.S)
FILE_NAME = re.compile(r"# (\w+\.\w+)\n")
LINK = re.compile(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)")

#: A page may use the runs and the files of those before it.
GUIDES = ("train", "load", "evaluate", "monitor", "benchmark")

SHORT_TRAINING = {"train.total_steps": 64, "train.n_envs": 4, "train.n_eval_episodes": 2, "train.figures": False}
SHORTER_COMMANDS = {
    "evaluate": ["--limit", "2", "--seconds", "0.05"],
    "benchmark": ["--quick", "--tasks", "budget", "--seeds", "1"],
}


def run_command(line, succeeds):
    _, command, *arguments = shlex.split(line, comments=True)
    only_reports = arguments[0] in ("--list", "--leaderboard")
    succeeds(command, *with_options(arguments, [] if only_reports else SHORTER_COMMANDS.get(command, [])))


def follow(page, succeeds):
    variables = {}
    text, _, _ = page.read_text("utf-8").partition("## Deploy a policy")  # that follows the online tutorial
    for language, code in BLOCK.findall(text):
        if name := FILE_NAME.match(code):
            Path(name[1]).write_text(code, encoding="utf-8")
        elif language == "python":
            exec(code.replace("learn(10_000)", "learn(1)"), variables)
        elif language == "bash":
            for line in code.splitlines():
                run_command(line, succeeds)


@pytest.mark.long
def test_the_guides_run(succeeds, tmp_path, monkeypatch):
    def train_briefly(config, overrides=None, steps=None, **options):  # a page's `steps` would undo the shortening
        return api.train(config, overrides={**(overrides or {}), **SHORT_TRAINING}, **options)

    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(allocenv, "train", train_briefly)  # the command calls it too
    monkeypatch.setattr(run_names, "UNNAMED_KEYS", run_names.UNNAMED_KEYS | SHORT_TRAINING.keys())  # the pages' paths
    monkeypatch.setattr(allocenv, "evaluate", partial(allocenv.evaluate, limit=2))

    for name in GUIDES:
        follow(DOCS / "how_to" / f"{name}.md", succeeds)
    follow(DOCS / "reference" / "environments.md", succeeds)

    assert all(Path(name).is_file() for name in ("out/report.html", "out/tables.tex", "out/vm.gif"))

    listed_files = re.findall(r"^\| `(ablation\S+)`", (DOCS / "how_to" / "train.md").read_text("utf-8"), re.M)
    assert {file.name for file in Path("paper").iterdir()} == set(listed_files)


def words_in(text):
    return set(re.findall(r"[a-zA-Z_]+", text))


@pytest.mark.slow
def test_the_first_tutorial_shows_the_words_that_its_commands_print(succeeds):
    page = (DOCS / "tutorials" / "getting_started.md").read_text("utf-8")
    shorter = {"train": ["--steps", "64"], "evaluate": SHORTER_COMMANDS["evaluate"]}
    left_to_chance = re.compile(r"better|worse|out of time|checkpoint at \S+ of \S+ decisions")

    examples = re.findall(r"```bash\n(.*)\n```\n\n```text\n([^`]*)```", page)
    for line, shown in examples:
        _, command, *arguments = shlex.split(line)
        printed = succeeds(command, *with_options(arguments, shorter[command]))
        assert words_in(left_to_chance.sub("", shown)) <= words_in(printed)
    assert len(examples) == 2


#: The test file that runs the Python of each page, apart from the `GUIDES` and the problems' own pages.
RUN_ELSEWHERE = {
    "README.md": "../.ci/installed",
    "docs/tutorials/getting_started.md": "../.ci/full",
    "docs/tutorials/own_problem.md": "agents/test_own_problem.py",
    "docs/tutorials/online.md": "evaluation/test_online_problems.py",
    "docs/how_to/benchmark_files.md": "agents/test_own_problem.py",
    "docs/how_to/recorded_data.md": "test_own_instances.py",
    "docs/how_to/change_one_thing.md": "test_change_one_thing.py",
    "docs/reference/problems.md": "agents/test_own_problem.py",
    "docs/reference/environments.md": "test_manual.py",
    "docs/tools/plan_vm.md": "test_manual.py",
    "docs/tools/allocator.md": "test_manual.py",
    "docs/tools/vote.md": "tools/voting/test_vote.py",
}


def python_blocks(page):
    return [code for language, code in BLOCK.findall(page.read_text("utf-8")) if language == "python"]


def test_every_page_with_python_has_a_test_that_runs_it():
    pages = {page for page in [ROOT / "README.md", *DOCS.rglob("*.md")] if python_blocks(page)} - PAGES.keys()
    guides = {DOCS / "how_to" / f"{name}.md" for name in GUIDES}

    assert pages - guides == {ROOT / page for page in RUN_ELSEWHERE}
    for page, test_file in RUN_ELSEWHERE.items():
        assert Path(page).stem in (ROOT / "tests" / test_file).read_text("utf-8")


@pytest.mark.long
def test_the_python_on_dividing_a_cluster_runs():
    (code,) = python_blocks(DOCS / "tools" / "plan_vm.md")
    exec(code.replace("n_pms=1_000, max_moves=200", "n_pms=100, max_moves=10"), {})


@pytest.mark.slow
def test_the_allocators_training_loop_runs(tmp_path, monkeypatch):
    """The page's other blocks need TRL, with which a test marked `trl` trains."""
    monkeypatch.chdir(tmp_path)
    retrying, one_round, shuffling, _ = python_blocks(DOCS / "tools" / "allocator.md")
    dataset = np.array([(index % 2,) for index in range(500)], dtype=[("data_source", int)])
    trainer = {
        "generate": lambda prompts: ["an answer"] * len(prompts),
        "reward": lambda completions: [float(index % 4 == 0) for index in range(len(completions))],
        "update": lambda rows, completions, rewards: None,
    }

    exec(retrying + one_round + shuffling, {"dataset": dataset, "n_steps": 2, **trainer})

    assert Path("allocator.npz").is_file()


def anchors_of(page):
    """Return the anchors of a page's headings, as GitHub makes them."""
    text = re.sub(r"```.*?```", "", page.read_text("utf-8"), flags=re.S)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in re.findall(r"^#+ (.*)", text, re.M)}


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs a clone")
@pytest.mark.slow
def test_every_link_leads_to_a_file_and_its_heading():
    names = subprocess.check_output(["git", "ls-files", "*.md"], cwd=ROOT, encoding="utf-8").split()

    broken = []
    for page in (ROOT / name for name in names):
        for path, anchor in LINK.findall(re.sub(r"```.*?```", "", page.read_text("utf-8"), flags=re.S)):
            target = page.parent / path if path else page
            if not target.exists() or (anchor and anchor not in anchors_of(target)):
                broken.append(f"{page.relative_to(ROOT)}: {path}#{anchor}")
    assert broken == []


def test_the_manual_lists_every_tutorial_and_guide():
    index = (DOCS / "README.md").read_text("utf-8")
    pages = [*DOCS.glob("tutorials/*.md"), *DOCS.glob("how_to/*.md")]

    assert [page.name for page in pages if f"({page.parent.name}/{page.name})" not in index] == []


@pytest.mark.parametrize("problem", REGISTRY)
def test_every_problem_has_the_modules_that_the_tour_names(problem):
    modules = {module.name for module in pkgutil.iter_modules([str(ROOT / "allocenv" / "problems" / problem)])}

    assert modules >= {"model", "problem", "spec", "observation", "reward", "render", "instances", "solvers"}


def test_the_pages_name_the_version_of_the_benchmark_that_its_tables_print():
    assert f"defines version {VERSION}" in (DOCS / "how_to" / "benchmark.md").read_text("utf-8")
    assert f"on version {VERSION} of" in (DOCS / "results" / "leaderboard.md").read_text("utf-8")


@pytest.mark.slow
def test_the_manual_names_every_column_of_the_files_that_we_write(succeeds):
    succeeds("evaluate", "budget", "--against", "naive", "--limit", 1, "--out", "evaluation")
    succeeds("data", "generate", "budget", "--out", "log.csv")
    succeeds("plan", "budget", "--input", "log.csv", "--out", "plan")

    for file, page in {"evaluation/rows.csv": "reference/evaluation", "plan/allocation.csv": "tools/allocator"}.items():
        header = Path(file).read_text("utf-8-sig").splitlines()[0]
        columns = re.sub(r"metric_\w+", "metric_NAME", header).split(",")
        text = (DOCS / f"{page}.md").read_text("utf-8")
        assert [column for column in columns if f"`{column}`" not in text] == []


def test_our_side_of_the_table_for_users_of_rl_zoo_exists(succeeds):
    section = (DOCS / "how_to" / "train.md").read_text("utf-8").partition("## If you know RL Zoo")[2]
    ours = " ".join(re.findall(r"^\|.*\| (.*) \|$", section, re.M))

    help_texts = "".join(succeeds(command, "--help") for command in set(re.findall(r"`allocenv (\w+)", ours)))
    assert set(re.findall(r"--\w+", ours)) <= set(re.findall(r"--\w+", help_texts))

    keys = re.findall(r"\btrain\.(\w+)", ours)
    assert keys
    assert set(keys) <= {field.name for field in fields(RunConfig.load("vm/ppo").train)}
