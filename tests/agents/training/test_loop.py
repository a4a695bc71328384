"""The training loop: the run folder, evaluations, interruptions and resuming."""

import json
import os
import shutil
import signal
from dataclasses import replace
from importlib.metadata import version

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.files.checkpoint import CheckpointError, Checkpoints, read_header
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.registry import agent_class
from allocenv.agents.sb3.algorithms import PPOAgent
from allocenv.agents.training.baselines import BaselineResults
from allocenv.agents.training.loop import QUIET, Scoring, train
from allocenv.core.batch import Batch
from allocenv.problems.registry import make_problem
from allocenv.utils.display.shell import command_line
from allocenv.utils.errors import InputError
from tests.support.training import assert_same_weights, make_evaluator

BASELINES = {"greedy": {"objective": 0.5}}


@pytest.fixture
def evaluate_fn(tiny):
    return make_evaluator(tiny())


@pytest.fixture
def larger_problem():
    return make_problem("vm", n_pms=5, max_moves=4)


def results_of(run):
    return json.loads((run / "results.json").read_text())


def sessions_of(run):
    return json.loads((run / "run.json").read_text())["sessions"]


# The run folder


@pytest.mark.slow
def test_a_run_stores_its_config_versions_evaluations_and_checkpoints(tiny, evaluate_fn, tmp_path):
    config = tiny(total_steps=64)

    result = train(
        config, tmp_path, scoring=Scoring(evaluate_fn=evaluate_fn, baselines=BaselineResults(BASELINES)), display=QUIET
    )

    assert result.finished
    assert result.step == 64
    assert RunConfig.load(tmp_path / "config.toml") == config

    (session,) = sessions_of(tmp_path)
    assert session["seed"] == 0
    assert session["versions"]["torch"] == version("torch")

    evaluations = results_of(tmp_path)["evaluations"]
    assert [evaluation["step"] for evaluation in evaluations] == [0, 32, 64]
    assert evaluations[-1] == {"step": 64, "decisions": 32, **result.metrics}
    assert results_of(tmp_path)["baselines"] == BASELINES

    best_evaluation = min(reversed(evaluations), key=lambda evaluation: evaluation["objective"])  # the last wins a tie
    assert read_header(result.best).step == best_evaluation["step"]
    assert read_header(result.last).step == 64


@pytest.mark.slow
def test_a_loaded_agent_acts_as_the_trained_one_and_leaves_the_global_generator_alone(tiny, evaluate_fn, tmp_path):
    result = train(tiny(total_steps=32), tmp_path, scoring=Scoring(evaluate_fn=evaluate_fn), display=QUIET)
    torch.manual_seed(3)
    rng_state = torch.get_rng_state()

    agent = TrainedAgent.from_run(tmp_path, "last").build()

    assert torch.equal(torch.get_rng_state(), rng_state)
    assert evaluate_fn(agent.policy()) == result.metrics


@pytest.mark.slow
def test_the_weights_of_the_set_network_fit_larger_instances(tiny, larger_problem, tmp_path):
    train(tiny(total_steps=16), tmp_path, display=QUIET)
    batch = Batch(larger_problem, 2)
    batch.reset(0)

    policy = TrainedAgent.from_run(tmp_path).build(larger_problem).policy()

    assert policy(batch).shape == (2, 2)


@pytest.mark.slow
def test_the_weights_of_a_fixed_size_network_are_refused_for_larger_instances(tiny, larger_problem, tmp_path):
    train(tiny("sb3_contrib:RecurrentPPO", total_steps=16), tmp_path, display=QUIET)

    message = r"expects slots .* bins \(3, \d+\).* environment has slots .* bins \(5, \d+\)"
    with pytest.raises(ValueError, match=message):
        TrainedAgent.from_run(tmp_path).build(larger_problem)


def test_loading_a_run_without_checkpoints_is_refused(tiny, tmp_path):
    (tmp_path / "config.toml").write_text(tiny().to_toml())

    with pytest.raises(CheckpointError, match=r"checkpoints: checkpoint: found None, expected one called 'best'"):
        TrainedAgent.from_run(tmp_path).build()


def test_a_built_in_agent_is_found_by_its_name():
    assert agent_class("ppo") is PPOAgent


# Evaluations and baselines


@pytest.mark.slow
def test_a_training_has_25_evaluations_and_two_early_ones_unless_its_config_says_otherwise(tiny, tmp_path):
    config = RunConfig.load(tiny().to_dict(), {"agent_params": {"n_steps": 2, "batch_size": 4, "n_epochs": 1}})
    config = replace(config, train=replace(config.train, eval_every=None, total_steps=16 * 24))

    train(config, tmp_path, scoring=Scoring(evaluate_fn=lambda policy: {"objective": 0.5}), display=QUIET)

    assert [each["step"] for each in results_of(tmp_path)["evaluations"]] == [0, 4, 8, *range(16, 385, 16)]


@pytest.mark.slow
def test_evaluations_that_draw_random_numbers_do_not_change_the_training(tiny, evaluate_fn, tmp_path):
    def evaluate_with_global_generators(policy):
        torch.rand(5)
        np.random.rand(5)  # noqa: NPY002
        return evaluate_fn(policy)

    train(tiny(), tmp_path / "with", scoring=Scoring(evaluate_fn=evaluate_with_global_generators), display=QUIET)
    train(tiny(), tmp_path / "without", display=QUIET)

    assert_same_weights(tmp_path / "with", tmp_path / "without")


@pytest.mark.slow
def test_baselines_that_arrive_late_are_stored_and_do_not_change_the_training(tiny, evaluate_fn, tmp_path):
    def slow_baselines():
        yield BaselineResults()
        yield BaselineResults()
        torch.rand(5)
        yield BaselineResults(BASELINES)

    config = tiny(total_steps=16)  # one iteration, so the training ends first
    train(config, tmp_path / "with", scoring=Scoring(evaluate_fn=evaluate_fn, baselines=slow_baselines), display=QUIET)
    train(config, tmp_path / "without", scoring=Scoring(evaluate_fn=evaluate_fn), display=QUIET)

    assert results_of(tmp_path / "with")["baselines"] == BASELINES
    assert_same_weights(tmp_path / "with", tmp_path / "without")


def test_a_failing_baseline_is_reported_and_the_training_finishes(tiny, evaluate_fn, tmp_path, caplog):
    def failing_baselines():
        yield BaselineResults()
        raise KeyError("no such machine")

    result = train(
        tiny(total_steps=16), tmp_path, scoring=Scoring(evaluate_fn=evaluate_fn, baselines=failing_baselines)
    )

    assert result.finished
    assert "No baselines: KeyError: 'no such machine'" in caplog.text


# Resuming


@pytest.mark.slow
def test_a_finished_run_continues_only_if_given_more_steps(tiny, tmp_path):
    train(tiny(total_steps=32), tmp_path, display=QUIET)

    assert train(tiny(total_steps=32), tmp_path, display=QUIET).step == 32
    assert train(tiny(total_steps=64), tmp_path, display=QUIET).step == 64
    assert len(sessions_of(tmp_path)) == 2


@pytest.mark.slow
def test_a_run_is_not_resumed_with_another_config(tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path, display=QUIET)
    other_config = tiny(total_steps=16, learning_rate=1)

    message = r"trained with train.learning_rate=0.01, and you asked for train.learning_rate=1.0"
    with pytest.raises(ConfigError, match=message):
        train(other_config, tmp_path, display=QUIET)

    assert train(other_config, tmp_path, resume=False, display=QUIET).finished


@pytest.mark.slow
def test_a_run_with_a_damaged_last_checkpoint_resumes_from_the_one_before(tiny, tmp_path, capsys):
    longer = tiny(total_steps=112, learning_rate_decay=False)
    intact = train(longer, tmp_path / "intact", display=QUIET)
    damaged = train(tiny(total_steps=64, learning_rate_decay=False), tmp_path / "damaged", display=QUIET)
    with open(damaged.last / "arrays.safetensors", "r+b") as file:
        file.seek(-3, os.SEEK_END)
        file.write(b"?")

    train(longer, damaged.folder)

    assert "Skipped a damaged checkpoint" in capsys.readouterr().err
    assert sessions_of(damaged.folder)[-1]["resumed_from"] == "step-0000000032"
    assert_same_weights(damaged.folder, intact.folder)


@pytest.mark.slow
def test_a_run_that_lost_its_checkpoints_restarts_only_on_request(tiny, evaluate_fn, tmp_path):
    config = tiny(total_steps=32)
    train(config, tmp_path, scoring=Scoring(evaluate_fn=evaluate_fn), display=QUIET)
    shutil.rmtree(tmp_path / "checkpoints")

    with pytest.raises(CheckpointError, match=r"had taken 16 decisions \(to restart it, pass --no-resume"):
        train(config, tmp_path, scoring=Scoring(evaluate_fn=evaluate_fn), display=QUIET)

    assert (tmp_path / "results.json").is_file()
    assert train(config, tmp_path, resume=False, display=QUIET).finished


@pytest.mark.slow
def test_a_run_folder_is_locked_for_as_long_as_it_trains(tiny, tmp_path):
    def start_a_second_training(policy):
        with pytest.raises(InputError, match="another training running in it"):
            train(tiny(total_steps=16), tmp_path, display=QUIET)
        return {"objective": 0.5}

    assert train(
        tiny(total_steps=16), tmp_path, scoring=Scoring(evaluate_fn=start_a_second_training), display=QUIET
    ).finished
    assert train(tiny(total_steps=32), tmp_path, display=QUIET).finished


@pytest.mark.slow
def test_ctrl_c_finishes_the_iteration_saves_it_and_says_how_to_resume(tiny, tmp_path, monkeypatch):
    run_iteration = PPOAgent.run_iteration

    def press_ctrl_c_in_the_second_iteration(agent):
        if agent.model.num_timesteps == 16:
            signal.raise_signal(signal.SIGINT)
        run_iteration(agent)

    monkeypatch.setattr(PPOAgent, "run_iteration", press_ctrl_c_in_the_second_iteration)
    original_handler = signal.getsignal(signal.SIGINT)

    folder = tiny().folder(tmp_path)

    with pytest.raises(KeyboardInterrupt) as interrupt:
        allocenv.train(tiny().to_dict(), out=tmp_path)

    assert read_header(Checkpoints(folder / "checkpoints").find("last")).step == 32
    assert str(interrupt.value).endswith(f"allocenv train {command_line(folder)}")
    assert signal.getsignal(signal.SIGINT) is original_handler
    assert train(tiny(), folder, display=QUIET).finished


@pytest.mark.slow
def test_a_run_that_stops_before_it_is_validated_again_is_not_loaded_with_its_initial_weights(
    tiny, evaluate_fn, tmp_path, monkeypatch, capsys
):
    run_iteration = PPOAgent.run_iteration

    def press_ctrl_c(agent):
        signal.raise_signal(signal.SIGINT)
        run_iteration(agent)

    monkeypatch.setattr(PPOAgent, "run_iteration", press_ctrl_c)

    train(tiny(), tmp_path, scoring=Scoring(evaluate_fn=evaluate_fn))

    best, last = (TrainedAgent.from_run(tmp_path, which).weights for which in ("best", "last"))
    torch.testing.assert_close(best, last, rtol=0, atol=0)
    assert "the run's agent has the weights after 8 decisions." in capsys.readouterr().err
