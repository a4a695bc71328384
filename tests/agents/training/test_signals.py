"""The first stop signal asks for a checkpoint, and only a further Ctrl-C cuts that short."""

import signal
from pathlib import Path

import pytest

from allocenv.agents.files.checkpoint import read_header
from allocenv.agents.files.runs import find_runs
from allocenv.agents.training.reporter import Reporter
from allocenv.agents.training.run_dir import find_checkpoint

SEARCH_TOML = '[search]\n"train.learning_rate" = { low = 1e-4, high = 1e-2 }'
STEPS_PER_ITERATION = 16


@pytest.mark.slow
@pytest.mark.parametrize("command", ["train", "tune"])
@pytest.mark.parametrize("second", [signal.SIGINT, signal.SIGTERM], ids=["then Ctrl-C", "then SIGTERM"])
@pytest.mark.parametrize("first", [signal.SIGINT, signal.SIGTERM], ids=["Ctrl-C", "SIGTERM"])
def test_only_ctrl_c_cuts_the_saving_short(first, second, command, tiny_file, cli, monkeypatch):
    def send_both(reporter, decisions_per_second):
        signal.raise_signal(first)
        signal.raise_signal(second)

    monkeypatch.setattr(Reporter, "report_iteration", send_both)  # it is called before an iteration can be saved

    status, _, _ = cli(command, tiny_file("ppo", SEARCH_TOML))

    (run,) = find_runs(Path("runs"))
    assert status == 130
    assert read_header(find_checkpoint(run, "last")).step == (STEPS_PER_ITERATION if second == signal.SIGTERM else 0)
