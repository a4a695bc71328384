"""Write the tables that sum up several evaluations, from stored results. It measures nothing.

python -m benchmarks.pages.overviews
"""

import json
from pathlib import Path

from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation.suite.files import leaderboard_records
from allocenv.evaluation.suite.scoring.results import BenchmarkResults
from allocenv.evaluation.suite.scoring.tables import objectives_grid
from allocenv.evaluation.suite.tasks import TASKS
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.problems.registry import make_problem
from benchmarks.pages.marks import ROOT, STORED, replace_table

PAGES = ROOT / "docs" / "results"
EXAMPLES_FILE = STORED / "examples.json"  # written by `benchmarks.learning.examples`


def tables() -> dict[tuple[Path, str], str]:
    """Return each table by its page and the name of its marks."""
    results = BenchmarkResults(TASKS, leaderboard_records(TASKS))

    grids = {
        (PAGES / "leaderboard.md", "objectives"): _objectives_grid(results),
        (PAGES / "classical.md", "examples"): _examples_grid(),
    }
    return {place: markdown_grid(*grid) + "\n" for place, grid in grids.items()}


def _objectives_grid(results: BenchmarkResults) -> tuple[list[str], list[list[str]]]:
    agent_rows = _objective_rows(results, "two_stage")
    linear_rows = _objective_rows(results, "linear_policy")

    rows = []
    for task in TASKS:
        naive, heuristic, agent, _, search = agent_rows[task.name]
        _, _, linear, _, _ = linear_rows[task.name]
        label = _label(ObjectiveLabel.of(make_problem(task.problem, **task.params)))
        rows.append([task.name, label, naive, heuristic, linear, agent, search])
    return ["task", "objective", "naive", "heuristic", "trained linear policy", "our agent", "search"], rows


def _objective_rows(results: BenchmarkResults, algorithm: str) -> dict[str, list[str]]:
    """Return the cells of `objectives_grid` by the name of their task."""
    rows = objectives_grid(results, algorithm).rows
    return {task.name: cells for task, (_, *cells) in zip(results.tasks, rows, strict=True)}


def _examples_grid() -> tuple[list[str], list[list[str]]]:
    headers = ["test set", "published", "best short heuristic", "our agent"]
    rows = json.loads(EXAMPLES_FILE.read_text(encoding="utf-8"))
    return headers, [[row[header] for header in headers] for row in rows]


def _label(label: ObjectiveLabel) -> str:
    return f"{label.name} {'↑' if label.higher_is_better else '↓'}"


def main() -> None:
    for (page, name), table in tables().items():
        replace_table(page, name, table)


if __name__ == "__main__":
    main()
