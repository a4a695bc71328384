"""Several runs train side by side, with the results that each has alone."""

import os
import re
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
import torch
from stable_baselines3.common.logger import Logger

import allocenv
from allocenv.agents.config import RunConfig, TrainConfig
from allocenv.agents.engines import planning, scheduler
from allocenv.agents.engines.builders import agent_builder
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.engines.trainings import Training, longest_first
from allocenv.agents.files.checkpoint import Checkpoints, read_header
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.core.batch import Batch
from allocenv.utils.errors import UserError
from allocenv.utils.processes import workers
from tests.support.due_dates import DUE_DATES
from tests.support.machines import MACHINES, Machines
from tests.support.waiting import HUNG, wait_until

BRIEF = {"train.total_steps": 600, "train.n_eval_episodes": 4, "train.figures": False}


class Failing(Machines):
    def draw(self, state, axes):
        raise UserError("bad picture")


class Dying(Machines):
    def draw(self, state, axes):
        os._exit(3)


def trainings_with(*all_settings):
    configs = [RunConfig("vm", "ppo", train=TrainConfig(**settings)) for settings in all_settings]
    return [Training(config, Path(), checked=None, rivals=None) for config in configs]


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
    monkeypatch.setattr(scheduler, "usable_cores", lambda: 4)
    monkeypatch.setattr(scheduler, "default_processes", lambda: 4)

    pool, _ = scheduler.divide(trainings_with(*n_seeds * [settings]), EngineOptions())

    assert (pool and pool.processes) == processes


def test_spare_processes_go_to_the_runs_that_can_use_them():
    pool, shares = scheduler.divide(trainings_with({}, {"shards": 4}, {"shards": 4}), EngineOptions(processes=8))

    assert (pool.processes, [share.processes for share in shares]) == (3, [1, 4, 3])


def test_the_longest_run_starts_first_and_gets_the_odd_process():
    configs = [RunConfig.load(problem) for problem in ("budget", "vm", "storage", "task")]
    trainings = [Training(config, Path(), checked=None, rivals=None) for config in configs]

    _, shares = scheduler.divide(trainings, EngineOptions(processes=9))

    assert [configs[index].problem for index in longest_first(trainings)] == ["task", "vm", "storage", "budget"]
    assert [share.processes for share in shares] == [2, 2, 2, 3]


@pytest.mark.parametrize(("problem", "n_threads"), [("task", [2]), ("allocenv.examples.tardiness:Tardiness", [])])
def test_spare_processes_step_the_environments_unless_those_run_a_users_code(monkeypatch, problem, n_threads):
    offered = []
    monkeypatch.setattr(Batch, "use_spare_threads", lambda batch, n: offered.append(n))
    config = RunConfig.load(f"{problem}/two_stage", {"train.n_envs": 8})

    with agent_builder(config, EngineOptions(processes=3)) as build_agent:
        build_agent(config, config.make_problem(), Logger(folder=None, output_formats=[]))

    assert offered == n_threads


def test_processes_that_would_have_no_work_are_refused():
    with pytest.raises(UserError, match="`processes`: several runs train side by side only on the CPU"):
        scheduler.divide(trainings_with({"device": "cuda"}, {"device": "cuda"}), EngineOptions(processes=2))


def test_a_list_of_seeds_is_refused():
    with pytest.raises(UserError, match="`seeds`: expected how many"):
        allocenv.train("vm", seeds=[0, 1])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "processes", "message"),
    [("Failing", 1, "bad picture"), pytest.param("Dying", 2, "died", marks=pytest.mark.long)],
)
def test_the_others_are_finished_if_one_training_fails(name, processes, message, cli, caplog):
    configs = [f"{problem}/cma_es" for problem in (f"{__name__}:{name}", MACHINES, DUE_DATES)]

    status, _, err = cli("train", *configs, "--steps", 1, "--processes", processes)

    assert status == 2
    assert message in err.splitlines()[-1]
    assert f"{name}/cma_es/cma_es-seed0 has failed" in caplog.text
    assert len(re.findall(r" yours .* (?:better|worse|equal)", err)) == 2


@pytest.mark.slow
@pytest.mark.filterwarnings("default")
@pytest.mark.parametrize(
    "options",
    [
        pytest.param({"processes": 2}, marks=pytest.mark.long),
        pytest.param({"processes": 32}, marks=pytest.mark.long),
        pytest.param({"engine": "ray", "processes": 2}, marks=[pytest.mark.ray, pytest.mark.xdist_group("ray")]),
    ],
    ids=str,
)
def test_a_training_among_several_has_the_weights_and_the_verdict_that_it_has_alone(options, tmp_path):
    if "engine" in options:
        pytest.importorskip("ray")
    configs = [f"{MACHINES}/two_stage", f"{DUE_DATES}/cma_es", "tests.support.sales_desk:Desk/maskable_ppo"]
    train = partial(allocenv.train, overrides=BRIEF, progress=False)

    together = train(configs, out=tmp_path / "together", **options)

    for config, among_several in zip(configs, together.problems.values(), strict=True):
        alone = train(config, out=tmp_path / "alone")
        torch.testing.assert_close(
            *(allocenv.load(run / "checkpoints/last").weights for run in (alone, among_several)), rtol=0, atol=0
        )
        assert alone.best.validation == among_several.best.validation
        assert alone.verdict == among_several.verdict
        assert Path(f"{alone}/config.toml").is_file()
    with pytest.raises(UserError, match=r"Take one, as in result\.problems"):
        allocenv.load(together)


@pytest.mark.slow
def test_the_workers_start_while_the_runs_are_planned(tiny_file, monkeypatch):
    events = []
    for module, name in [(workers, "_create_executor"), (planning, "plan_trainings")]:
        plain = getattr(module, name)
        monkeypatch.setattr(module, name, lambda *given, name=name, plain=plain: events.append(name) or plain(*given))

    result = allocenv.train(tiny_file(n_eval_episodes=1), seeds=3, processes=2, progress=False)

    assert len(result.runs) == 3
    assert events == ["_create_executor", "_create_executor", "plan_trainings"]


@pytest.mark.slow
def test_seeds_get_the_weights_of_one_process_and_share_their_baselines(tiny_file, cli, result_cache):
    command = ("train", tiny_file(n_eval_episodes=1), "--seeds", 3)
    status, out, err = cli(*command, "--processes", 2, "--out", "two")
    cli(*command, "--processes", 1, "--out", "one")

    assert (status, out.count("mean of 3 seeds")) == (0, 1)
    assert err.count("To watch the curves") == 1
    assert len(re.findall(r"(?m)^vm \S+  0% of", err)) == 3
    assert len(re.findall(r"(?m)^vm \S+  done  fragment rate \S+ → \S+", err)) == 3
    assert {len(list(method.glob("*.json"))) for method in result_cache.iterdir()} == {1}  # the one validation instance
    assert_same_weights("one", "two", n_runs=3)


@pytest.mark.long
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
    assert all(f"Stopped after {step // 2:,} decisions." in err for step in steps)  # each takes two steps

    options = ("--steps", max(steps) + 32, "--no-progress")
    succeeds(*arguments, 2, *options)
    succeeds(*arguments, 1, *options, "--out", "whole")
    assert_same_weights("runs", "whole", n_runs=3)
