"""`train --seeds` trains side by side, with the results of training one seed after another."""

import os
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
import torch

from allocenv.agents.config import TrainConfig
from allocenv.agents.engines import side_by_side
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.files.checkpoint import Checkpoints, read_header
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.training.signals import catch_stop_signals
from allocenv.utils.errors import UserError
from tests.support.waiting import HUNG, wait_until


def runs_in(out):
    return sorted(Path(out).glob("vm/ppo/*"))


def assert_same_weights(out, other_out, n_runs):
    weights = [[TrainedAgent.from_run(run, "last").weights for run in runs_in(folder)] for folder in (out, other_out)]
    assert len(weights[0]) == n_runs
    torch.testing.assert_close(*weights, rtol=0, atol=0)


@pytest.mark.parametrize(
    ("settings", "n_seeds", "processes"),
    [({}, 9, 4), ({}, 3, 3), ({}, 1, None), ({"num_threads": 2}, 9, 2), ({"device": "cuda"}, 9, None)],
)
def test_seeds_share_the_cores_but_not_a_gpu(monkeypatch, settings, n_seeds, processes):
    monkeypatch.setattr(side_by_side, "usable_cores", lambda: 4)
    monkeypatch.setattr(side_by_side, "default_processes", lambda n_tasks: 4)

    engine = side_by_side.engine_for_runs(EngineOptions(), n_seeds * [TrainConfig(**settings)])

    assert (engine and engine.processes) == processes


def test_processes_that_would_have_no_work_are_refused(tiny_file, fails):
    options = ("--processes", 2, "--seeds", 2, "--set", "train.device=cuda")

    assert "--processes: --seeds train side by side only on the CPU" in fails("train", tiny_file(), *options)


def test_a_node_without_the_output_folder_is_refused(tmp_path):
    with pytest.raises(UserError, match=r"does not share .*elsewhere"):
        side_by_side.RunsJob({}, tmp_path / "elsewhere/messages", code_check=None).prepare()


@pytest.mark.slow
def test_an_error_of_one_seed_lets_the_others_save(tiny, tmp_path):
    def train(seed):
        if seed == 0:
            wait_until((tmp_path / "started").exists)
            raise UserError("bad seed")

        with catch_stop_signals() as stop_requested:
            (tmp_path / "started").touch()
            wait_until(stop_requested.is_set)
        (tmp_path / "saved").touch()
        raise KeyboardInterrupt

    train_fns = {f"seed {seed}": partial(train, seed) for seed in (0, 1)}
    with pytest.raises(UserError, match="bad seed"):
        side_by_side.train_side_by_side(train_fns, tiny(), EngineOptions(processes=2), tmp_path)

    assert sorted(path.name for path in tmp_path.iterdir()) == ["saved", "started"]


@pytest.mark.slow
def test_seeds_get_the_weights_of_one_process_and_share_their_baselines(tiny_file, cli, monkeypatch):
    monkeypatch.setenv("ALLOCENV_RESULT_CACHE_MB", "1")
    command = ("train", tiny_file(n_eval_episodes=1), "--seeds", 3)
    cli(*command, "--processes", 1, "--out", "one")

    status, out, err = cli(*command, "--processes", 2, "--out", "two")

    assert (status, out.count("Finished: ")) == (0, 3)
    assert err.count("all    | To watch the curves") == 1
    assert [err.count(f"seed {seed} | Trained for 80 steps.\n") for seed in range(3)] == [1, 1, 1]
    assert len(list(Path("two").rglob("cache/*/*.json"))) == len(list(Path("one").rglob("cache/*/*.json"))) > 0
    assert_same_weights("one", "two", n_runs=3)


@pytest.mark.slow
@pytest.mark.posix("signals")
@pytest.mark.parametrize(("send", "name"), [("killpg", "SIGINT"), ("killpg", "SIGTERM"), ("kill", "SIGTERM")])
def test_one_signal_saves_all_running_seeds_which_then_resume_exactly(tiny_file, succeeds, send, name):
    # The total changes below, and so would a rate that decays.
    file = tiny_file(total_steps=10**8, checkpoint_every=10**8, n_eval_episodes=1, learning_rate_decay=False)
    arguments = ("train", file, "--seeds", "3", "--processes")
    command = [sys.executable, "-m", "allocenv", *arguments, "2"]

    driver = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, start_new_session=True)
    try:
        wait_until(lambda: len(list(Path().glob("runs/vm/ppo/*/results.json"))) == 2 or driver.poll() is not None)
        getattr(os, send)(driver.pid, getattr(signal, name))
        _, err = driver.communicate(timeout=HUNG)
    finally:
        driver.kill()

    steps = [read_header(Checkpoints(run / "checkpoints").find("last")).step for run in runs_in("runs")]
    assert (driver.returncode, len(steps)) == (130, 2), err
    assert all(f"seed {seed} | Stopped at step {step:,}." in err for seed, step in enumerate(steps))

    options = ("--steps", max(steps) + 32, "--no-progress")
    succeeds(*arguments, 2, *options)
    succeeds(*arguments, 1, *options, "--out", "whole")
    assert_same_weights("runs", "whole", n_runs=3)
