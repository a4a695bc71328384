"""The README's figure of the room on the benchmark shows what the stored leaderboard holds."""

import pytest

import allocenv
from docs import draw_room

#: What docs/pictures/room.png says. If this changes, run `python docs/draw_room.py`, and check the README's sentences.
STORED_LABELS = {
    "missions-projects": "0.47 behind a search",
    "missions-robots": "0.39 behind a search",
    "missions-technicians": "0.26 behind a search",
    "vm-plain": "0.18 behind a search",
    "task-members": "0.15 behind the heuristic",
    "vm-chunks": "0.12 behind a search",
    "vm-gpus": "0.09 behind a search",
}

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def axes():
    return draw_room.draw(draw_room.read_rooms()).axes[0]


def tasks_of(axes):
    return [label.get_text() for label in axes.get_yticklabels()]


def test_the_stored_picture_is_up_to_date(axes):
    labels = [text.get_text() for text in axes.texts]

    assert dict(zip(tasks_of(axes), labels, strict=False)) == STORED_LABELS


def test_the_markers_and_the_bars_are_the_scores_of_the_leaderboard(axes):
    results = allocenv.benchmark(leaderboard=True)
    scores = results.to_pandas().query("track == 'synthetic'").pivot_table("score", "task", "algorithm")
    tasks = tasks_of(axes)
    assert sorted(tasks) == sorted(scores.index)

    lines = {line.get_label(): line for line in axes.lines}
    for name, style in draw_room.MARKERS.items():
        assert lines[style["label"]].get_xdata() == pytest.approx(scores[name][tasks].tolist())

    bars = dict(zip(tasks, axes.patches, strict=False))
    for task in tasks:
        best_learner = scores.loc[task].max()
        rival = max(results.anchors[task]["synthetic"].search or 1, 1)
        if task in bars:
            assert bars[task].get_bbox().intervalx == pytest.approx([best_learner, rival])
        else:
            assert rival - best_learner < draw_room.MIN_GAP
