"""Train A2C, DQN and plain PPO once on each of the four problems, and write benchmarks/results/sb3.md.

    python -m benchmarks.learning.sb3_algorithms FOLDER [STEPS]

FOLDER keeps the runs and each finished row, so the same command continues after a stop. Delete a row's file to repeat
it. STEPS, in decisions, shortens the trainings for a trial, whose table is only printed.
"""

import logging
import sys
from pathlib import Path

import allocenv
from allocenv.core.reporting.differences import format_objective
from allocenv.evaluation.tables.overview import difference_text, overview_rows
from allocenv.evaluation.tables.trainings import decisions_of
from allocenv.utils.code.provenance import machine
from allocenv.utils.display.escaping import markdown_text
from allocenv.utils.errors import is_bug, one_line
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import STORED

PROBLEMS = ("vm", "storage", "task", "budget")
AGENTS = ("a2c", "dqn", "ppo")
COMMAND = "python -m benchmarks.learning.sb3_algorithms FOLDER"
RESULTS_FILE = STORED / "sb3.md"

HEADER = (
    "| problem | agent | decisions | objective | heuristic | vs. heuristic |\n"
    "| --- | --- | ---: | ---: | ---: | --- |\n"
)

_log = logging.getLogger(__name__)


def trained_row(problem: str, agent: str, out: Path, steps: int | None) -> str:
    """Train an agent or resume its run, and return its row. A training that fails has a row too."""
    try:
        run = allocenv.train(f"{problem}/{agent}", steps=steps, out=out).best
    except Exception as error:
        _log.warning("%s/%s has failed: %s", problem, agent, error, exc_info=is_bug(error))
        cells = [problem, agent, "", "", "", f"failed: {one_line(str(error))}"]
    else:
        direction = "↑" if run.objective.higher_is_better else "↓"
        cells = [f"{problem} {direction}", agent, *result_cells(run.folder)]
    return f"| {' | '.join(cells)} |\n"


def result_cells(run: Path) -> list[str]:
    """Return the decisions of the training, the objective on the test instances, the best rule's, and the verdict."""
    results = allocenv.evaluate(run, against="heuristic")
    (row,) = overview_rows(results, results.problem)
    decisions = f"{decisions_of(results, row.agent.method):,}"
    if not row.agent.legal:
        return [decisions, "", "", "failed: some episodes are invalid"]

    objectives = [format_objective(each.objective.mean, results.objective_label) for each in (row.agent, row.reference)]
    remark = "" if allocenv.load(run).checkpoint.step > 0 else "; failed: the initial weights were best"
    return [decisions, *objectives, markdown_text(difference_text(row)) + remark]


def main(folder: Path, steps: int | None) -> None:
    out = folder if steps is None else folder / f"trial-{steps}"

    table = HEADER
    for problem in PROBLEMS:
        for agent in AGENTS:
            row_file = out / "rows" / f"{problem}-{agent}.md"
            if not row_file.exists():
                write_atomically(row_file, trained_row(problem, agent, out, steps))
            table += row_file.read_text(encoding="utf-8")

    print(table)
    if steps is None:
        write_atomically(RESULTS_FILE, f"{table}\n`{COMMAND}`; {machine()}.\n")
        for problem in PROBLEMS:
            record_basis(f"sb3/{problem}", problem, uses_pretrained=False)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else None)
