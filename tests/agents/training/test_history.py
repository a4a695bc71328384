"""A run stands for its last checkpoint, unless an earlier one is clearly better."""

import signal
from dataclasses import replace

import numpy as np
import pytest

import allocenv
from allocenv.agents.training.event_file import read_scalars
from allocenv.agents.training.history import ValidationHistory
from allocenv.agents.training.loop import QUIET, Hooks, Scoring, train
from allocenv.agents.training.validation import MeanMetrics

DIFFICULTY = 100.0 * np.arange(10)  # it hides every difference from a test that is not paired
NOISE = np.linspace(-1.0, 1.0, 10)


def metrics_of(objectives, invalid=0.0):
    return MeanMetrics({"objective": np.mean(objectives), "invalid": invalid, "return": 0.0}, objectives)


def history_of(curve):
    history = ValidationHistory()
    for step, objectives in enumerate(curve):
        history.add(step, step, metrics_of(objectives))
    return history


def evaluator_of(curve):
    results = map(metrics_of, curve)
    return lambda policy: next(results)


def test_luck_seldom_chooses_among_many_equal_checkpoints():
    curves = np.random.default_rng(0).normal(DIFFICULTY, 1.0, (200, 25, 10))

    assert np.mean([history_of(curve).prefer_last for curve in curves]) >= 0.95


def test_a_slow_decline_is_noticed_although_no_single_step_is_clear():
    curve = [DIFFICULTY + 0.1 * step + step % 2 * NOISE for step in range(20)]

    assert history_of(curve[-2:]).prefer_last
    assert not history_of(curve).prefer_last
    assert history_of([*curve, curve[1]]).prefer_last


@pytest.mark.parametrize("level", [10.0, -10.0])
@pytest.mark.parametrize(("losses", "stands"), [([11.0, 0, 0, 0], False), ([2.7], False), ([1.0, 0, 0, 0], True)])
def test_a_checkpoint_that_is_far_behind_does_not_stand_for_lack_of_significance(level, losses, stands):
    best = np.full(len(losses), level)

    assert history_of([best, best + losses]).prefer_last == stands


@pytest.mark.parametrize("last", [metrics_of([1.0], invalid=1.0), metrics_of([np.nan])])
def test_a_failed_validation_loses_even_on_one_instance(last):
    history = history_of([[2.0]])
    history.add(1, 1, last)

    assert not history.prefer_last


def test_no_magnitude_of_a_cost_stands_for_an_invalid_episode():
    history = history_of([[5e15]])
    history.add(1, 1, metrics_of([1.0], invalid=0.5))

    assert history.chosen_rank == (0.0, 5e15)
    assert history.chosen_rank.is_valid


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "last", "step", "message"),
    [
        ([1.0], [1.03125], 16, ""),
        ([1.0], [1.0], 16, ""),  # the last checkpoint needs no explanation
        (DIFFICULTY, DIFFICULTY + NOISE + 1, 0, "after 0 decisions, which is better than the last"),
    ],
)
def test_load_the_messages_and_tensorboard_agree_on_the_choice(first, last, step, message, tiny, tmp_path, capsys):
    train(tiny(total_steps=16, keep_checkpoints=1), tmp_path, scoring=Scoring(evaluate_fn=evaluator_of([first, last])))

    assert allocenv.load(tmp_path).checkpoint.step == step
    last_line = capsys.readouterr().err.splitlines()[-1]
    assert message in last_line if message else last_line == "vm  0% of 8 decisions"
    assert read_scalars(tmp_path, "summary")[-1].value == np.mean(last if step else first)
    assert allocenv.load(tmp_path / "checkpoints" / "step-0000000000").checkpoint.step == 0


@pytest.mark.slow
@pytest.mark.parametrize(("decline", "chosen_steps"), [(0.1, [32, 48, 64]), (1.0, [0, 0, 0])])
def test_stops_do_not_change_the_choice(decline, chosen_steps, tiny, tmp_path):
    def stop_from_step_32(agent):
        if agent.steps_done >= 32:
            signal.raise_signal(signal.SIGINT)

    config = tiny(total_steps=64, eval_every=32, keep_checkpoints=1)
    evaluate = evaluator_of([DIFFICULTY, DIFFICULTY + NOISE + decline, DIFFICULTY - NOISE + decline])

    for step in chosen_steps:
        train(
            config,
            tmp_path,
            scoring=Scoring(evaluate_fn=evaluate),
            hooks=Hooks(iteration_callback=stop_from_step_32),
            display=QUIET,
        )
        assert allocenv.load(tmp_path).checkpoint.step == step


@pytest.mark.slow
@pytest.mark.parametrize(("costs", "step"), [([2.0, 2.02, 2.01], 0), ([2.0, 1.98, 2.01], 16), ([2.0, 1.98, 1.99], 32)])
def test_a_fine_tuning_never_ends_behind_its_start_even_on_one_instance(costs, step, tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path / "start", display=QUIET)
    config = replace(tiny(total_steps=32, eval_every=16), init=str(tmp_path / "start"))

    train(
        config, tmp_path / "tuned", scoring=Scoring(evaluate_fn=evaluator_of([cost] for cost in costs)), display=QUIET
    )

    assert allocenv.load(tmp_path / "tuned").checkpoint.step == step


@pytest.mark.slow
def test_nor_does_it_after_a_resume(tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path / "start", display=QUIET)

    for total_steps, costs in ((16, [2.0, 2.02]), (32, [2.01])):
        config = replace(tiny(total_steps=total_steps, eval_every=16), init=str(tmp_path / "start"))
        train(
            config,
            tmp_path / "tuned",
            scoring=Scoring(evaluate_fn=evaluator_of([cost] for cost in costs)),
            display=QUIET,
        )

    assert allocenv.load(tmp_path / "tuned").checkpoint.step == 0
