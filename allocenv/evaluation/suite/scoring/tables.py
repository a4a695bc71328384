"""The benchmark's results as tables, for the terminal and as Markdown."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from rich.console import Console
from rich.table import Table

from allocenv.core.reporting.differences import format_difference
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation.suite.scoring.scores import BenchmarkScores
from allocenv.evaluation.suite.task import REAL, SYNTHETIC, Task
from allocenv.evaluation.suite.tasks import VERSION
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.display.console import print_lines, summary_table
from allocenv.utils.display.escaping import markdown_text

NO_VALUE = "–"
STALE = "†"
REFERENCES = ["handwritten", "search", "oracle"]
OBJECTIVES_TITLE = "Mean objectives on synthetic test data (↑ higher is better, ↓ lower is better)"

MACHINES_DIFFER = "CPU minutes depend on the machine, and the published runs were made on several."
SHORT_LEGEND = (
    "On each task, the naive baseline scores 0 and the best heuristic scores 1.",
    "Run with --list to see which methods these are. See table.md for the other columns.",
    MACHINES_DIFFER,
)


class Grid(NamedTuple):
    """A table before it is formatted."""

    headers: list[str]
    rows: list[list[str]]


def print_results(results: BenchmarkScores, console: Console) -> None:
    """Print each track's scores by task, the ranking, and what the reader must know about them."""
    for track in results.tracks:
        _print_grid(console, title(results, track), task_grid(results, track, in_order(results)))
        if results.scores(track):
            _print_grid(console, "", ranking_grid(results, track))

    if len(results.algorithms) == 1 and (objectives := objectives_grid(results)):
        _print_grid(console, OBJECTIVES_TITLE, objectives)

    print_lines(console, [*SHORT_LEGEND, *_cautions(results)])


def markdown_results(results: BenchmarkScores) -> str:
    """Return the same tables as Markdown, with a full explanation."""
    blocks = []
    for track in results.tracks:
        blocks += [f"**{title(results, track)}**", markdown_grid(*task_grid(results, track))]
        if results.scores(track):
            blocks.append(markdown_grid(*ranking_grid(results, track)))

    blocks.append(markdown_text(" ".join([*_legend(results), *_cautions(results)])))
    return "\n\n".join(blocks) + "\n"


def markdown_objectives(results: BenchmarkScores) -> str:
    """Return the table of the best algorithm's objectives as Markdown; empty if there is none."""
    objectives = objectives_grid(results)
    return f"\n**{OBJECTIVES_TITLE}**\n\n{markdown_grid(*objectives)}\n" if objectives else ""


def title(results: BenchmarkScores, track: str) -> str:
    """Return the line above a track's table or plot."""
    kind = "smoke test" if results.is_quick else "benchmark"
    data = "public" if track == REAL else track
    budget = f" with {results.budget} x its budget" if results.budget > 1 else ""
    return f"allocenv {kind} v{VERSION}{budget}, {data} {'validation' if results.is_validation else 'test'} data"


def task_grid(results: BenchmarkScores, track: str, algorithms: Sequence[str] | None = None) -> Grid:
    """Return the mean score of each algorithm on each task. Without `algorithms`, it names the handwritten rules."""
    has_room = algorithms is None
    algorithms = algorithms or in_order(results)

    rows = []
    for task in results.tasks_of(track):
        cells = [_task_cell(results, algorithm, task, track) for algorithm in algorithms]
        if not results.is_validation:
            anchors = results.anchors[task.name][track]
            scores = (anchors.handwritten, anchors.search, anchors.oracle)
            handwritten, *ceilings = (NO_VALUE if score is None else f"{score:.2f}" for score in scores)
            cells += [f"{task.handwritten or task.rule} {handwritten}" if has_room else handwritten, *ceilings]
        rows.append([task.name, *cells])
    return Grid(["task", *algorithms, *([] if results.is_validation else REFERENCES)], rows)


def ranking_grid(results: BenchmarkScores, track: str = SYNTHETIC) -> Grid:
    """Return the statistics over all tasks of a track, for the algorithms that are ranked."""
    matrices = results.scores(track)
    reference = results.reference if results.reference in matrices else next(iter(matrices))
    has_rivals = len(matrices) > 1

    rows = []
    for algorithm, scores in matrices.items():
        improvement = ""
        if algorithm != reference:
            probability = results.probability_of_improvement(algorithm, reference, track)
            improvement = _interval_text(probability, min(len(scores), len(matrices[reference])))

        minutes = results.cpu_minutes(algorithm)
        rows.append(
            [
                algorithm
                + ("*" if results.came_trained(algorithm) else "")
                + (STALE if results.stale_tasks(algorithm) else ""),
                str(len(scores)),
                _interval_text(results.mean_score(algorithm, track), len(scores)),
                f"{results.iqm(algorithm, track).mean:.2f}",
                f"{scores.mean(axis=0).min():.2f}",
                *([improvement] if has_rivals else []),
                NO_VALUE if minutes is None else f"{minutes:.1f}",
            ]
        )

    comparison = [f"P(beats {reference})"] if has_rivals else []
    return Grid(["algorithm", "seeds", "mean (95% CI)", "IQM", "worst task", *comparison, "CPU minutes"], rows)


def objectives_grid(results: BenchmarkScores, algorithm: str | None = None) -> Grid | None:
    """Return an algorithm's mean objectives beside the baselines', by default the best one's.

    There is no table if no algorithm is ranked, or on validation instances, which lack most baselines.
    """
    algorithm = algorithm or next(iter(results.scores()), None)
    if algorithm is None:
        return None

    rows = []
    for task in results.tasks:
        anchors = results.anchors[task.name][SYNTHETIC]
        if anchors.handwritten is None:
            return None

        label = ObjectiveLabel(higher_is_better=anchors.higher_is_better)
        heuristic = anchors.objective(1.0)
        own = anchors.objective(float(np.mean(list(results.task_scores(algorithm, task.name).values()))))
        mark = STALE if task.name in results.stale_tasks(algorithm) else ""

        rows.append(
            [
                f"{task.name} {label.arrow}",
                f"{anchors.objective(0.0):#.4g}",
                f"{heuristic:#.4g}",
                f"{mark}{own:#.4g}",
                format_difference(label.natural(own - heuristic), heuristic),
                NO_VALUE if anchors.search is None else f"{anchors.objective(anchors.search):#.4g}",
            ]
        )
    return Grid(["task", "naive", "heuristic", algorithm, "vs. heuristic", "search"], rows)


def _legend(results: BenchmarkScores) -> list[str]:
    lines = [
        "On each task, the naive baseline scores 0 and the best heuristic 1.",
        "That heuristic may be a tuned linear policy; `allocenv benchmark --list` names it.",
        "Handwritten is our best rule that is no such policy. Search is our best method that",
        "does not see the future, and an oracle sees the future, so no agent can be expected to reach it.",
        "The ranking is by the mean of all scores, where those below 0 count as 0. IQM, the interquartile",
        "mean, is that of their middle half. P(beats X) is the chance of a higher score than X on a random",
        "task, however small the lead. Intervals are over seeds and test instances. They need two seeds.",
        "CPU minutes are the training time of one seed.",
        MACHINES_DIFFER,
    ]
    if REAL in results.tracks:
        lines.append("No agent trains on the public data, but we studied it while designing the generators.")
    return lines


def _cautions(results: BenchmarkScores) -> list[str]:
    """Return a line for everything that makes a score less than it seems."""
    lines = []
    if any(record.is_stale for record in results.records):
        lines.append(
            f"{STALE} marks scores of an earlier environment or config, on the same instances, and means with them."
        )
    if results.is_quick:
        lines.append("A smoke test trains only briefly. It shows that an algorithm runs, not how good it is.")

    for algorithm in results.algorithms:
        if results.came_trained(algorithm):
            lines.append(f"* {algorithm} came trained, or took no counted decision, so it was not held to the budget.")

        if factors := results.budget_excess(algorithm):
            tasks = ", ".join(f"{task} ({factor:.1f} x)" for task, factor in factors.items())
            lines.append(f"{algorithm} is not ranked: it took more decisions than the budget allows, on {tasks}.")
        elif algorithm not in results.scores():
            lines.append(
                f"{algorithm} is not ranked, because it lacks a score on some tasks. "
                "Run it on those too, or choose only the tasks that it has."
            )

    return lines + _failure_lines(results)


def tasks_grid(tasks: Sequence[Task]) -> Grid:
    """Return what each task is about, its budget and its anchors."""
    rows = []
    for task in tasks:
        has_public_data = "yes" if REAL in task.test_sets else "no"
        rows.append([task.name, f"{task.decisions:,}", task.naive, task.rule, has_public_data])
    return Grid(["task", "decisions", "score 0", "score 1", "public data"], rows)


def in_order(results: BenchmarkScores) -> list[str]:
    """Return all algorithms: the ranked ones, best first, and then the others."""
    return list(dict.fromkeys([*results.scores(), *results.algorithms]))


def _print_grid(console: Console, heading: str, grid: Grid) -> None:
    """Print a table. The columns that would leave no room for the names go into further tables."""

    def table_of(columns: Sequence[int]) -> Table:
        headers, *rows = ([cells[column] for column in (0, *columns)] for cells in (grid.headers, *grid.rows))
        return summary_table(heading, headers, rows)

    # A table is never measured as wider than its room, so the room is widened to see whether it is too wide.
    more_room = console.options.update_width(console.width + 1)

    groups: list[list[int]] = [[]]
    for column in range(1, len(grid.headers)):
        if groups[-1] and console.measure(table_of([*groups[-1], column]), options=more_room).maximum > console.width:
            groups.append([])
        groups[-1].append(column)

    for columns in groups:
        console.print(table_of(columns))


def _task_cell(results: BenchmarkScores, algorithm: str, task: Task, track: str) -> str:
    failures = [record for record in results.failures if (record.algorithm, record.task) == (algorithm, task.name)]
    if any(track not in record.scores for record in failures):
        return "failed"

    scores = list(results.task_scores(algorithm, task.name, track).values())
    if not scores:
        return NO_VALUE

    mark = STALE if task.name in results.stale_tasks(algorithm) else ""
    return f"{mark}{round(float(np.mean(scores)), 2) + 0.0:.2f}"  # adding 0 turns -0.0 into 0.0


def _interval_text(interval: Interval, n_seeds: int) -> str:
    if n_seeds < 2:
        return f"{interval.mean:.2f}"
    return f"{interval.mean:.2f} [{interval.low:.2f}, {interval.high:.2f}]"


def _failure_lines(results: BenchmarkScores) -> list[str]:
    """Return one line for each distinct error of an algorithm, with the tasks on which it occurred."""
    tasks_by_error: dict[tuple[str, str], dict[str, None]] = {}
    for record in results.failures:
        for message in record.errors.values():
            tasks_by_error.setdefault((record.algorithm, message), {})[record.task] = None

    return [f"{name} failed on {', '.join(tasks)}: {message}" for (name, message), tasks in tasks_by_error.items()]
