"""`make demo` takes a newcomer from nothing to a report, and can be run again."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT

SHORT = "--set train.total_steps=1 --set train.n_eval_episodes=1 --set train.figures=false"


def run_demo(folder):
    """Run the commands of the demo with this installation, on one briefly trained agent, and return their output."""
    variables = [f"BIN={Path(sys.executable).parent}", "LIBRARY_MARK=", f"DEMO_CONFIGS=task {SHORT}"]
    command = ["make", "--file", ROOT / "Makefile", "demo-commands", *variables]
    return subprocess.run(command, cwd=folder, check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.mark.long
@pytest.mark.posix("make")
def test_the_demo_prints_one_table_and_writes_a_report_and_trains_nothing_twice(tmp_path):
    output = run_demo(tmp_path)
    (weights, *_) = sorted(tmp_path.glob("out/demo/runs/task/*/*/checkpoints/step-*/*"))
    written = weights.stat().st_mtime_ns

    assert output.count(" yours ") == 1
    assert "tensorboard --logdir out/demo/runs" in output
    assert "two_stage" in (tmp_path / "out" / "demo" / "report.html").read_text("utf-8")

    run_demo(tmp_path)
    assert weights.stat().st_mtime_ns == written
