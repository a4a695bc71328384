"""Run the published algorithms on the benchmark, and write the leaderboard into the package.

python -m benchmarks.leaderboard.run                  # draw the pictures from the stored runs, and list the stale cells
python -m benchmarks.leaderboard.run FOLDER           # first repeat the stale cells; this needs the real data
python -m benchmarks.leaderboard.run FOLDER --probe   # repeat one run of each algorithm, to see that all still hold

Each cell gets fresh seeds, and is stored as soon as it is complete.
"""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from allocenv.evaluation.suite.anchors import stored_anchors
from allocenv.evaluation.suite.files import leaderboard_records
from allocenv.evaluation.suite.scoring.results import BenchmarkResults
from allocenv.evaluation.suite.scoring.tables import NO_VALUE, OBJECTIVES_TITLE, objectives_grid
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.evaluation.suite.tasks import TASKS, choose_tasks
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.code.provenance import provenance
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import write_atomically
from benchmarks.leaderboard.cells import ALGORITHMS, LARGE_ALGORITHMS, Board, Recipe, fresh_seeds, run_cell
from benchmarks.pages.marks import ROOT

PROBE_TOLERANCE = 0.03  # beyond the range of a cell's seeds, since another processor trains as another seed would

PICTURES = ROOT / "docs" / "pictures"


def run_stale_cells(folder: Path, algorithms: Sequence[str], tasks: Sequence[str], processes: int | None) -> None:
    """Repeat those cells of these algorithms and tasks that are stale or missing."""
    commit = provenance()["commit"]

    for algorithm, task in Board.read().to_run():
        if algorithm in algorithms and task in tasks:
            seeds = fresh_seeds(commit, Recipe.of(algorithm, task).n_seeds)
            out = folder / commit[:8] / task  # in one folder, a name could not stand for another config on each task
            records = run_cell(algorithm, task, seeds, real=True, out=out, processes=processes)
            Board.read().with_runs(records, commit).refreshed().write()


def probe(folder: Path, algorithms: Sequence[str], tasks: Sequence[str]) -> bool:
    """Repeat each algorithm's cheapest run that is not stale. Return whether all are within their cells' ranges."""
    results = stored_results()
    all_hold = True

    for algorithm in algorithms:
        candidates = set(tasks) - results.stale_tasks(algorithm)
        runs = [run for run in results.records if run.algorithm == algorithm and run.task in candidates]
        if not runs:
            continue

        stored = min(runs, key=lambda run: run.cpu_seconds or 0.0)
        (repeated,) = run_cell(algorithm, stored.task, [stored.seed], out=folder / "probe", resume=False, processes=1)
        score = repeated.scores[SYNTHETIC]
        scores = results.task_scores(algorithm, stored.task).values()
        all_hold &= min(scores) - PROBE_TOLERANCE <= score <= max(scores) + PROBE_TOLERANCE
        print(f"{algorithm} on {stored.task}: {score:.3f}; its cell has {min(scores):.3f} to {max(scores):.3f}.")
    return all_hold


def stored_results() -> BenchmarkResults:
    """Return the leaderboard that the package holds."""
    return BenchmarkResults(TASKS, leaderboard_records(TASKS))


def tasks_page() -> str:
    """Return a Markdown page with the test sets and the baselines of each task."""
    objectives = objectives_grid(stored_results())
    assert objectives is not None

    paragraphs = [
        "# The benchmark's tasks",
        "The last column is the distance between the two methods that set [the scale](../how_to/benchmark.md), "
        "in standard errors.",
        _tasks_table(),
        "## The objectives behind the scores",
        f"{OBJECTIVES_TITLE}.",
        markdown_grid(*objectives),
    ]
    return "\n\n".join(paragraphs) + "\n"


def _tasks_table() -> str:
    """Return a row for each test set. That of outside data leaves out what it shares with the row above."""
    headers = ["task", "decisions", "test data", "instances", "score 0", "score 1", "search", "oracle", "anchors apart"]

    rows = []
    for task in TASKS:
        for track, test_set in task.test_sets.items():
            training = [task.name, f"{task.decisions:,}"] if track == SYNTHETIC else ["", ""]
            methods = [task.naive, task.rule_on(track), task.search or NO_VALUE, task.oracle or NO_VALUE]
            distance = f"{stored_anchors()[task.name][track].standard_errors:.0f} s.e."
            rows.append([*training, test_set.origin, str(test_set.size), *methods, distance])
    return markdown_grid(headers, rows).replace("---:", "---")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", nargs="?", type=Path, help="the folder of the runs")
    algorithms = [*ALGORITHMS, *LARGE_ALGORITHMS]
    parser.add_argument("--algorithms", nargs="*", choices=algorithms, default=algorithms, help="default: all")
    parser.add_argument("--tasks", default="all", help="tasks or problems, with commas")
    parser.add_argument("--processes", type=int, help="the runs at once")
    parser.add_argument("--probe", action="store_true", help="check the cells that are not stale, and store nothing")
    arguments = parser.parse_args()

    tasks = [task.name for task in choose_tasks(arguments.tasks)]
    if arguments.folder is None and arguments.probe:
        parser.error("--probe needs a folder")
    if arguments.probe:
        sys.exit(0 if probe(arguments.folder, arguments.algorithms, tasks) else "A cell no longer holds.")

    if arguments.folder is not None:
        run_stale_cells(arguments.folder, arguments.algorithms, tasks, arguments.processes)

    board = Board.read().refreshed()
    board.write()
    for (algorithm, task), reasons in board.to_run().items():
        print(f"Stale: {algorithm} on {task} ({', '.join(reasons)})")

    results = stored_results()
    figures = {"benchmark": results.figure(), "curves": results.curves_figure()}
    for name, figure in figures.items():
        write_atomically(PICTURES / f"{name}.png", to_png(figure))


if __name__ == "__main__":
    main()
