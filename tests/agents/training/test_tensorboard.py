"""What TensorBoard reads of a run."""

import pytest
from matplotlib.figure import Figure
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from tensorboard.plugins.hparams.plugin_data_pb2 import HParamsPluginData
from tensorboard.summary.writer import event_file_writer

from allocenv.agents.sb3.algorithms import PPOAgent
from allocenv.agents.training.loop import train
from allocenv.agents.training.tensorboard import TensorBoardWriter


@pytest.fixture(autouse=True)
def _one_figure_counter(monkeypatch):
    """Files of the same second are read in the order of their names: keep their number in the name below ten."""
    monkeypatch.setattr(event_file_writer, "_global_uid", event_file_writer.AtomicCounter(0))


def read(folder):
    events = EventAccumulator(str(folder), size_guidance={"scalars": 0, "images": 0})
    events.Reload()
    return events


def points(events, tag):
    return [(event.step, pytest.approx(event.value)) for event in events.Scalars(tag)]


def objective(policy):
    return {"objective": 0.25}


def test_a_run_draws_returns_losses_speed_and_opponents_in_shared_charts(tiny, tmp_path, monkeypatch):
    config = tiny(total_steps=64, figures=True)
    monkeypatch.setattr(type(config.make_problem()), "render_figure", lambda *_: Figure(), raising=False)
    train(config, tmp_path, progress=False, evaluate_fn=objective, baselines={"greedy": {"objective": 0.5}})
    mine = read(tmp_path / "tensorboard")
    tags = set(mine.Tags()["scalars"])
    assert {"rollout/vm/ep_rew_mean", "rollout/vm/objective", "time/vm/steps_per_second", "eval/vm/objective"} <= tags
    assert {
        "train/vm/entropy_loss",
        "train/vm/policy_gradient_loss",
        "train/vm/value_loss",
        "train/vm/approx_kl",
    } <= tags
    assert [step for step, _ in points(mine, "train/vm/loss")] == [16, 32, 48, 64]
    assert points(mine, "eval/vm/objective") == [(0, 0.25), (32, 0.25), (64, 0.25)]
    assert points(read(tmp_path / "baselines/greedy"), "eval/vm/objective") == [(0, 0.5), (64, 0.5)]
    assert len(mine.Images("solved/vm/instance")) == 3


def test_the_validation_objective_is_the_first_card_of_the_page(tiny, tmp_path, monkeypatch):
    config = tiny(total_steps=16, figures=True)
    monkeypatch.setattr(type(config.make_problem()), "render_figure", lambda *_: Figure(), raising=False)
    train(config, tmp_path, progress=False, evaluate_fn=lambda policy: {"cost": 1.0, "objective": 0.25, "return": 2.0})
    tags = read(tmp_path / "tensorboard").Tags()
    assert sorted(tags["scalars"] + tags["images"])[0] == "eval/vm/objective"


def table(events):
    """Hyper-parameters of the run's row and the curves whose last values stand beside them."""
    content = {tag: metadata.plugin_data.content for tag, metadata in events.summary_metadata.items()}
    start = HParamsPluginData.FromString(content["_hparams_/session_start_info"]).session_start_info
    experiment = HParamsPluginData.FromString(content["_hparams_/experiment"]).experiment
    return start.hparams, {metric.name.tag for metric in experiment.metric_infos}


def test_a_finished_run_has_a_row_of_hyper_parameters_beside_its_last_figures(tiny, tmp_path):
    train(tiny(total_steps=16, learning_rate=0.5), tmp_path, progress=False, evaluate_fn=objective)
    entries, metrics = table(read(tmp_path / "tensorboard"))
    assert entries["train.learning_rate"].number_value == 0.5
    assert entries["train.figures"].string_value == "false"
    assert entries["agent"].string_value == "ppo"
    assert metrics == {"eval/vm/objective"}


def test_a_run_that_nothing_judged_shows_what_its_training_episodes_came_to(tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path, progress=False)
    mine = read(tmp_path / "tensorboard")
    assert {"final/vm/return", "final/vm/objective"} <= table(mine)[1] <= set(mine.Tags()["scalars"])


def test_imitation_and_ppo_draw_their_losses_and_speed_along_one_axis(tiny, tmp_path):
    train(tiny("two_stage", total_steps=32), tmp_path, progress=False)  # 3 rounds of 2 episodes, at most 4 steps each
    mine = read(tmp_path / "tensorboard")
    for name in ("slot_loss", "placement_loss", "value_loss", "slot_agreement"):
        assert [step for step, _ in points(mine, f"loss/vm/imitation_{name}")] == [8, 16, 24]
    for name in ("entropy_loss", "policy_gradient_loss", "value_loss", "approx_kl"):
        assert [step for step, _ in points(mine, f"train/vm/{name}")] == [40, 56]
    assert [step for step, _ in points(mine, "time/vm/steps_per_second")] == [8, 16, 24, 40, 56]


def test_events_behind_the_checkpoint_are_dropped_on_resume(tiny, tmp_path, monkeypatch):
    unit = PPOAgent.run_iteration

    def dies(self):
        unit(self)
        if self.model.num_timesteps == 64:
            raise RuntimeError("power cut")

    config = tiny(checkpoint_every=32)
    monkeypatch.setattr(PPOAgent, "run_iteration", dies)
    with pytest.raises(RuntimeError):
        train(config, tmp_path, progress=False, evaluate_fn=objective)
    assert [step for step, _ in points(read(tmp_path / "tensorboard"), "train/vm/loss")] == [16, 32, 48]
    monkeypatch.setattr(PPOAgent, "run_iteration", unit)
    train(config, tmp_path, progress=False, evaluate_fn=objective)
    mine = read(tmp_path / "tensorboard")
    assert [step for step, _ in points(mine, "train/vm/loss")] == [16, 32, 48, 64, 80]
    assert [step for step, _ in points(mine, "eval/vm/objective")] == [0, 32, 64, 80]


def test_opponents_are_lines_over_the_whole_run_however_often_they_are_drawn(tmp_path):
    curves = TensorBoardWriter(tmp_path, "vm")
    for last_step in (40, 100, 60):
        curves.draw_baselines(tmp_path, {"greedy": {"objective": 0.5, "moves": 3.0}}, last_step)
    curves.close()
    assert points(read(tmp_path / "greedy"), "eval/vm/objective") == [(0, 0.5), (100, 0.5)]
    assert points(read(tmp_path / "greedy"), "eval_metrics/vm/moves") == [(0, 3.0), (100, 3.0)]
