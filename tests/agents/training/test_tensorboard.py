"""The curves and hyperparameters that a run writes for TensorBoard.

The axis counts decisions, and the agent of these tests takes two steps for each.
"""

import pytest
from stable_baselines3.common.callbacks import BaseCallback
from stable_baselines3.common.logger import HParam
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from tensorboard.plugins.hparams.plugin_data_pb2 import HParamsPluginData
from tensorboard.summary.writer import event_file_writer

from allocenv.agents.sb3.algorithms import PPOAgent
from allocenv.agents.training.baselines import BaselineResults
from allocenv.agents.training.event_file import read_scalars
from allocenv.agents.training.loop import QUIET, Hooks, Scoring, train
from allocenv.agents.training.tensorboard import PICTURE_TAG, TensorBoardWriter
from allocenv.core.reporting.score import ObjectiveLabel, Scale

OBJECTIVE_TAG = "eval_objective/vm/fragment rate, lower is better"
PPO_LOSSES = ("entropy_loss", "policy_gradient_loss", "value_loss", "approx_kl")


@pytest.fixture(autouse=True)
def _reset_file_counter(monkeypatch):
    """Keep the counter in the event files' names below ten: files from the same second are read alphabetically."""
    monkeypatch.setattr(event_file_writer, "_global_uid", event_file_writer.AtomicCounter(0))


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
    return session.hparams, set(events.Tags()["scalars"])


def constant_objective(policy):
    return {"objective": 0.25}


def late_baselines(n_polls):
    """Return a function that starts baselines, on whose scale the constant objective scores 0.5."""
    baselines = BaselineResults({"rule": {"objective": 0.0, "score": 1.0}}, "naive", "rule", Scale(naive=0.5, rule=0.0))
    return lambda: iter([BaselineResults()] * n_polls + [baselines])


@pytest.mark.slow
def test_a_run_logs_returns_losses_and_speed_and_shares_a_chart_with_its_baselines(tiny, tmp_path):
    config = tiny(total_steps=64, eval_every=16)
    train(
        config,
        tmp_path,
        scoring=Scoring(evaluate_fn=constant_objective, baselines=BaselineResults({"greedy": {"objective": 0.5}})),
        display=QUIET,
    )

    events = read_events(tmp_path)
    tags = set(events.Tags()["scalars"])
    assert {
        "rollout/vm/ep_rew_mean",
        "rollout/vm/fragment rate, lower is better",
        "time/vm/decisions_per_second",
    } <= tags
    assert not {"rollout/vm/illegal", "train/vm/clip_range"} & tags
    assert {f"train/vm/{name}" for name in PPO_LOSSES} <= tags
    assert steps(events, "train/vm/loss") == [8, 16, 24, 32]

    assert points(events, OBJECTIVE_TAG) == [(step, 0.25) for step in (0, 8, 16, 24, 32)]
    assert points(read_events(tmp_path / "~baselines/greedy"), OBJECTIVE_TAG) == [(0, 0.5), (32, 0.5)]


def test_the_score_is_the_first_chart_on_the_page(tiny, tmp_path):
    metrics = {"cost": 1.0, "objective": 0.25, "return": 2.0}
    config = tiny(total_steps=16)
    train(
        config,
        tmp_path,
        scoring=Scoring(evaluate_fn=lambda policy: metrics, baselines=late_baselines(0)),
        display=QUIET,
    )

    tags = read_events(tmp_path).Tags()

    # TensorBoard sorts its charts by the parts of their tags.
    assert min(*tags["scalars"], PICTURE_TAG, key=lambda tag: tag.split("/")) == "eval/vm/score"


def test_a_finished_run_shows_its_hyperparameters_beside_its_score(tiny, tmp_path):
    config = tiny(total_steps=16, learning_rate=0.5)
    train(config, tmp_path, scoring=Scoring(evaluate_fn=constant_objective, baselines=late_baselines(5)), display=QUIET)

    events = read_events(tmp_path)
    hparams, metric_tags = hparams_row(events)

    assert hparams["train.learning_rate"].number_value == 0.5
    assert hparams["train.figures"].string_value == "false"
    assert hparams["agent"].string_value == "ppo"
    assert metric_tags >= {"eval-summary/best_score", "summary/best_objective"}
    assert points(events, "eval-summary/best_score") == [(8, 0.5)]


def test_a_run_without_evaluations_shows_the_metrics_of_its_training_episodes(tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path, display=QUIET)

    events = read_events(tmp_path)
    _, metric_tags = hparams_row(events)

    assert {"final/vm/return", "final/vm/fragment rate, lower is better"} <= metric_tags


@pytest.mark.slow
def test_events_after_the_last_checkpoint_are_dropped_on_resume(tiny, tmp_path, monkeypatch):
    config = tiny(checkpoint_every=32)
    run_iteration = PPOAgent.run_iteration

    def crash_at_step_64(agent):
        run_iteration(agent)
        if agent.model.num_timesteps == 64:
            raise RuntimeError("power cut")

    monkeypatch.setattr(PPOAgent, "run_iteration", crash_at_step_64)
    with pytest.raises(RuntimeError):
        train(config, tmp_path, scoring=Scoring(evaluate_fn=constant_objective), display=QUIET)
    assert steps(read_events(tmp_path), "train/vm/loss") == [8, 16, 24]

    monkeypatch.setattr(PPOAgent, "run_iteration", run_iteration)
    train(config, tmp_path, scoring=Scoring(evaluate_fn=constant_objective), display=QUIET)

    events = read_events(tmp_path)
    assert steps(events, "train/vm/loss") == [8, 16, 24, 32, 40]
    assert steps(events, OBJECTIVE_TAG) == [0, 16, 32, 40]


def test_a_baseline_is_one_line_over_the_longest_run_however_often_it_is_drawn(tmp_path):
    writer = TensorBoardWriter(tmp_path, "vm", ObjectiveLabel("fragment rate"))
    for last_step in (40, 100, 60):
        writer.draw_baselines(tmp_path, BaselineResults({"greedy": {"objective": 0.5, "moves": 3.0}}), last_step)
    writer.close()

    events = read_events(tmp_path / "greedy")
    assert points(events, OBJECTIVE_TAG) == [(0, 0.5), (100, 0.5)]
    assert points(events, "eval_other/vm/moves") == [(0, 3.0), (100, 3.0)]


def test_new_baselines_replace_all_old_lines(tmp_path):
    writer = TensorBoardWriter(tmp_path, "vm", ObjectiveLabel("fragment rate"))
    writer.draw_baselines(
        tmp_path, BaselineResults({"greedy": {"objective": 0.5}, "first_fit": {"objective": 0.75}}), 10
    )
    writer.draw_baselines(tmp_path, BaselineResults({"greedy": {"objective": 0.25}}), 10)

    assert points(read_events(tmp_path / "greedy"), OBJECTIVE_TAG) == [(0, 0.25), (10, 0.25)]
    assert read_events(tmp_path / "first_fit").Tags()["scalars"] == []


@pytest.mark.slow
def test_every_evaluation_gets_one_score_even_if_the_baselines_are_late_and_the_run_is_resumed(tiny, tmp_path):
    for total_steps in (32, 64):
        config = tiny(total_steps=total_steps, eval_every=16)
        train(
            config,
            tmp_path,
            scoring=Scoring(evaluate_fn=constant_objective, baselines=late_baselines(2)),
            display=QUIET,
        )

    assert points(read_events(tmp_path), "eval/vm/score") == [(step, 0.5) for step in (0, 8, 16, 24, 32)]


def test_an_evaluation_with_invalid_episodes_has_no_score(tiny, tmp_path):
    results = iter([{"objective": 0.0, "return": 0.0, "invalid": 0.5}, {"objective": 0.25}])
    config = tiny(total_steps=16)

    train(
        config,
        tmp_path,
        scoring=Scoring(evaluate_fn=lambda policy: next(results), baselines=late_baselines(0)),
        display=QUIET,
    )

    assert points(read_events(tmp_path), "eval/vm/score") == [(8, 0.5)]


def test_a_gain_is_shown_with_its_natural_sign(tmp_path):
    writer = TensorBoardWriter(tmp_path, "task", ObjectiveLabel("net value", higher_is_better=True))
    writer.record_evaluation({"objective": -74.5})
    writer.flush(0)
    writer.draw_baselines(tmp_path / "baselines", BaselineResults({"greedy": {"objective": -60.0}}), 10)

    tag = "eval_objective/task/net value, higher is better"
    assert points(read_events(tmp_path), tag) == [(0, 74.5)]
    assert points(read_events(tmp_path / "baselines/greedy"), tag) == [(0, 60.0), (10, 60.0)]


def test_a_very_low_score_does_not_squeeze_the_chart(tmp_path):
    writer = TensorBoardWriter(tmp_path, "voting", ObjectiveLabel("cost"))

    writer.record_scores({0: -90.0, 10: -0.5, 20: 1.25})
    writer.close()

    assert [event.value for event in read_scalars(tmp_path, "eval/voting/score")] == [-1.0, -0.5, 1.25]


def test_the_settings_of_a_callback_join_ours(tiny, tmp_path):
    class RecordJob(BaseCallback):
        def _on_training_start(self):
            self.logger.record("hparams", HParam({"job": 7}, {"eval/score": 0.0}), exclude="stdout")

        def _on_step(self):
            return True

    train(tiny(total_steps=16), tmp_path, hooks=Hooks(callback=RecordJob()), display=QUIET)

    hparams, _ = hparams_row(read_events(tmp_path))

    assert {"job", "train.learning_rate"} <= set(hparams)
