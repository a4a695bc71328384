"""Run the published algorithms on the benchmark, and write the leaderboard into the package and the pages.

python -m benchmarks.leaderboard            # only the pages, from the stored leaderboard
python -m benchmarks.leaderboard FOLDER     # first run what FOLDER lacks: hours on one core, with the real data
"""

import sys
from collections.abc import Sequence
from pathlib import Path

import allocenv
from allocenv.evaluation.suite.anchors import stored_anchors
from allocenv.evaluation.suite.files import LEADERBOARD_FILE, RESULTS_FILE, leaderboard_records
from allocenv.evaluation.suite.results import BenchmarkResults
from allocenv.evaluation.suite.tables import markdown_results, ranking_grid
from allocenv.evaluation.suite.task import REAL, SYNTHETIC
from allocenv.evaluation.suite.tasks import TASKS
from allocenv.evaluation.tables import markdown_grid
from allocenv.utils.io import read_json_object, write_atomically
from allocenv.utils.plotting import to_png
from benchmarks.pages import ROOT, replace_table

ALGORITHMS = ["two_stage", "maskable_ppo", "allocenv.examples.single_file_ppo:train", "linear_policy", "random"]
N_SEEDS = 5
TRAINED_AGENTS = ["generalist"]

PAGE = ROOT / "docs" / "benchmark.md"
FRONT_PAGE = ROOT / "README.md"
PICTURES = ROOT / "docs" / "pictures"


def run(folder: Path, n_seeds: int, processes: int) -> None:
    """Carry out the runs that the folder lacks, and store its results as the leaderboard."""
    allocenv.benchmark(ALGORITHMS, agents=TRAINED_AGENTS, seeds=n_seeds, real=True, processes=processes, out=folder)
    write_atomically(LEADERBOARD_FILE, (folder / RESULTS_FILE).read_bytes())


def stored_results() -> BenchmarkResults:
    """Return the leaderboard that the package holds."""
    return BenchmarkResults(TASKS, leaderboard_records(TASKS))


def tables() -> dict[tuple[Path, str], str]:
    """Return each table by its page and the name of its marks."""
    results = stored_results()
    machine = read_json_object(LEADERBOARD_FILE)["provenance"]["machine"]
    footer = f"Written by `python -m benchmarks.leaderboard`; {machine}."

    ranking = markdown_grid(*ranking_grid(results))
    return {
        (FRONT_PAGE, "ranking"): f"{ranking}\n\nThe data is synthetic, and the time is one seed's training. {footer}\n",
        (PAGE, "leaderboard"): f"{markdown_results(results)}\n{footer}\n",
        (PAGE, "tasks"): _tasks_table(),
        (PAGE, "real_tasks"): _real_tasks_table(),
    }


def _tasks_table() -> str:
    headers = [
        "task",
        "the agent's job",
        "decisions",
        "score 0",
        "score 1",
        "ceiling",
        "test instances",
        "anchors apart",
    ]
    rows = [
        [
            task.name,
            task.description,
            f"{task.decisions:,}",
            task.naive,
            task.rule,
            task.ceiling,
            str(task.test_sets[SYNTHETIC].size),
            _anchors_apart(task.name, SYNTHETIC),
        ]
        for task in TASKS
    ]
    return _text_table(headers, rows)


def _real_tasks_table() -> str:
    test_sets = {task.name: task.test_sets[REAL] for task in TASKS if REAL in task.test_sets}
    rows = [[name, test.origin, str(test.size), _anchors_apart(name, REAL)] for name, test in test_sets.items()]
    return _text_table(["task", "data", "test instances", "anchors apart"], rows)


def _anchors_apart(task_name: str, track: str) -> str:
    return f"{stored_anchors()[task_name][track].standard_errors:.0f} s.e."


def _text_table(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    return markdown_grid(headers, rows).replace("---:", "---") + "\n"


def main() -> None:
    if len(sys.argv) > 1:
        run(Path(sys.argv[1]))

    for (page, name), table in tables().items():
        replace_table(page, name, table)
    write_atomically(PICTURE, to_png(stored_results().figure()))


if __name__ == "__main__":
    main()
