"""Hyperparameter search on Ray: it is the same search as on this machine."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from threading import Event

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.files.runs import find_runs
from allocenv.agents.training.run_dir import last_weights
from allocenv.agents.tuning.report import read_trials
from allocenv.agents.tuning.run import run_tuning
from allocenv.agents.tuning.trials import with_values
from tests.support.own_inputs import write_days
from tests.support.waiting import wait_until

pytest.importorskip("ray")
pytestmark = [pytest.mark.slow, pytest.mark.ray, pytest.mark.xdist_group("ray"), pytest.mark.filterwarnings("default")]

SEARCH_TOML = """
[search]
"train.learning_rate" = { low = 1e-4, high = 1e-2, log = true }
"""
DYING_AGENT = """
import os
from pathlib import Path
import allocenv

class Agent(allocenv.TwoStageAgent):
    def run_iteration(self):
        if self.config.name.endswith("trial-0001") and self.steps_done > 96 and not Path("has_died").exists():
            Path("has_died").touch()
            os._exit(1)
        super().run_iteration()
"""
DIVERGING_CONFIG = """
problem = "missions"
agent = "two_stage"
params = { source = "days" }
agent_params = { n_steps = 8, batch_size = 16 }
search = { "train.learning_rate" = { choices = [900.0] } }

[train]
learning_rate = 1000.0
total_steps = 1024
eval_every = 1024
n_envs = 2
n_eval_episodes = 1
figures = false
"""


@pytest.fixture(autouse=True)
def _usual_priority(monkeypatch):
    monkeypatch.setenv("RAY_worker_niceness", "0")  # otherwise workers starve on a busy machine


def search(config, folder, n_trials, engine):
    """Run a search with one worker, and return its table and the last weights of each trial."""
    run_tuning(
        config,
        partial(with_values, config),
        "config",
        Path(folder),
        n_trials,
        EngineOptions(engine, processes=1),
        progress=False,
    )
    return read_trials(Path(folder)), {run.name: last_weights(run) for run in find_runs(Path(folder))}


@pytest.mark.usefixtures("cli")
def test_one_worker_gives_the_local_results_although_it_dies_once(tiny_file):
    Path("dying_agent.py").write_text(DYING_AGENT)
    file = tiny_file("two_stage", SEARCH_TOML, total_steps=160, checkpoint_every=64, n_eval_episodes=4)
    config = RunConfig.load(file, {"agent": "dying_agent:Agent"})

    on_ray = search(config, "ray", 6, "ray")

    sessions = [json.loads((run / "run.json").read_text())["sessions"] for run in find_runs(Path("ray"))]
    assert list(map(len, sessions)) == [1, 2, 1, 1, 1, 1]
    assert on_ray == search(config, "local", 6, "local")
    assert search(config, "ray", 7, "local") == search(config, "local", 7, "local")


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
