"""`watch` animates an agent beside the naive baseline, on a typical instance, and needs no options."""

import io
from functools import partial
from itertools import pairwise
from pathlib import Path

import numpy as np
import pytest
from PIL import Image, ImageSequence

import allocenv
from allocenv.core.reporting.rows import Row
from allocenv.evaluation.report.html import render_report
from allocenv.evaluation.running import watching
from allocenv.evaluation.running.drawing import typical_rows
from allocenv.problems.registry import built_in_names
from allocenv.utils.display.plotting import name_figure
from tests.support.own_files import copy_own_files
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS


@pytest.fixture(autouse=True)
def titles(monkeypatch, tmp_path):
    """The titles that the frames get. There are only three frames, since drawing is slow."""
    recorded = []

    def record(figure, title):
        recorded.append(title)
        name_figure(figure, title)

    monkeypatch.setattr(watching, "name_figure", record)
    monkeypatch.setattr(allocenv, "watch", partial(allocenv.watch, frames=3))
    monkeypatch.chdir(tmp_path)
    return recorded


def halves_of(gif):
    """Return the left half of each frame, and the right half of each."""
    with Image.open(io.BytesIO(gif)) as image:
        frames = [np.array(frame.convert("L"), dtype=int) for frame in ImageSequence.Iterator(image)]
    return np.split(np.array(frames), 2, axis=2)


def row_of(method, instance, objective, legal=True):
    return Row(method, instance, 0.0, objective, -np.inf, 1, legal, 0.0, 0.0)


@pytest.mark.parametrize("sign", [1, -1])
def test_an_easy_instance_with_the_mean_gain_but_a_huge_percentage_is_not_typical(sign):
    costs = {"easy": (1, 6), "usual": (93, 100), "hard": (97, 100)}
    rows = [row_of("agent", label, sign * own) for label, (own, _) in costs.items()]
    rows += [row_of("naive", label, sign * other) for label, (_, other) in costs.items()]

    assert typical_rows(rows, "agent", "naive")[0].instance == "usual"


def test_the_instance_is_neither_the_best_case_nor_one_of_many_ties():
    costs = {"a": (1, 9), "b": (4, 4), "c": (7, 9), "d": (0, 0), "e": (8, 8)}
    rows = [row_of("agent", label, own) for label, (own, _) in costs.items()]
    rows += [row_of("naive", label, other) for label, (_, other) in costs.items()]

    assert typical_rows(rows, "agent", "naive") == [row for row in rows if row.instance == "c"]


def test_a_baseline_without_a_valid_episode_is_left_out():
    rows = [row_of("agent", "a", 1), row_of("naive", "a", 0, legal=False)]

    assert typical_rows(rows, "agent", "naive") == rows[:1]


@pytest.mark.slow
@pytest.mark.parametrize("name", built_in_names())
def test_both_episodes_of_every_problem_move_on_in_each_frame(name, titles):
    small_params = SMALL_PARAMS | {"vm": {"max_moves": 4}}  # on a few machines, greedy hardly moves
    animation = allocenv.watch(name, params=small_params[name.partition("/")[0]])

    assert titles[0].startswith("The pretrained agent on ")
    assert " (naive) on " in titles[1]
    for frames in halves_of(animation.gif):
        assert len(frames) == 3
        assert all(np.abs(before - after).max() > 100 for before, after in pairwise(frames))


@pytest.mark.slow
def test_the_command_shows_a_run_and_names_its_file(succeeds, titles):
    allocenv.train("budget/maskable_ppo", overrides=SHORT_TRAINING | SMALL_PARAMS["budget"], progress=False)

    out = succeeds("watch", "runs")

    (file,) = Path("out").iterdir()
    assert file.suffix == ".gif"
    assert f"Written: {file}" in out
    assert "(your agent)" in titles[0]


@pytest.mark.slow
def test_a_problem_without_a_pretrained_agent_shows_its_best_heuristic(succeeds, titles, tmp_path, monkeypatch):
    copy_own_files(tmp_path, monkeypatch)

    succeeds("watch", "packing:Packing")

    assert "(heuristic)" in titles[0]
    assert titles[1].startswith("random (naive)")
    assert Path("out/packing-Packing.gif").is_file()


@pytest.mark.slow
def test_an_agent_that_fails_gets_one_line():
    def agent(obs):
        if obs["context"].any():
            raise KeyError("no such column")
        return 0

    with pytest.raises(allocenv.UserError, match=r"has finished no episode.*no such column"):
        allocenv.watch("budget", agent, **SMALL_PARAMS["budget"])


def test_several_problems_are_refused():
    with pytest.raises(allocenv.UserError, match="Name one run or problem"):
        allocenv.watch(["vm", "task"])


def test_the_command_writes_only_a_gif(fails):
    assert "ends in .gif" in fails("watch", "vm", "--out", "notes.txt")


def test_a_notebook_and_a_report_show_the_animation_with_its_caption():
    animation = allocenv.Animation("vm", "<mine> wins", b"GIF89a")

    for page in (animation._repr_html_(), render_report([], animation=animation)):
        assert 'src="data:image/gif;base64,R0lGODlh"' in page
        assert "&lt;mine&gt; wins" in page


@pytest.mark.slow
@pytest.mark.parametrize("order", [1, -1])
def test_the_best_of_several_agents_is_shown(order):
    def stop_at_once(observation):
        return int(np.flatnonzero(observation["action_mask"])[-1])

    agents = dict([("idle", stop_at_once), ("busy", "look_ahead")][::order])

    assert allocenv.watch("vm", agents, progress=False, n_pms=8, max_moves=3).caption.startswith("busy ")
