"""Show whether our agent and the linear policy go on learning beyond the benchmark's budget.

    python -m benchmarks.scaling          # only the page and the picture, from the stored runs
    python -m benchmarks.scaling FOLDER   # first carry out the runs that are missing or stale; all take three CPU hours

Each point is a training of its own, whose learning rate decays over its whole length. Those with a single budget are
the leaderboard's.
"""

import argparse
import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from itertools import product
from pathlib import Path

import numpy as np
from matplotlib.figure import Figure

from allocenv.core.reporting.charts import COLOURS, DARK
from allocenv.evaluation.suite.anchors import stored_anchors
from allocenv.evaluation.suite.records import Record
from allocenv.evaluation.suite.tables import STALE
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.io import read_json_object, write_atomically
from allocenv.utils.plotting import to_png
from allocenv.utils.provenance import provenance
from allocenv.utils.validation import convert
from benchmarks.cells import Board, Cell, fresh_seeds, run_cell
from benchmarks.pages import ROOT, STORED, replace_table

ALGORITHMS = ("two_stage", "linear_policy")
TASK_NAMES = ("vm-chunks", "missions-robots")
SEEDS_BY_BUDGET = {4: 2, 16: 1}
BUDGETS = (1, *SEEDS_BY_BUDGET)

PAGE = ROOT / "docs" / "benchmark.md"
PICTURE = ROOT / "docs" / "pictures" / "scaling.png"
RESULTS_FILE = STORED / "scaling.json"


@dataclass(frozen=True)
class Point:
    """The runs of one algorithm on one task with one budget."""

    cell: Cell
    budget: int
    seeds: list[int]
    costs: list[float]  # each seed's mean on the synthetic test set, so that they can be scored against any anchors
    cpu_seconds: float  # of one training, on average

    @classmethod
    def of(cls, cell: Cell, budget: int, records: Sequence[Record]) -> "Point":
        costs = [float(record.instance_costs(SYNTHETIC).mean()) for record in records]
        cpu_seconds = float(np.mean([record.cpu_seconds or 0.0 for record in records]))
        return cls(cell, budget, [record.seed for record in records], costs, cpu_seconds)

    @property
    def scores(self) -> list[float]:
        return list(map(stored_anchors()[self.cell.task][SYNTHETIC].score, self.costs))


def stored_points() -> list[Point]:
    """Return the points beyond a single budget, without those of a task that has changed."""
    if not RESULTS_FILE.exists():
        return []

    points = convert(read_json_object(RESULTS_FILE)["points"], list[Point], str(RESULTS_FILE))
    return [point for point in points if "task" not in point.cell.changes]


def line(algorithm: str, task: str) -> list[Point]:
    """Return the points of an algorithm on a task, in the order of their budgets."""
    board = Board.read()
    (cell,) = (cell for cell in board.cells if (cell.algorithm, cell.task) == (algorithm, task))
    first = Point.of(cell, 1, list(filter(cell.holds, board.records)))

    others = [point for point in stored_points() if (point.cell.algorithm, point.cell.task) == (algorithm, task)]
    return sorted([first, *others], key=lambda point: point.budget)


def measure(folder: Path, algorithms: Sequence[str], tasks: Sequence[str], processes: int | None) -> None:
    """Carry out the missing and stale runs, the short ones first, and store each point as soon as it is complete."""
    commit = provenance()["commit"]

    for budget, task, algorithm in product(SEEDS_BY_BUDGET, tasks, algorithms):
        if any(point.budget == budget and not point.cell.changes for point in line(algorithm, task)):
            continue

        seeds = fresh_seeds(commit, SEEDS_BY_BUDGET[budget])
        records = run_cell(algorithm, task, seeds, out=folder / commit[:8], budget=budget, processes=processes)
        points = [point for point in stored_points() if point.budget != budget or not point.cell.holds(records[0])]
        points.append(Point.of(Cell.of_present(algorithm, task, commit), budget, records))
        write_atomically(RESULTS_FILE, json.dumps({"points": list(map(asdict, points))}, indent=1) + "\n")


def table() -> str:
    """Return the page's table, with a row for each point."""
    points = [point for task, algorithm in product(TASK_NAMES, ALGORITHMS) for point in line(algorithm, task)]
    headers = ["task", "algorithm", "budgets", "seeds", "mean score", "range of the seeds", "CPU minutes of one"]

    machines = " and ".join(sorted({point.cell.machine for point in points}))
    footer = f"The test data is synthetic. Written by `python -m benchmarks.scaling FOLDER`; {machines}."
    if any(point.cell.changes for point in points):
        footer += f" {STALE} marks runs on an earlier environment or config."
    return f"{markdown_grid(headers, list(map(_row, points)))}\n\n{footer}\n"


def _row(point: Point) -> list[str]:
    scores = point.scores
    spread = f"{min(scores):.2f} to {max(scores):.2f}" if len(scores) > 1 else ""
    figures = [str(point.budget), str(len(scores)), f"{np.mean(scores):.2f}", spread, f"{point.cpu_seconds / 60:.0f}"]
    return [point.cell.task, point.cell.algorithm + (STALE if point.cell.changes else ""), *figures]


def plot() -> Figure:
    """Return the plot of score against training. A line joins the means, and each dot is a seed."""
    figure = Figure(figsize=(8, 3.4), layout="constrained")
    figure.suptitle("Score against the length of the training; each dot is a seed", x=0.01, ha="left", fontsize=11)
    (charts,) = figure.subplots(1, len(TASK_NAMES), squeeze=False)

    for axes, task in zip(charts, TASK_NAMES, strict=True):
        for algorithm, colour in zip(ALGORITHMS, COLOURS, strict=False):
            points = line(algorithm, task)
            means = [np.mean(point.scores) for point in points]
            axes.plot([point.budget for point in points], means, color=colour, label=algorithm)
            for point in points:
                axes.scatter([point.budget] * len(point.seeds), point.scores, color=colour, s=12)

        axes.axhline(1, color=DARK, linestyle="--", linewidth=0.7, label="the best rule")
        axes.axhline(stored_anchors()[task][SYNTHETIC].search, color=DARK, linestyle=":", label="the best search")
        axes.set(title=task, xscale="log", xlabel="decisions, in budgets of the benchmark", ylabel="score")
        axes.set_xticks(BUDGETS, list(map(str, BUDGETS)))
        axes.minorticks_off()
        axes.spines[["top", "right"]].set_visible(False)

    figure.legend(handles=charts[0].lines, loc="outside lower center", ncols=4, frameon=False)
    return figure


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", nargs="?", type=Path, help="the folder of the runs")
    parser.add_argument("--algorithms", nargs="*", choices=ALGORITHMS, default=ALGORITHMS, help="default: all")
    parser.add_argument("--tasks", nargs="*", choices=TASK_NAMES, default=TASK_NAMES, help="default: all")
    parser.add_argument("--processes", type=int, help="the runs at once")
    arguments = parser.parse_args()

    if arguments.folder is not None:
        measure(arguments.folder, arguments.algorithms, arguments.tasks, arguments.processes)

    replace_table(PAGE, "scaling", table())
    write_atomically(PICTURE, to_png(plot()))


if __name__ == "__main__":
    main()
