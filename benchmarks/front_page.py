"""Write the tables of the README and of the first page of results, from stored results. It measures nothing.

python -m benchmarks.front_page
"""

import json
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.suite.files import leaderboard_records
from allocenv.evaluation.suite.results import BenchmarkResults
from allocenv.evaluation.suite.tables import NO_VALUE, STALE, ranking_grid
from allocenv.evaluation.suite.task import REAL, SYNTHETIC, Task
from allocenv.evaluation.suite.tasks import TASKS
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.problems.registry import make_problem
from benchmarks.pages import ROOT, STORED, replace_table

PAGE = ROOT / "README.md"
RESULTS_PAGE = ROOT / "docs" / "results" / "README.md"
EXAMPLES_FILE = STORED / "examples.json"  # written by `benchmarks.examples`

#: The README shows the first task of each environment, under these words for its objective.
SUMMARY_TASKS = {
    "vm-chunks": "VMs: unusable share of free cores ↓",
    "storage-placement": "storage placement: latency, relative to the fast device ↓",
    "storage-migration": "storage migration: the same, plus device wear ↓",
    "task": "tasks: value earned ↑",
    "missions-robots": "missions: time to finish ↓",
    "budget": "budget: learning signal per 100 rollouts ↑",
    "voting": "voting: errors plus token cost ↓",
}


class OutsideData(NamedTuple):
    """A stored evaluation on public data, and its methods."""

    title: str
    evaluation: str
    handwritten: str
    search: str | None = None
    agent: str = "two_stage"
    usual: str | None = None  # by default, the naive method


OUTSIDE_DATA = (
    OutsideData("ByteDance's cluster, with simulated changes", "vm-instances", "look_ahead", "planner"),
    OutsideData("Alibaba's GPU pods, placed by us", "vm-openb", "look_ahead"),
    OutsideData("block traces: placement", "storage-real", "heat", usual="lru"),
    OutsideData("block traces: migration", "storage-real-migration", "heat", agent="migration", usual="lru"),
    OutsideData("DCMRTA's generated missions", "missions-dcmrta", "hardest_first", "annealing"),
    OutsideData("HeteroMRTA's generated missions", "missions-heteromrta", "hardest_first", "annealing"),
    OutsideData("taking aircraft apart", "missions-aircraft", "critical_path", "annealing"),
    OutsideData("recorded answers: budget", "budget-boinf", "value_per_token"),
    OutsideData("recorded answers: voting", "voting-instances", "index"),
)


def tables() -> dict[tuple[Path, str], str]:
    """Return each table by its page and the name of its marks."""
    results = BenchmarkResults(TASKS, leaderboard_records(TASKS))
    baselines = ["objective", "usual practice", "handwritten"]

    grids = {
        "objectives": (
            ["task", *baselines, "trained linear policy", "our agent", "search"],
            [_task_row(results, task) for task in TASKS],
        ),
        "outside_data": (
            ["data", *baselines, "our agent", "search", "agent against handwritten"],
            [_outside_row(data) for data in OUTSIDE_DATA],
        ),
        "ranking": (["algorithm", "synthetic data", "public data"], _ranking_rows(results)),
        "examples": _examples_grid(),
    }
    all_tables = {(RESULTS_PAGE, name): markdown_grid(*grid) + "\n" for name, grid in grids.items()}
    return all_tables | {(PAGE, "summary"): _summary_table(results)}


def _summary_table(results: BenchmarkResults) -> str:
    rows = []
    for task in TASKS:
        name, _, usual, handwritten, _, agent, search = _task_row(results, task)
        if name in SUMMARY_TASKS:
            rows.append([SUMMARY_TASKS[name], usual, handwritten, agent, search])

    table = markdown_grid(["objective (↓: lower is better)", "naive", "best heuristic", "our agent", "search"], rows)
    return (
        f"{table}\n\n{STALE} Measured on the previous version of this environment.\n"
        if STALE in table
        else f"{table}\n"
    )


def _task_row(results: BenchmarkResults, task: Task) -> list[str]:
    anchors = results.anchors[task.name][SYNTHETIC]

    def baseline(score: float | None) -> str:
        return NO_VALUE if score is None else _number(anchors.objective(score))

    def learner(algorithm: str) -> str:
        mark = STALE if task.name in results.stale_tasks(algorithm) else ""
        return mark + baseline(float(np.mean(list(results.task_scores(algorithm, task.name).values()))))

    return [
        task.name,
        _label(ObjectiveLabel.of(make_problem(task.problem, **task.params))),
        baseline(0.0 if anchors.usual is None else anchors.usual),
        baseline(anchors.handwritten),
        learner("linear_policy"),
        learner("two_stage"),
        baseline(anchors.search),
    ]


def _outside_row(data: OutsideData) -> list[str]:
    results = read_results(STORED / data.evaluation)
    table = replace(results, details={**results.details, "reference": data.handwritten}).to_pandas()

    methods = (data.usual or results.naive, data.handwritten, data.agent, data.search)
    cells = [NO_VALUE if method is None else _number(table.objective[method]) for method in methods]
    return [data.title, _label(results.objective_label), *cells, table.verdict[data.agent]]


def _ranking_rows(results: BenchmarkResults) -> list[list[str]]:
    outside_means = {name: mean for name, _, mean, *_ in ranking_grid(results, REAL).rows}
    return [[name, mean, outside_means[name]] for name, _, mean, *_ in ranking_grid(results).rows]


def _examples_grid() -> tuple[list[str], list[list[str]]]:
    headers = ["test set", "published", "best short heuristic", "our agent"]
    rows = json.loads(EXAMPLES_FILE.read_text(encoding="utf-8"))
    return headers, [[row[header] for header in headers] for row in rows]


def _label(label: ObjectiveLabel) -> str:
    return f"{label.name} {'↑' if label.higher_is_better else '↓'}"


def _number(objective: float) -> str:
    return f"{objective:#.4g}"


def main() -> None:
    for (page, name), table in tables().items():
        replace_table(page, name, table)


if __name__ == "__main__":
    main()
