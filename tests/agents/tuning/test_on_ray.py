"""Hyperparameter search with Ray Tune, whose trials are run folders too."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.tuning.report import read_trials
from tests.support.own_inputs import write_days
from tests.support.waiting import wait_until

pytest.importorskip("ray")
pytestmark = [pytest.mark.slow, pytest.mark.ray, pytest.mark.xdist_group("ray"), pytest.mark.filterwarnings("default")]

SEARCH_TOML = """
[search]
"train.learning_rate" = { low = 1e-4, high = 1e-2, log = true }
"""
DIVERGING_CONFIG = """
problem = "missions"
agent = "two_stage"
params = { source = "days" }
train = { total_steps = 1024, eval_every = 1024, n_envs = 2, n_eval_episodes = 1, figures = false }
agent_params = { n_steps = 8, batch_size = 16 }
search = { "train.learning_rate" = { choices = [1000.0] } }
"""


@pytest.fixture(autouse=True)
def _usual_priority(monkeypatch):
    monkeypatch.setenv("RAY_worker_niceness", "0")  # otherwise workers starve on a busy machine


def test_ray_tune_writes_run_folders_and_does_not_repeat_a_finished_search(tiny_file, succeeds, tmp_path):
    file = tiny_file("ppo", SEARCH_TOML, total_steps=32, eval_every=16)
    command = ("tune", file, "--engine", "ray", "--trials", 2, "--no-progress", "--out", tmp_path)
    folder = tmp_path / "vm/ppo/default-tune"

    assert "Best: trial-" in succeeds(*command)

    _, rows = read_trials(folder)
    assert len(rows) == 2
    for name, state, _, _, learning_rate in rows:
        assert state in ("complete", "pruned")
        assert f"{RunConfig.load(folder / name / 'config.toml').train.learning_rate:.6g}" == learning_rate
    assert RunConfig.load(folder / "best.toml").name == "default-best"

    succeeds(*command)
    assert read_trials(folder)[1] == rows


def test_trials_read_a_relative_path_and_one_that_diverges_is_listed_with_its_reason(cli):
    Path("mine.toml").write_text(DIVERGING_CONFIG)
    write_days("days", range(2))

    status, out, _ = cli("tune", "mine.toml", "--engine", "ray", "--trials", 2, "--no-progress")

    assert status == 1
    assert out.count("diverged") == 2
    _, rows = read_trials(Path("runs/missions/two_stage/mine-seed0-tune"))
    assert [(state, "diverged" in reason) for _, state, *_, reason in rows] == [("failed", True)] * 2


@pytest.mark.posix("signals")
@pytest.mark.parametrize("stop_signal", [signal.SIGINT, signal.SIGTERM], ids=["Ctrl-C", "SIGTERM"])
def test_an_interrupted_search_lists_its_trials_as_stopped(stop_signal, tiny_file, cli):
    file = tiny_file("ppo", SEARCH_TOML, total_steps=10**7)
    folder = Path("runs/vm/ppo/default-tune")
    has_ended = Event()

    def stop_after_a_checkpoint():
        wait_until(lambda: has_ended.is_set() or any(folder.glob("trial-*/checkpoints/step-*")))
        if not has_ended.is_set():
            os.kill(os.getpid(), stop_signal)

    with ThreadPoolExecutor() as threads:
        threads.submit(stop_after_a_checkpoint)
        status, out, _ = cli("tune", file, "--engine", "ray", "--trials", 3, "--no-progress")
        has_ended.set()

    assert status == 130
    assert out.endswith("The same command resumes it.\n")
    assert {state for _, state, *_ in read_trials(folder)[1]} == {"stopped"}
