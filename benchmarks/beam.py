"""Compare the beam search of the two-stage agent with each task's search, at equal measured CPU time.

    python -m benchmarks.beam                    # only the page, from the stored results
    python -m benchmarks.beam FOLDER [TASK...]   # first measure; FOLDER is that of `allocenv benchmark two_stage`

The two methods take turns on the first instances of the synthetic test set, so a busy machine slows both alike.
"""

import json
import sys
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

import numpy as np

from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.solvers.episodes import beam_solver
from allocenv.core import Array
from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.statistics import difference_interval
from allocenv.core.solving.solver import Solver, SolverOptions
from allocenv.evaluation.inputs.baselines import available_baselines
from allocenv.evaluation.running.runner import evaluate_method
from allocenv.evaluation.suite.anchors import stored_anchors, validate_anchors_hold
from allocenv.evaluation.suite.packing import pack, unpack
from allocenv.evaluation.suite.records import read_record, record_files, run_folder
from allocenv.evaluation.suite.task import SYNTHETIC, Task
from allocenv.evaluation.suite.tasks import choose_tasks
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.io import read_json_object, write_atomically
from allocenv.utils.provenance import machine
from allocenv.utils.validation import convert
from benchmarks.pages import ROOT, STORED, replace_table

SEARCHES = {"vm": "planner", "missions": "annealing"}

#: The beam's limit in counted seconds, and the number of instances. The short limit is that of about two episodes.
SHORT_RUNS = {
    "vm-chunks": (0.06, 300),
    "vm-pods": (0.08, 80),
    "missions-robots": (0.3, 40),
    "missions-technicians": (0.2, 80),
}
TASK_NAMES = tuple(SHORT_RUNS)
LONG_RUN = (1.0, 20)
WARM_UP_SECONDS = 0.5  # long enough for a search to load all its kernels and libraries

PAGE = ROOT / "docs" / "benchmark.md"
RESULTS_FILE = STORED / "beam.json"


@dataclass(frozen=True)
class Series:
    """One method's results on the first instances."""

    objectives: str  # as `pack` writes them, so that they can be scored against any anchors
    seconds: str  # of measured CPU time, likewise

    @classmethod
    def of(cls, rows: Sequence[Row]) -> "Series":
        return cls(pack(np.array([row.objective for row in rows])), pack(np.array([row.cpu for row in rows])))

    def scores(self, task_name: str) -> Array:
        return stored_anchors()[task_name][SYNTHETIC].scores_on_first(unpack(self.objectives))


@dataclass(frozen=True)
class Comparison:
    """The results on one task. The beam and the search have a series for each limit."""

    task_key: str
    seed: int  # of the agent
    machine: str
    search_name: str
    beam: list[Series]
    search: list[Series]


def take_turns(run: Callable[..., Row], beam: Solver, search: Solver, seconds: float, n: int) -> tuple[Series, Series]:
    """Return the results of the beam and of the search on the first n instances.

    The search's limit on the counted clock is the time that the beam has just taken, converted at the rate that the
    search has shown so far. So both take the same measured time in all, whatever the error of the counted clock.
    """
    beam_rows = []
    search_rows = []
    total_limit = 0.0
    for index in range(n):
        beam_rows.append(run(beam, index, seconds))
        rate = total_limit / sum(row.cpu for row in search_rows) if search_rows else 1.0
        total_limit += rate * beam_rows[-1].cpu
        search_rows.append(run(search, index, rate * beam_rows[-1].cpu))
    return Series.of(beam_rows), Series.of(search_rows)


def compare(task: Task, folder: Path) -> Comparison:
    """Run all methods on the first instances of the task's synthetic test set, with the agent of the first seed."""
    problem, instances = task.test_sets[SYNTHETIC].load(task.problem)
    validate_anchors_hold(task, SYNTHETIC, problem, instances)

    records = map(read_record, record_files(folder))
    seed = min(record.seed for record in records if (record.algorithm, record.task) == ("two_stage", task.name))
    agent = TrainedAgent.from_run(run_folder(folder, "two_stage", task.name, seed), "last")

    def run(solver: Solver, index: int, seconds: float = np.inf) -> Row:
        options = SolverOptions(seconds, np.random.default_rng([seed, index]))
        row = evaluate_method(problem, str(index), instances[index], "", solver, options)
        assert row.legal, row.refused
        return row

    baselines = available_baselines(problem, instances)
    search_name = SEARCHES[task.problem]
    search = baselines[search_name].solver
    beam = beam_solver(agent, problem)
    for solver in (beam, search):
        run(solver, 0, WARM_UP_SECONDS)

    pairs = [take_turns(run, beam, search, limit, n) for limit, n in (SHORT_RUNS[task.name], LONG_RUN)]
    beams, searches = map(list, zip(*pairs, strict=True))
    return Comparison(task.key, seed, machine(), search_name, beams, searches)


def stored_comparisons() -> dict[str, Comparison]:
    """Return the stored results by task."""
    return convert(read_json_object(RESULTS_FILE), dict[str, Comparison], str(RESULTS_FILE))


def table() -> str:
    """Return the page's table, from the stored results."""
    comparisons = stored_comparisons()
    headers = ["task", "instances", "beam", "ms", "search", "score", "ms", "difference", "the beam is"]
    rows = [
        _cells(name, comparison.search_name, beam, search)
        for name, comparison in comparisons.items()
        for beam, search in zip(comparison.beam, comparison.search, strict=True)
    ]

    machines = ", ".join(sorted({comparison.machine for comparison in comparisons.values()}))
    footer = (
        "The data is synthetic, and the times are measured CPU time per instance. ± is half the 95 % interval "
        "(Student's t) of the paired difference over instances, for one training within the task's budget. "
        f"Written by `python -m benchmarks.beam FOLDER`; {machines}."
    )
    return f"{markdown_grid(headers, rows)}\n\n{footer}\n"


def _cells(task_name: str, search_name: str, beam: Series, search: Series) -> list[str]:
    def summary(series: Series) -> list[str]:
        return [f"{series.scores(task_name).mean():.2f}", f"{1000 * unpack(series.seconds).mean():.0f}"]

    differences = beam.scores(task_name) - search.scores(task_name)
    lead = differences.mean()
    margin = difference_interval(differences).margin
    verdict = "better" if lead > 0 else "worse"
    outcome = [f"{lead:+.2f} ± {margin:.2f}", verdict if abs(lead) > margin else "undecided"]
    return [task_name, str(len(differences)), *summary(beam), search_name, *summary(search), *outcome]


def measure(folder: Path, task_names: Sequence[str]) -> None:
    """Compare the methods on these tasks, and store each result."""
    for task in choose_tasks(task_names):
        if task.name not in TASK_NAMES:
            continue

        new = {task.name: compare(task, folder)}
        comparisons = stored_comparisons() | new if RESULTS_FILE.exists() else new
        document = {name: asdict(comparisons[name]) for name in TASK_NAMES if name in comparisons}
        write_atomically(RESULTS_FILE, json.dumps(document, indent=1) + "\n")
        print(table(), flush=True)


def main() -> None:
    if len(sys.argv) > 1:
        measure(Path(sys.argv[1]), sys.argv[2:] or TASK_NAMES)
    replace_table(PAGE, "beam", table())


if __name__ == "__main__":
    main()
