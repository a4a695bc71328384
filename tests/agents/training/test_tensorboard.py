"""The curves, pictures and hyperparameters that a run writes for TensorBoard."""

import pytest
from matplotlib.figure import Figure
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from tensorboard.plugins.hparams.plugin_data_pb2 import HParamsPluginData
from tensorboard.summary.writer import event_file_writer

from allocenv.agents.sb3.algorithms import PPOAgent
from allocenv.agents.training.loop import train
from allocenv.agents.training.tensorboard import TensorBoardWriter
from allocenv.problems.vm.problem import VMRescheduling

PPO_LOSSES = ("entropy_loss", "policy_gradient_loss", "value_loss", "approx_kl")


@pytest.fixture(autouse=True)
def _reset_file_counter(monkeypatch):
    """Keep the counter in the event files' names below ten: files from the same second are read alphabetically."""
    monkeypatch.setattr(event_file_writer, "_global_uid", event_file_writer.AtomicCounter(0))


@pytest.fixture(autouse=True)
def _draw_empty_figures(monkeypatch):
    monkeypatch.setattr(VMRescheduling, "render_figure", lambda problem, state, row: Figure())


def read_events(folder):
    return EventAccumulator(str(folder), size_guidance={"scalars": 0, "images": 0}).Reload()


def points(events, tag):
    return [(event.step, pytest.approx(event.value)) for event in events.Scalars(tag)]


def steps(events, tag):
    return [event.step for event in events.Scalars(tag)]


def hparams_row(events):
    """Return the run's hyperparameters, and the tags of the metrics that the HParams tab shows beside them."""
    content = {tag: metadata.plugin_data.content for tag, metadata in events.summary_metadata.items()}
    session = HParamsPluginData.FromString(content["_hparams_/session_start_info"]).session_start_info
    experiment = HParamsPluginData.FromString(content["_hparams_/experiment"]).experiment
    return session.hparams, {metric.name.tag for metric in experiment.metric_infos}


def constant_objective(policy):
    return {"objective": 0.25}


def test_a_run_logs_returns_losses_speed_and_pictures_and_shares_a_chart_with_its_baselines(tiny, tmp_path):
    config = tiny(total_steps=64, figures=True)
    train(config, tmp_path, progress=False, evaluate_fn=constant_objective, baselines={"greedy": {"objective": 0.5}})

    events = read_events(tmp_path / "tensorboard")
    tags = set(events.Tags()["scalars"])
    assert {"rollout/vm/ep_rew_mean", "rollout/vm/objective", "time/vm/steps_per_second"} <= tags
    assert {f"train/vm/{name}" for name in PPO_LOSSES} <= tags
    assert steps(events, "train/vm/loss") == [16, 32, 48, 64]
    assert len(events.Images("solved/vm/instance")) == 3

    assert points(events, "eval/vm/objective") == [(0, 0.25), (32, 0.25), (64, 0.25)]
    assert points(read_events(tmp_path / "baselines/greedy"), "eval/vm/objective") == [(0, 0.5), (64, 0.5)]


def test_the_validation_objective_is_the_first_chart_on_the_page(tiny, tmp_path):
    metrics = {"cost": 1.0, "objective": 0.25, "return": 2.0}
    train(tiny(total_steps=16, figures=True), tmp_path, progress=False, evaluate_fn=lambda policy: metrics)

    tags = read_events(tmp_path / "tensorboard").Tags()

    assert min(tags["scalars"] + tags["images"]) == "eval/vm/objective"  # TensorBoard sorts its charts by tag


def test_a_finished_run_shows_its_hyperparameters_beside_its_objective(tiny, tmp_path):
    train(tiny(total_steps=16, learning_rate=0.5), tmp_path, progress=False, evaluate_fn=constant_objective)

    hparams, metric_tags = hparams_row(read_events(tmp_path / "tensorboard"))

    assert hparams["train.learning_rate"].number_value == 0.5
    assert hparams["train.figures"].string_value == "false"
    assert hparams["agent"].string_value == "ppo"
    assert metric_tags == {"eval/vm/objective"}


def test_a_run_without_evaluations_shows_the_metrics_of_its_training_episodes(tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path, progress=False)

    events = read_events(tmp_path / "tensorboard")
    _, metric_tags = hparams_row(events)

    assert {"final/vm/return", "final/vm/objective"} <= metric_tags <= set(events.Tags()["scalars"])


def test_events_after_the_last_checkpoint_are_dropped_on_resume(tiny, tmp_path, monkeypatch):
    config = tiny(checkpoint_every=32)
    run_iteration = PPOAgent.run_iteration

    def crash_at_step_64(agent):
        run_iteration(agent)
        if agent.model.num_timesteps == 64:
            raise RuntimeError("power cut")

    monkeypatch.setattr(PPOAgent, "run_iteration", crash_at_step_64)
    with pytest.raises(RuntimeError):
        train(config, tmp_path, progress=False, evaluate_fn=constant_objective)
    assert steps(read_events(tmp_path / "tensorboard"), "train/vm/loss") == [16, 32, 48]

    monkeypatch.setattr(PPOAgent, "run_iteration", run_iteration)
    train(config, tmp_path, progress=False, evaluate_fn=constant_objective)

    events = read_events(tmp_path / "tensorboard")
    assert steps(events, "train/vm/loss") == [16, 32, 48, 64, 80]
    assert steps(events, "eval/vm/objective") == [0, 32, 64, 80]


def test_a_baseline_is_one_line_over_the_longest_run_however_often_it_is_drawn(tmp_path):
    writer = TensorBoardWriter(tmp_path, "vm")
    for last_step in (40, 100, 60):
        writer.draw_baselines(tmp_path, {"greedy": {"objective": 0.5, "moves": 3.0}}, last_step)
    writer.close()

    events = read_events(tmp_path / "greedy")
    assert points(events, "eval/vm/objective") == [(0, 0.5), (100, 0.5)]
    assert points(events, "eval_metrics/vm/moves") == [(0, 3.0), (100, 3.0)]
