"""Draw the README's figure of the room that is left on the benchmark: `python docs/draw_room.py`.

It reads the stored leaderboard, and trains nothing.
"""

from pathlib import Path
from statistics import fmean
from typing import NamedTuple

from matplotlib.figure import Figure

import allocenv
from allocenv.core.reporting.charts import GAINED, HEURISTIC_LINE, WASTED
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import write_atomically

FILE = Path(__file__).parent / "pictures" / "room.png"

HEURISTIC_SCORE = 1.0
MIN_GAP = 0.05  # a smaller one is within the noise of a test set

#: The three best learners of the leaderboard. Gaps are measured from the best of all learners, whether drawn or not.
MARKERS = {
    "two_stage": {"label": "our two-stage agent", "marker": "o", "color": GAINED, "zorder": 4},
    "maskable_ppo": {"label": "SB3's MaskablePPO", "marker": "^", "color": "#cc79a7", "zorder": 3},
    "linear_policy": {"label": "a linear policy", "marker": "s", "color": "#009e73", "zorder": 2},
}


class Room(NamedTuple):
    """The mean scores of the learners on a task, and the best method that neither learns nor sees the future."""

    task: str
    scores: dict[str, float]
    rival: str
    rival_score: float

    @property
    def gap(self) -> float:
        """The rival's lead over the best learner; negative if a learner is ahead."""
        return self.rival_score - max(self.scores.values())


def read_rooms() -> list[Room]:
    """Return the room on each task of the stored leaderboard, the largest gap first."""
    results = allocenv.benchmark(leaderboard=True)

    rooms = []
    for task in results.tasks:
        scores = {name: fmean(results.task_scores(name, task.name).values()) for name in results.algorithms}
        search_score = results.anchors[task.name][SYNTHETIC].search
        if search_score is not None and search_score > HEURISTIC_SCORE:
            rooms.append(Room(task.name, scores, "a search", search_score))
        else:
            rooms.append(Room(task.name, scores, "the heuristic", HEURISTIC_SCORE))
    return sorted(rooms, key=lambda room: room.gap, reverse=True)


def draw(rooms: list[Room]) -> Figure:
    """Return a chart with a row for each task, in which a bar reaches from the best learner to its rival."""
    figure = Figure(figsize=(8.8, 4.4), layout="constrained")
    axes = figure.add_subplot()
    rows = range(len(rooms))

    for name, style in MARKERS.items():
        axes.plot([room.scores[name] for room in rooms], rows, linestyle="none", **style)
    axes.axvline(HEURISTIC_SCORE, label="the best heuristic", zorder=1, **HEURISTIC_LINE)

    open_rooms = [room for room in rooms if room.gap >= MIN_GAP]  # they come first
    bars = axes.barh(
        range(len(open_rooms)),
        [room.gap for room in open_rooms],
        left=[room.rival_score - room.gap for room in open_rooms],
        height=0.55,
        color=WASTED,
        zorder=0,
        label="how far the best learner is behind",
    )
    axes.bar_label(bars, [f"{room.gap:.2f} behind {room.rival}" for room in open_rooms], padding=5, fontsize=9)

    axes.use_sticky_edges = False
    axes.set_yticks(rows, [room.task for room in rooms])
    axes.set_ylim(len(rooms) - 0.4, -0.6)
    axes.set_xlim(right=1.15 * max(room.rival_score for room in rooms))  # leaves space for the labels
    axes.set_xlabel("score on synthetic test data, mean of five seeds (0 is the naive baseline)")
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(frameon=False, loc="lower right")
    return figure


def main() -> None:
    rooms = read_rooms()
    write_atomically(FILE, to_png(draw(rooms)))

    gaps = [room.gap for room in rooms if room.gap >= MIN_GAP]
    print(f"On {len(gaps)} of {len(rooms)} tasks, every learner is behind, by {min(gaps):.2f} to {max(gaps):.2f}.")


if __name__ == "__main__":
    main()
