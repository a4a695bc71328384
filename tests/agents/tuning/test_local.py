"""Hyperparameter search on this machine: each trial is a run folder, and a killed search resumes."""

import itertools
import json
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import optuna
import pytest

from allocenv.agents.config import ConfigError, RunConfig, SearchRange
from allocenv.agents.training.validation import MeanMetrics
from allocenv.agents.tuning.local import _trial_lock, tune_locally
from allocenv.agents.tuning.report import read_trials, write_trials
from allocenv.agents.tuning.run import validate_same_search
from allocenv.agents.tuning.trials import COMPLETE, FAILED, PRUNED, STOPPED, best_trial

SEARCH = {"train.learning_rate": SearchRange(1e-4, 1e-2, log=True), "agent_params.n_epochs": SearchRange(1, 3)}
SEARCH_TOML = """
[search]
"train.learning_rate" = { low = 1e-4, high = 1e-2, log = true }
"agent_params.n_epochs" = { low = 1, high = 3 }
"""
EVALUATIONS_PER_TRIAL = 4  # at the steps 0, 32, 64 and 80

TUNE_AND_DIE = """
import itertools, os, signal, sys
from pathlib import Path
from allocenv.agents.config import RunConfig
from allocenv.agents.tuning.local import tune_locally

call_numbers = itertools.count(1)

def evaluate(policy):
    if next(call_numbers) == 6:  # in the middle of the second trial
        os.kill(os.getpid(), signal.SIGKILL)
    return {"objective": 1.0}

tune_locally(RunConfig.load(sys.argv[1]), Path(sys.argv[2]), 3, evaluate, progress=False)
"""


@pytest.fixture
def config(tiny):
    return replace(tiny("ppo", total_steps=80), search=SEARCH)


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "search").mkdir()
    return tmp_path / "search"


def tune(config, folder, n_trials, objectives=(1.0,)):
    """Run a search whose evaluations return these objectives in turn, and then repeat the last one."""
    remaining = itertools.chain(objectives, itertools.repeat(objectives[-1]))
    return tune_locally(config, folder, n_trials, lambda policy: {"objective": next(remaining)}, progress=False).trials


def load_study(folder):
    storage = optuna.storages.JournalStorage(optuna.storages.journal.JournalFileBackend(str(folder / "journal.log")))
    return optuna.load_study(study_name="study", storage=storage)


def states_of(trials):
    return [trial.state for trial in trials]


@pytest.mark.slow
def test_the_ranges_of_the_graph_agent_can_be_searched(tiny, folder):
    config = replace(tiny("graph", total_steps=16), search=RunConfig.load("vm").search)
    assert states_of(tune(config, folder, n_trials=2)) == [COMPLETE] * 2


@pytest.mark.slow
def test_each_trial_is_a_run_and_the_best_one_is_written_as_a_config(config, folder):
    trials = tune(config, folder, n_trials=2, objectives=[4.0, 4.0, 3.0, 4.0, 9.0])
    write_trials(folder, config, trials)

    assert [(trial.name, trial.state, trial.objective, trial.step) for trial in trials] == [
        ("trial-0000", COMPLETE, 3.0, 80),
        ("trial-0001", COMPLETE, 9.0, 80),
    ]

    best_config = RunConfig.load(folder / "best.toml")
    assert best_config == replace(RunConfig.load(folder / "trial-0000/config.toml"), name=f"{config.name}-best")
    assert best_config.train.learning_rate == trials[0].values["train.learning_rate"]

    headers, rows = read_trials(folder)
    assert headers == ["trial", "state", "objective", "step", *SEARCH]
    assert [row[:4] for row in rows] == [["trial-0000", "complete", "3", "80"], ["trial-0001", "complete", "9", "80"]]
    assert (folder / "trials.png").read_bytes().startswith(b"\x89PNG")


@pytest.mark.slow
def test_a_lucky_validation_does_not_decide_the_search(config, folder):
    untrained = [4.0, 6.0]  # the objectives of two instances
    slightly_worse = [6.0, 4.25]
    as_good = [6.0, 4.0]
    remaining = iter([untrained, *[slightly_worse] * 3, untrained, *[as_good] * 3])

    def evaluate(policy):
        objectives = next(remaining)
        return MeanMetrics({"objective": np.mean(objectives)}, objectives)

    trials, _ = tune_locally(config, folder, n_trials=2, evaluate_fn=evaluate, progress=False)

    # Each trial stands for its last checkpoint, which is the one that `load` returns.
    assert [trial.objective for trial in trials] == [5.125, 5.0]
    assert best_trial(trials) == trials[1]
    assert [trial.value for trial in load_study(folder).trials] == [5.125, 5.0]


@pytest.mark.slow
def test_a_trial_that_is_worse_than_the_median_is_pruned(config, folder):
    three_good_trials = [1.0] * 3 * EVALUATIONS_PER_TRIAL

    trials = tune(config, folder, n_trials=4, objectives=[*three_good_trials, 7.0])

    assert states_of(trials) == [COMPLETE] * 3 + [PRUNED]
    assert trials[3].objective == 7.0
    assert trials[3].step == 32
    assert best_trial(trials) == trials[0]


@pytest.mark.slow
def test_a_continued_search_tries_the_same_values_as_an_uninterrupted_one(config, folder, tmp_path):
    uninterrupted = tune(config, folder, n_trials=2)

    other_folder = tmp_path / "other"
    other_folder.mkdir()
    tune(config, other_folder, n_trials=1)

    assert tune(config, other_folder, n_trials=2) == uninterrupted


@pytest.mark.slow
@pytest.mark.posix("SIGKILL")
def test_a_killed_trial_resumes(tiny_file, folder):
    file = tiny_file("ppo", SEARCH_TOML, total_steps=80)
    process = subprocess.run([sys.executable, "-c", TUNE_AND_DIE, file, folder], check=False)
    assert process.returncode == -signal.SIGKILL

    trials = tune(RunConfig.load(file), folder, n_trials=3)

    assert states_of(trials) == [COMPLETE] * 3
    assert len(json.loads((folder / "trial-0001/run.json").read_text())["sessions"]) == 2


def test_a_trial_with_an_invalid_config_fails_and_the_search_continues(tiny, folder, monkeypatch):
    def refuse_the_config(*args, **kwargs):
        raise ConfigError("trial", "agent_params", 8, "another")

    monkeypatch.setattr("allocenv.agents.tuning.local.train", refuse_the_config)
    config = replace(tiny("ppo"), search={"agent_params.batch_size": SearchRange(choices=(8, 16))})

    trials = tune(config, folder, n_trials=2)

    assert states_of(trials) == [FAILED] * 2
    assert best_trial(trials) is None


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::RuntimeWarning")  # of NumPy, about the overflows
@pytest.mark.parametrize("agent", ["two_stage", "maskable_ppo"])
def test_a_trial_that_diverges_is_listed_with_its_reason_and_the_search_goes_on(agent, tiny_file, succeeds):
    file = tiny_file(
        agent, '[search]\n"train.learning_rate" = { choices = [1000.0, 1e-3] }', total_steps=512, eval_every=512
    )

    out = succeeds("tune", file, "--trials", 4, "--no-progress")

    _, rows = read_trials(Path(f"runs/vm/{agent}/default-tune"))
    outcomes = {(rate, state, "diverged" in reason) for _, state, _, _, rate, reason in rows}
    assert outcomes == {("1000", FAILED, True), ("0.001", COMPLETE, False)}
    assert "diverged" in out


def test_a_bug_ends_the_search_with_its_traceback(config, folder, monkeypatch):
    monkeypatch.setattr("allocenv.agents.tuning.local.train", lambda *args, **kwargs: int("a bug"))

    with pytest.raises(ValueError, match="a bug"):
        tune(config, folder, n_trials=2)


def test_an_interrupted_search_lists_its_trial_as_stopped(tiny_file, cli, monkeypatch):
    def press_ctrl_c(*args, **kwargs):
        raise KeyboardInterrupt  # not by a signal, which a shell's background jobs ignore

    monkeypatch.setattr("allocenv.agents.tuning.local.train", press_ctrl_c)

    status, out, _ = cli("tune", tiny_file("ppo", SEARCH_TOML), "--trials", 2)

    assert status == 130
    assert out.endswith("The same command resumes it.\n")
    assert [row[:2] for row in read_trials(Path("runs/vm/ppo/default-tune"))[1]] == [["trial-0000", STOPPED]]


@pytest.mark.parametrize(("changes", "engine"), [({"seed": 4}, "local"), ({"search": {}}, "local"), ({}, "ray")])
def test_a_folder_with_another_search_is_refused(config, folder, changes, engine):
    validate_same_search(folder, config, "local")  # records the search
    validate_same_search(folder, config, "local")

    with pytest.raises(ConfigError, match="expected the search that was started there"):
        validate_same_search(folder, replace(config, **changes), engine)


@pytest.mark.slow
def test_a_trial_that_another_process_is_running_is_left_alone(config, folder):
    tune(config, folder, n_trials=1)

    # Start and lock the second trial, as another process would.
    load_study(folder).ask()
    lock = _trial_lock(folder, 1)
    lock.acquire()
    assert states_of(tune(config, folder, n_trials=2)) == [COMPLETE, "running"]

    lock.release()
    assert states_of(tune(config, folder, n_trials=2)) == [COMPLETE] * 2


def test_the_results_of_the_command_can_be_trained_and_compared(tiny_file, cli, succeeds):
    file = tiny_file("ppo", SEARCH_TOML, total_steps=16)
    folder = Path("runs/vm/ppo/default-tune")

    status, out, err = cli("tune", file, "--trials", 2, "--no-progress")

    assert status == 0
    assert err == ""
    assert "trial-0001" in out

    succeeds("train", folder / "best.toml", "--no-progress")
    succeeds("compare", folder, "--html", "report.html")
    assert "Trials of the search default-tune" in Path("report.html").read_text("utf-8")


def test_a_config_without_a_search_is_refused(tiny_file, fails):
    assert "search: found None, expected a table [search]" in fails("tune", tiny_file())
