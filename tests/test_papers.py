"""Every command in the list of the papers' methods runs, so that no founding paper's method is lost unnoticed."""

import re
import shlex

import pytest

from allocenv.cli.app import app
from tests.support.paths import DATA, ROOT

SECTION = (ROOT / "docs" / "results" / "README.md").read_text("utf-8").partition("## The papers' methods")[2]
COMMANDS = re.findall(r"`((?:train|evaluate|plan) [^`]+)`", SECTION)
PENDING_POD = DATA / "cases" / "vm" / "kubernetes" / "01_one_move.json"

SHORT_TRAINING = "--no-progress --set train.total_steps=1 --set train.n_eval_episodes=1 --set train.figures=false"

#: Options that shorten a command, by its first two words. The methods that it runs stay the same.
SHORTER = {
    "train vm/vmr2l": f"{SHORT_TRAINING} --set params.n_pms=10",
    "train vm/vmr2l_plain": f"{SHORT_TRAINING} --set params.n_pms=10",
    "train task/preassign": f"{SHORT_TRAINING} --set train.n_envs=2",
    "train task/preassign_sac": f"{SHORT_TRAINING} --set train.n_envs=2",
    "plan vm": "--seconds 0.5",
    "evaluate vm": "--limit 1",
    "evaluate task": "",
    "evaluate storage": "--set max_requests=3000 --limit 2",
    "evaluate missions": "--limit 1 --seconds 0.05",
    "evaluate budget/rounds": "--limit 1",
    "evaluate voting-curves": "",
}
REAL_DATA = ("t1", "published", "six_disks", "dcmrta", "heteromrta", "boinf", "math")


def with_marks(command):
    needs_data = any(name in command.split() for name in REAL_DATA)
    return pytest.param(command, marks=[pytest.mark.data] if needs_data else [])


def test_the_list_names_every_founding_method():
    methods = (
        "VMR2L",
        "Priority Matters",
        "Sibyl",
        "Harmonia",
        "2407.00496",
        "Knapsack RL",
        "GVM",
        "Best-of-Majority",
        "TTSPM",
    )

    assert [method for method in methods if method not in SECTION] == []
    assert len(COMMANDS) >= SECTION.count("\n- [")  # at least one for each entry


def test_every_evaluation_has_the_naive_baseline_and_the_best_heuristic():
    evaluations = [command for command in COMMANDS if command.startswith("evaluate")]
    with_baselines = re.compile(r"--against (naive,heuristic|self_consistency,index|all)\b")

    assert [command for command in evaluations if not with_baselines.search(command)] == []


@pytest.mark.slow
@pytest.mark.parametrize("command", map(with_marks, COMMANDS))
def test_a_command_of_the_list_runs(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    arguments = [str(PENDING_POD) if word == "FILE" else word for word in shlex.split(command)]

    status = app([*arguments, *SHORTER[" ".join(arguments[:2])].split()], standalone_mode=False)
    assert not status
