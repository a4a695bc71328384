"""Write the README's table of results, in which each of the four problems has a row.

python -m benchmarks.pages.readme_table                      # write it from the stored figures
python -m benchmarks.pages.readme_table FOLDER [PROBLEM...]  # first train and evaluate, for over an hour

The runs have the default configs and fresh seeds. A run that is already in the folder is not repeated.
"""

import argparse
import json
from collections.abc import Sequence
from pathlib import Path
from statistics import fmean
from typing import Any

import allocenv
from allocenv.core.reporting.decimals import format_number
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation.analysis.summary import best_rule, summarize, values_by_run
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.code.provenance import provenance
from allocenv.utils.files.io import write_atomically
from benchmarks.leaderboard.cells import fresh_seeds
from benchmarks.pages.marks import ROOT, STORED, replace_table

FIGURES_FILE = STORED / "readme.json"
N_SEEDS = {"two_stage": 5, "maskable_ppo": 3}

#: The name of each problem's objective, and the decimals that it is shown with.
OBJECTIVES = {
    "vm": ("fragment rate", 3),
    "storage": ("relative latency", 2),
    "task": ("net value", 1),
    "budget": ("value per 100 rollouts", 2),
}


def measure(problem: str, folder: Path, processes: int | None) -> dict[str, Any]:
    """Train all seeds of both agents, and return the figures of their evaluation."""
    commit = provenance()["commit"]
    first_seed = fresh_seeds(commit, 1)[0]

    runs = {}
    for agent, n_seeds in N_SEEDS.items():
        result = allocenv.train(f"{problem}/{agent}", seed=first_seed, seeds=n_seeds, out=folder, processes=processes)
        runs[agent] = [run.folder for run in result.runs]

    results = allocenv.evaluate(problem, runs, processes=processes)
    natural = results.objective_label.natural
    return {
        "commit": commit,
        "first_seed": first_seed,
        "n_instances": len(results.labels),
        "higher_is_better": results.higher_is_better,
        "naive": results.naive,
        "heuristic": best_rule(results),
        "objectives": {
            method: natural(values_by_run(results, method).mean(axis=(1, 2))).tolist() for method in results.methods
        },
        "differences": {summary.method: [*summary.difference] for summary in summarize(results)},
        "verdicts": {summary.method: summary.verdict for summary in summarize(results)},
    }


def table() -> str:
    """Return the table of the stored figures, followed by the command that repeats them."""
    stored = json.loads(FIGURES_FILE.read_text(encoding="utf-8"))
    headers = ["problem", "objective", "naive", "heuristic", "two_stage", "vs. heuristic", "MaskablePPO"]
    rows = [_row(problem, stored[problem]) for problem in OBJECTIVES]

    figures = stored["vm"]
    command = f"allocenv train {' '.join(OBJECTIVES)} --seed {figures['first_seed']} --seeds {N_SEEDS['two_stage']}"
    footer = (
        f"To repeat it, run `{command}` and then `allocenv evaluate runs`. "
        "For MaskablePPO, train `vm/maskable_ppo` and so on, "
        f"with the same `--seed` and `--seeds {N_SEEDS['maskable_ppo']}`."
    )
    return f"{markdown_grid(headers, rows)}\n\n{footer}\n"


def difference_text(interval: Sequence[float], objective: float, verdict: str) -> str:
    """Return a difference of costs (mean, low, high) in per cent of an objective, as in `1.2% ± 0.2 better`."""
    difference, low, high = (100 * value / objective for value in interval)
    if verdict == "undecided":
        verdict = f"{'ahead' if difference < 0 else 'behind'}, {verdict}"
    return f"{abs(difference):.1f}% ± {(high - low) / 2:.1f} {verdict}"


def _row(problem: str, figures: dict[str, Any]) -> list[str]:
    objective, decimals = OBJECTIVES[problem]
    objectives = figures["objectives"]

    def mean_and_range(method: str) -> str:
        values = objectives[method]
        mean, low, high = (format_number(value, decimals) for value in (fmean(values), min(values), max(values)))
        return mean if len(values) == 1 else f"{mean} ({low} to {high})"

    heuristic_objective = objectives[figures["heuristic"]][0]
    return [
        problem,
        f"{objective} {ObjectiveLabel(higher_is_better=figures['higher_is_better']).arrow}",
        mean_and_range(figures["naive"]),
        mean_and_range(figures["heuristic"]),
        mean_and_range("two_stage"),
        difference_text(figures["differences"]["two_stage"], heuristic_objective, figures["verdicts"]["two_stage"]),
        mean_and_range("maskable_ppo"),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", nargs="?", type=Path, help="the folder of the runs")
    parser.add_argument("problems", nargs="*", metavar="PROBLEM", help=f"default: {', '.join(OBJECTIVES)}")
    parser.add_argument("--processes", type=int, help="the runs at once")
    arguments = parser.parse_args()

    for problem in (arguments.problems or OBJECTIVES) if arguments.folder else ():
        figures = measure(problem, arguments.folder, arguments.processes)
        stored = json.loads(FIGURES_FILE.read_text(encoding="utf-8")) if FIGURES_FILE.exists() else {}
        write_atomically(FIGURES_FILE, json.dumps(stored | {problem: figures}, indent=1) + "\n")

    if not arguments.problems:
        replace_table(ROOT / "README.md", "results", table())


if __name__ == "__main__":
    main()
