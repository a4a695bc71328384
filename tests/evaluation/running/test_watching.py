"""`watch` animates an agent on a typical instance, beside a chart that compares it with its baselines."""

import io
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path

import numpy as np
import pytest
from matplotlib.figure import Figure
from PIL import Image, ImageSequence

import allocenv
from allocenv.core.reporting.charts import AGENT_LINE, HEURISTIC_LINE, NAIVE_LINE
from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation.running import drawing
from allocenv.evaluation.running.drawing import typical_rows
from allocenv.evaluation.running.objective_chart import INCHES, Line, ObjectiveChart
from allocenv.problems.registry import built_in_names, split_form
from allocenv.utils.display.plotting import DPI, name_figure
from allocenv.utils.notes import Note, Weight
from tests.support.notes import words
from tests.support.own_files import copy_own_files
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS


@pytest.fixture(autouse=True)
def titles(monkeypatch, tmp_path):
    """The titles that the frames get. There are only three frames, since drawing is slow."""
    recorded = []

    def record(figure, title):
        recorded.append(title)
        name_figure(figure, title)

    monkeypatch.setattr(drawing, "name_figure", record)
    monkeypatch.setattr(allocenv, "watch", partial(allocenv.watch, frames=3))
    monkeypatch.chdir(tmp_path)
    return recorded


@pytest.fixture
def charts(monkeypatch):
    """The charts that are drawn, each with its `lines` and the `moments` at which its cursor has stood."""
    recorded = []

    class RecordedChart(ObjectiveChart):
        def __init__(self, lines, *arguments):
            super().__init__(lines, *arguments)
            self.lines = lines
            self.moments = []
            recorded.append(self)

        def pixels_at(self, time, cost):
            self.moments.append((time, cost))
            return super().pixels_at(time, cost)

    monkeypatch.setattr(drawing, "ObjectiveChart", RecordedChart)
    return recorded


def halves_of(gif):
    """Return the picture of each frame, and the chart of each."""
    with Image.open(io.BytesIO(gif)) as image:
        frames = [np.array(frame.convert("L"), dtype=int) for frame in ImageSequence.Iterator(image)]
    return np.split(np.array(frames), [-round(INCHES[0] * DPI)], axis=2)


def row_of(method, instance, objective, legal=True):
    return Row(method, instance, 0.0, objective, -np.inf, 1, legal, 0.0, 0.0)


@pytest.mark.parametrize("sign", [1, -1])
def test_an_easy_instance_with_the_mean_gain_but_a_huge_percentage_is_not_typical(sign):
    costs = {"easy": (1, 6), "usual": (93, 100), "hard": (97, 100)}
    rows = [row_of("agent", label, sign * own) for label, (own, _) in costs.items()]
    rows += [row_of("naive", label, sign * other) for label, (_, other) in costs.items()]

    assert typical_rows(rows, "agent", ["naive"])[0].instance == "usual"


def test_the_instance_is_neither_the_best_case_nor_one_of_many_ties():
    costs = {"a": (1, 9), "b": (4, 4), "c": (7, 9), "d": (0, 0), "e": (8, 8)}
    rows = [row_of("agent", label, own) for label, (own, _) in costs.items()]
    rows += [row_of("naive", label, other) for label, (_, other) in costs.items()]

    assert typical_rows(rows, "agent", ["naive"]) == [row for row in rows if row.instance == "c"]


def test_the_instance_is_typical_against_the_heuristic_too():
    costs = {"lucky": (50, 56, 100), "unlucky": (50, 48, 100), "usual": (50, 52, 101), "easy": (50, 52, 99)}
    rows = [
        row_of(method, label, cost)
        for label, of_instance in costs.items()
        for method, cost in zip(("agent", "rule", "naive"), of_instance, strict=True)
    ]
    rows += [row_of(method, "far", cost) for method, cost in (("agent", 50), ("rule", 52), ("naive", 90))]
    rows += [row_of(method, "near", cost) for method, cost in (("agent", 50), ("rule", 52), ("naive", 110))]

    assert typical_rows(rows, "agent", ["naive"])[0].instance == "lucky"
    assert typical_rows(rows, "agent", ["rule", "naive"])[0].instance in ("usual", "easy")


@pytest.mark.parametrize("sign", [1, -1])
def test_the_instance_never_reverses_the_verdict_on_the_heuristic(sign):
    leads = {"nearest": -1, "far ahead": 20, "far behind": -12, "ahead": 9, "behind": -8}
    rows = [row_of("agent", label, 100 - sign * lead) for label, lead in leads.items()]
    rows += [row_of("rule", label, 100) for label in leads]

    assert typical_rows(rows, "agent", ["rule"])[0].instance == "ahead"


def test_an_episode_that_ends_at_once_is_not_typical():
    rows = [row_of("agent", "idle", 5), replace(row_of("agent", "busy", 4), decisions=9), row_of("agent", "behind", 6)]
    rows += [row_of("rule", label, 5) for label in ("idle", "busy", "behind")]

    assert typical_rows(rows, "agent", ["rule"])[0].instance == "busy"


def test_a_baseline_without_a_valid_episode_is_left_out():
    rows = [row_of("agent", "a", 1), row_of("naive", "a", 0, legal=False)]

    assert typical_rows(rows, "agent", ["naive"]) == rows[:1]


@pytest.mark.slow
@pytest.mark.parametrize("name", built_in_names())
def test_the_picture_and_the_chart_of_every_problem_move_on_in_each_frame(name, titles, charts):
    small_params = SMALL_PARAMS | {"vm": {"max_moves": 4}}  # on a few machines, greedy hardly moves
    small_params["budget/rounds"] = SMALL_PARAMS["budget/rounds"] | {"updates": 6}  # only an update changes its picture
    animation = allocenv.watch(name, params=small_params[split_form(name)[0]])

    assert titles[0].startswith("The pretrained agent on ")
    for frames in halves_of(animation.gif):
        assert len(frames) == 3
        assert all(np.abs(before - after).max() > 100 for before, after in pairwise(frames))

    (chart,) = charts
    shown_times = [time for time, _ in chart.moments]
    assert shown_times[0] > chart.lines[0].times[0]  # until then, most pictures are empty
    assert shown_times[-1] == chart.lines[0].times[-1]

    assert [line.style for line in chart.lines] == [AGENT_LINE, HEURISTIC_LINE, NAIVE_LINE]
    for line in chart.lines:
        method, _, result = line.label.partition(": ends at ")
        assert f"{result} for {method}" in animation.caption
        assert chart.objective.natural(line.costs[-1]) == pytest.approx(float(result), rel=1e-3, abs=1e-4)
        assert (np.diff(line.times) >= 0).all()


@pytest.mark.slow
@pytest.mark.parametrize(("name", "metric"), [("vm", "moves"), ("task", "time")])
def test_the_cursor_stands_at_the_moment_that_the_picture_shows(name, metric, charts, monkeypatch):
    pictured = []

    def record_moment(problem, state, row):
        pictured.append((problem.metrics(state, row)[metric], problem.cost(state, row)))
        return Figure()

    monkeypatch.setattr(allocenv.PROBLEMS[name], "render_figure", record_moment)
    allocenv.watch(name, params=SMALL_PARAMS[name])

    assert len(set(pictured)) > 1
    assert charts[0].moments == pictured


@pytest.mark.slow
def test_an_episode_with_fewer_decisions_than_frames_opens_after_the_first(charts):
    allocenv.watch("vm", frames=21, n_pms=8, max_moves=2)

    assert [n_moves for n_moves, _ in charts[0].moments] == [1, 2]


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

    out = succeeds("watch", "packing:Packing")

    assert "(best heuristic)" in titles[0]
    assert "random (naive)" in " ".join(out.split())
    assert Path("out/packing-Packing.gif").is_file()


@pytest.mark.slow
def test_a_long_name_does_not_cut_off_the_result_in_the_legend():
    label = "two_stage-seed0 [learning_rate=0.001, gamma=0.9] (your agent): ends at 0.4146"
    line = Line(label, AGENT_LINE, times=np.arange(2.0), costs=np.ones(2))

    pixels = ObjectiveChart([line], ObjectiveLabel(), "moves").pixels_at(0.0, 1.0)

    assert pixels[:, -6:].min() == 255


@pytest.mark.slow
def test_a_heuristic_is_shown_even_if_the_naive_baseline_is_as_good():
    caption = allocenv.watch("vm", progress=False, n_pms=6, max_moves=1).caption

    assert "(best heuristic)" in caption
    assert "greedy (naive)" in caption


@pytest.mark.slow
def test_the_command_says_that_the_weights_are_untrained(succeeds):
    run = allocenv.train("budget/maskable_ppo", overrides=SHORT_TRAINING | SMALL_PARAMS["budget"], progress=False)
    first_checkpoint = min((run / "checkpoints").glob("step*"))

    assert "its initial weights" in succeeds("watch", first_checkpoint)
    assert "Caution" not in succeeds("watch", run / "checkpoints" / "last")


@pytest.mark.slow
def test_only_the_cautions_about_the_agent_that_is_shown_are_given():
    """The pretrained agent was trained for the fragment rate."""
    agents = {"first": "vm_vmr2l", "second": "vm_vmr2l"}

    animation = allocenv.watch("vm", agents, progress=False, objective="cpu:32x2", n_pms=6, max_moves=2)

    (shown,) = (name for name in agents if f"{name} (your agent)" in animation.caption)
    assert [name for name in agents if name in words(animation.notes)] == [shown]


@pytest.mark.slow
@pytest.mark.parametrize("method", ["page_value", "heat", "slow_only"])
def test_a_baseline_is_shown_by_its_name(method, titles):
    allocenv.watch("storage", method, progress=False, **SMALL_PARAMS["storage"])

    assert titles[0].startswith(f"{method} (")


def test_a_baseline_that_cannot_play_is_refused_with_the_reason(fails):
    assert "--agent: readahead cannot play where loop is closed" in fails("watch", "storage", "--agent", "readahead")


def test_an_agent_that_fails_gets_one_line():
    def agent(obs):
        if obs["context"].any():
            raise KeyError("no such column")
        return 0

    with pytest.raises(allocenv.UserError, match=r"has finished no episode.*no such column"):
        allocenv.watch("budget", agent, **SMALL_PARAMS["budget"])


def test_an_agent_alone_is_asked_for_its_problem():
    with pytest.raises(allocenv.UserError, match="Name the problem first"):
        allocenv.watch(allocenv.load("budget_two_stage"))


def test_several_problems_are_refused():
    with pytest.raises(allocenv.UserError, match="Name one run or problem"):
        allocenv.watch(["vm", "task"])


def test_the_command_writes_only_a_gif(fails):
    assert "ends in .gif" in fails("watch", "vm", "--out", "notes.txt")


def test_a_notebook_shows_the_animation_with_its_caption():
    animation = allocenv.Animation("vm", "<mine> wins", b"GIF89a", (Note("it is untrained.", Weight.CAUTION),))

    assert 'src="data:image/gif;base64,R0lGODlh"' in animation._repr_html_()
    assert "&lt;mine&gt; wins<br>Caution: it is untrained." in animation._repr_html_()


@pytest.mark.slow
@pytest.mark.parametrize("order", [1, -1])
def test_the_best_of_several_agents_is_shown(order):
    def stop_at_once(observation):
        return int(np.flatnonzero(observation["action_mask"])[-1])

    agents = dict([("idle", stop_at_once), ("busy", "look_ahead")][::order])

    assert "for busy (your agent)" in allocenv.watch("vm", agents, progress=False, n_pms=8, max_moves=3).caption
