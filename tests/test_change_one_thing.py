"""The page "Change one thing" runs from top to bottom, with shorter trainings, and each change has its effect."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

import allocenv
from allocenv.utils.hashing import fingerprint
from tests.support.follow_pages import BLOCK
from tests.support.paths import ROOT

PAGE = (ROOT / "docs" / "how_to" / "change_one_thing.md").read_text(encoding="utf-8")
FILES = {code.split()[1]: code for language, code in BLOCK.findall(PAGE) if language == "python"}
COMMANDS = [line for language, code in BLOCK.findall(PAGE) if language == "bash" for line in code.splitlines()]

(MARKS,) = re.findall(r"```text\n(.*?)```", PAGE, re.DOTALL)

SHORTER = "--steps 40 --set train.n_envs=4 --set train.figures=false --set train.n_eval_episodes=4"


@pytest.fixture
def _saved_files(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    for name, code in FILES.items():
        (tmp_path / name).write_text(code, encoding="utf-8")
    (tmp_path / "marks.csv").write_text(MARKS, encoding="utf-8")

    yield

    for name in FILES:
        sys.modules.pop(Path(name).stem, None)


def learned_weights(pattern):
    (run,) = Path().glob(pattern)
    return fingerprint(allocenv.load(run / "checkpoints" / "last").weights["score_out.2.weight"].numpy())


@pytest.mark.long
@pytest.mark.usefixtures("_saved_files")
def test_the_page_runs_and_each_change_trains_another_agent(succeeds):
    for command in COMMANDS:
        shortened = re.sub(r"--steps \d+", SHORTER, re.sub(r"--(seeds|limit) \d+", r"--\1 1", command))
        program, *arguments = shlex.split(shortened)
        if program == "python":
            subprocess.run([sys.executable, *arguments], check=True)
        else:
            succeeds(*arguments)

    names = ["control", "normed", "imitating", "frugal", "counting"]
    runs = [*(f"*/*/two_stage/{name}" for name in names), "pinned/*/two_stage/two_stage-config=*"]
    assert len({learned_weights(run) for run in runs}) == len(runs)
    assert "sensitive" in Path("table.tex").read_text(encoding="utf-8")
    assert "attention.in_proj_weight" in allocenv.load("runs/vm/two_stage/attentive").weights
