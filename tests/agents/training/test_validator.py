"""Validation in the background leaves the same run folder as validation in the training's own process."""

import json
import multiprocessing
import signal

import pytest
import torch

from allocenv.agents.files.checkpoint import read_checkpoint
from allocenv.agents.training import validator
from allocenv.agents.training.event_file import read_scalars
from allocenv.agents.training.loop import QUIET, Hooks, Scoring, train
from allocenv.agents.training.validation import Validation
from allocenv.agents.two_stage.agent import TwoStageAgent
from tests.support.training import assert_same_weights, make_evaluator

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("every_validation_is_slow")]

SETTINGS = {"total_steps": 192, "eval_every": 32, "checkpoint_every": 48, "keep_checkpoints": 99, "n_eval_episodes": 8}


@pytest.fixture
def every_validation_is_slow(monkeypatch):
    """Start the worker after the first validation, and wait until it is ready."""

    def run_and_start_worker(self):
        metrics = plain_run(self)
        if self._start is not None:
            self._start.result()
        return metrics

    plain_run = validator.Validator.run
    monkeypatch.setattr(validator.Validator, "run", run_and_start_worker)
    monkeypatch.setattr(validator, "PATIENCE_SECONDS", 0.0)
    monkeypatch.setattr(validator, "SLOW_SHARE", -1.0)


def train_with_validation(config, folder, processes=2, iteration_callback=None):
    return train(
        config,
        folder,
        scoring=Scoring(evaluate_fn=Validation.of(config), processes=processes),
        display=QUIET,
        hooks=Hooks(iteration_callback=iteration_callback),
    )


def evaluations_of(run):
    return json.loads((run / "results.json").read_text())["evaluations"]


def curves_of(run):
    return [(event.step, event.value) for group in ("eval", "summary") for event in read_scalars(run, group)]


def checkpoint_arrays_of(run):
    return {file.relative_to(run): file.read_bytes() for file in run.glob("checkpoints/*/*.safetensors*")}


@pytest.mark.parametrize("agent", ["maskable_ppo", "two_stage"])
def test_evaluations_curves_and_checkpoints_are_the_same_in_both_places(agent, tiny, tmp_path):
    config = tiny(agent, **SETTINGS)

    background = train_with_validation(config, tmp_path / "background")
    foreground = train_with_validation(config, tmp_path / "foreground", processes=1)

    assert evaluations_of(background.folder) == evaluations_of(foreground.folder)
    assert curves_of(background.folder) == curves_of(foreground.folder)
    assert checkpoint_arrays_of(background.folder) == checkpoint_arrays_of(foreground.folder)
    assert background.best.name == foreground.best.name
    assert read_checkpoint(background.last)["best_objectives"] == read_checkpoint(foreground.last)["best_objectives"]


@pytest.mark.parametrize(("num_threads", "steps_here"), [(1, [0, 192]), (2, list(range(0, 193, 32)))])
def test_all_but_the_first_and_the_last_move_unless_torch_has_threads(
    num_threads, steps_here, tiny, monkeypatch, tmp_path
):
    monkeypatch.setattr(Validation, "__call__", lambda self, policy: {"objective": -1.0})  # a worker does not see this
    monkeypatch.setattr("torch.set_num_threads", lambda count: None)

    train_with_validation(tiny(num_threads=num_threads, **SETTINGS), tmp_path)

    assert [entry["step"] for entry in evaluations_of(tmp_path) if entry["objective"] == -1.0] == steps_here


def test_a_users_function_keeps_its_effects(tiny, tmp_path):
    config = tiny(**SETTINGS)
    policies = []

    def evaluate(policy):
        policies.append(policy)
        return make_evaluator(config)(policy)

    train(config, tmp_path, scoring=Scoring(evaluate_fn=evaluate, processes=2), display=QUIET)

    assert len(policies) == 7


def test_a_stop_waits_for_the_running_validation(tiny, tmp_path):
    def stop_at_step_64(agent):
        if agent.steps_done == 64:
            signal.raise_signal(signal.SIGINT)

    result = train_with_validation(tiny(**SETTINGS), tmp_path, iteration_callback=stop_at_step_64)

    assert result.step == 64
    assert [entry["step"] for entry in evaluations_of(tmp_path)] == [0, 32, 64]


@pytest.mark.long
def test_a_crash_during_a_validation_leaves_no_process_and_the_run_resumes_exactly(tiny, tmp_path):
    def crash_after_step_128(agent):
        if agent.steps_done > 128:
            raise MemoryError

    config = tiny(**SETTINGS)
    other_processes = set(multiprocessing.active_children())
    with pytest.raises(MemoryError):
        train_with_validation(config, tmp_path / "resumed", iteration_callback=crash_after_step_128)
    assert set(multiprocessing.active_children()) <= other_processes

    resumed = train_with_validation(config, tmp_path / "resumed")
    whole = train_with_validation(config, tmp_path / "whole")

    assert evaluations_of(resumed.folder) == evaluations_of(whole.folder)
    assert_same_weights(resumed.folder, whole.folder)


def test_an_error_in_the_background_ends_the_training(tiny, monkeypatch, tmp_path):
    monkeypatch.setattr(TwoStageAgent, "weights", lambda self: {"unknown": torch.zeros(1)})

    with pytest.raises(RuntimeError, match="Unexpected key"):
        train_with_validation(tiny("two_stage", **SETTINGS), tmp_path)
