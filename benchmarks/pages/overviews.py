"""The tables that sum up larger stored results: the leaderboard, the speeds, SB3's algorithms and the examples."""

import json

from allocenv.evaluation.suite.scoring.tables import STALE, ranking_grid, task_grid
from allocenv.evaluation.tables.text import markdown_grid
from benchmarks.leaderboard.run import stored_results
from benchmarks.learning import examples, sb3_algorithms
from benchmarks.pages.marks import STORED, table_rows

SPEED_FILE = STORED / "speed.md"
SPEED_PROBLEMS = ("vm", "task", "budget")

#: The rows of the full tables that a user acts on, by their titles on the page
SPEED_ROWS = {
    "a decision in gym.make": "{}: gym.make",
    "a decision in make_sb3": "{}: make_sb3",
    "a decision in SB3's make_vec_env": "{}: SB3's make_vec_env",
    "reset": "{}: reset",
    "predict of the pretrained agent": "{}: predict, pretrained",
    "predict of an SB3 model": "{}: predict, SB3 model",
    "render": "{}: render",
    "a default training of two_stage": "{}/two_stage",
    "a default training of maskable_ppo": "{}/maskable_ppo",
}


def leaderboard_table(track: str) -> str:
    """Return the score of each algorithm on each task of a track, and below them the statistics over all tasks."""
    results = stored_results()
    ranking = ranking_grid(results, track)
    algorithms = [algorithm for algorithm in results.scores(track) if algorithm != "random"]

    tasks = task_grid(results, track, algorithms)
    rows = [[*row, task.rule_on(track)] for task, row in zip(results.tasks_of(track), tasks.rows, strict=True)]
    headers = [*tasks.headers, "what scores 1"]

    for title in ("mean (95% CI)", "IQM", "CPU minutes"):
        by_algorithm = dict(zip(results.scores(track), ranking.rows, strict=True))
        row = [title, *(by_algorithm[algorithm][ranking.headers.index(title)] for algorithm in algorithms)]
        rows.append(row + [""] * (len(headers) - len(row)))

    has_stale_cells = any(map(results.stale_tasks, algorithms))
    note = f"\n{STALE} These runs are of an earlier environment or config.\n" if has_stale_cells else ""
    return f"{markdown_grid(headers, rows)}\n{note}"


def speed_table() -> str:
    """Return the `SPEED_ROWS`, with a column for each problem."""
    times = {name: time for name, time, *_ in table_rows(SPEED_FILE)}
    rows = [[title, *(times[row.format(problem)] for problem in SPEED_PROBLEMS)] for title, row in SPEED_ROWS.items()]
    return markdown_grid(["", *SPEED_PROBLEMS], rows) + "\n"


def sb3_table() -> str:
    """Return each algorithm's difference from the heuristic, with a column for each problem."""
    _, *stored_rows = table_rows(sb3_algorithms.RESULTS_FILE)
    differences = {(problem.split()[0], agent): cells[-1].replace("\\", "") for problem, agent, *cells in stored_rows}

    rows = [
        [agent, *(differences[problem, agent] for problem in sb3_algorithms.PROBLEMS)]
        for agent in sb3_algorithms.AGENTS
    ]
    return f"{markdown_grid(['', *sb3_algorithms.PROBLEMS], rows)}\n\n`{sb3_algorithms.COMMAND}`; seed 0.\n"


def examples_table() -> str:
    """Return the results of the worked examples on their public test sets."""
    stored = json.loads(examples.RESULTS_FILE.read_text(encoding="utf-8"))
    headers = ["test set", "published", "best short heuristic", "our agent"]
    with_agent = [[row[header] for header in headers] for row in stored if row["runs"]]
    without_agent = [[row[header] for header in headers[:-1]] for row in stored if not row["runs"]]

    table = markdown_grid(headers, with_agent)
    if without_agent:
        table += "\n\n" + markdown_grid(headers[:-1], without_agent)

    seeds = sorted({run.rpartition("seed")[2] for row in stored for run in row["runs"]})
    return f"{table}\n\n`python -m benchmarks.learning.examples`; trained with `--seed` {', '.join(seeds)}.\n"
