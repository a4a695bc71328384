"""A chart shows what its name says, in the event files of a live run, a resumed one and several seeds."""

import os
import re
from pathlib import Path
from statistics import fmean
from urllib.parse import parse_qs, urlsplit

import pytest
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

import allocenv
from allocenv.agents.training.event_file import event_files, read_scalars
from allocenv.agents.training.loop import QUIET, Hooks, Scoring, train
from allocenv.agents.training.tensorboard import GUIDE_TAG, TENSORBOARD_URL, TensorBoardWriter
from allocenv.core.reporting.score import ObjectiveLabel
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS


def values(folder, prefix):
    return [event.value for event in read_scalars(Path(folder), prefix)]


def colour_group(run):
    """Return what TensorBoard groups a run by, at the address that `train` prints."""
    (grouping,) = parse_qs(urlsplit(TENSORBOARD_URL).query)["runColorGroup"]
    return re.search(grouping.removeprefix("regex:"), run.replace("/", os.sep)).groups()


@pytest.mark.slow
@pytest.mark.parametrize("agent", ["maskable_ppo", "two_stage"])
def test_lengths_and_speeds_count_decisions(tiny, tmp_path, monkeypatch, agent):
    class Clock:
        """Each iteration takes one second."""

        perf_counter = iter(range(1_000)).__next__

    monkeypatch.setattr("allocenv.agents.training.loop.time", Clock)
    train(tiny(agent, total_steps=128), tmp_path, display=QUIET)

    speeds = read_scalars(tmp_path, "time/vm/decisions_per_second")
    assert 1 <= max(values(tmp_path, "rollout/vm/ep_len_mean")) <= 4  # an episode has at most four moves
    assert sum(event.value for event in speeds) == speeds[-1].step


@pytest.mark.slow
def test_the_value_loss_is_the_critics_squared_error_although_a_graph_minimises_another(tiny, tmp_path, monkeypatch):
    errors, losses = [], []
    value_loss = allocenv.PPO.value_loss

    def watched_loss(model, batch):
        errors.append((batch.returns - batch.values).square().mean().item())
        losses.append(value_loss(model, batch).item())
        return value_loss(model, batch)

    config = tiny("graph", total_steps=1)
    monkeypatch.setattr(allocenv.PPO, "value_loss", watched_loss)
    train(config, tmp_path, display=QUIET)

    assert values(tmp_path, "train/vm/value_loss") == pytest.approx([fmean(errors)])
    assert values(tmp_path, "train/vm/relative_value_loss") == pytest.approx([fmean(losses)])
    assert fmean(errors) != pytest.approx(fmean(losses))


@pytest.mark.slow
def test_a_live_run_shows_each_iteration_as_it_ends(tiny, tmp_path):
    seen = []

    def look(agent):
        seen.append([event.step for event in read_scalars(tmp_path, "train/vm/loss")])

    scoring = Scoring(evaluate_fn=lambda policy: {"objective": 0.25})
    train(tiny(total_steps=48), tmp_path, scoring=scoring, hooks=Hooks(iteration_callback=look), display=QUIET)

    assert seen == [[], [8], [8, 16]]


def test_a_resumed_run_continues_the_curve_of_a_renamed_objective(tmp_path):
    old = TensorBoardWriter(tmp_path, "budget", ObjectiveLabel("value per 100 rollouts", True))
    for step in (0, 10, 20):
        old.record_evaluation({"objective": -step})
        old.flush(step)
    old.close()

    for resumed_at, step in ((10, 30), (30, 40)):
        writer = TensorBoardWriter(tmp_path, "budget", ObjectiveLabel("value per unit of tokens", True))
        writer.resume_at(resumed_at)
        writer.record_evaluation({"objective": -step})
        writer.flush(step)
        writer.close()

    assert values(tmp_path, "eval_objective/budget/value per unit of tokens") == [0, 10, 30, 40]


@pytest.mark.slow
def test_seeds_and_problems_share_the_colours_of_their_roles(tmp_path):
    for problem in ("vm", "budget"):
        overrides = SHORT_TRAINING | SMALL_PARAMS[problem] | {"name": "mine"}
        result = allocenv.train(f"{problem}/ppo", overrides=overrides, seeds=2, out=tmp_path, progress=False)
    runs = [folder.relative_to(tmp_path).as_posix() for folder in tmp_path.rglob("*") if event_files(folder)]

    def groups(word):
        assert {run.partition("/")[0] for run in runs if word in run} == {"vm", "budget"}
        return {colour_group(run) for run in runs if word in run}

    roles = [groups(word) for word in ("/mine-seed", "/best_heuristic-", "/naive-")]
    assert [len(role) for role in roles] == [1, 1, 1]
    assert len({colour_group("vm/ppo/other-seed0"), colour_group("task/~baselines/bound")}.union(*roles)) == 5

    first, second = (EventAccumulator(str(run.folder)).Reload() for run in result.runs)
    assert first.Tags()["scalars"] == second.Tags()["scalars"]
    (guide,) = first.Tensors(f"{GUIDE_TAG}/text_summary")
    assert b"mean group size" in guide.tensor_proto.string_val[0]
