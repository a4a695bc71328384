"""Test the formulas of `cma_es` beyond what they have met: on larger instances, rare long queues, and varied demands.

    python -m benchmarks.learning.formula FOLDER [--commit HASH]

It prints a table, with fresh seeds from the commit. FOLDER keeps the runs and each
finished row, so the same command continues after a stop.
"""

import argparse
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import allocenv
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.code.provenance import machine, provenance
from allocenv.utils.files.io import read_text, write_atomically
from benchmarks.leaderboard.cells import fresh_seeds
from benchmarks.learning.classical import CASES, Case, in_words, mean_and_margin, percentages

N_LARGER_INSTANCES = 20


class Trial(NamedTuple):
    """A problem, the parameters of its larger instances, and any changes to its training."""

    case: Case
    larger: Mapping[str, int]
    overrides: Mapping[str, Any] = {}


LARGER_SIZES = {
    "tardiness": {"n_jobs": 100},
    "job_shop": {"n_jobs": 20, "n_machines": 10},
    "admission": {"n_requests": 1_000},
    "lot_sizing": {"n_periods": 150},
    "inventory": {"n_periods": 500},
    "bin_packing": {"n_items": 2_000},
    "adwords": {"n_queries": 400},
    "set_cover": {"n_sets": 300, "n_elements": 150},
}
TRIALS = {
    # So few steps give a generation a single instance, which is the hardest case for limits.
    "newsvendor": Trial(
        Case("benchmarks.learning.problems.newsvendor:Newsvendor", "order_the_mean", 300),
        {},
        {"train.total_steps": 20_000},
    ),
    "queues": Trial(Case("benchmarks.learning.problems.queues:Queues", "earliest_finish", 1_000, n_seeds=8), {}),
    **{name: Trial(CASES[name]._replace(n_seeds=1), larger) for name, larger in LARGER_SIZES.items()},
}


def trained_cells(trial: Trial, commit: str, out: Path) -> list[str]:
    """Train the seeds, and return their figures at the trained size, the larger size, and their figures there."""
    case = trial.case
    runs = {
        f"seed{seed}": allocenv.train(f"{case.problem}/cma_es", seed=seed, overrides=trial.overrides, out=out)
        for seed in fresh_seeds(commit, case.n_seeds)
    }

    def figures(n_instances: int, **params: int) -> str:
        values = percentages(case, runs, [], n_instances, **params)
        by_seed = [mean_and_margin(values[name]) for name in runs]
        return in_words(*by_seed[0]) if len(runs) == 1 else ", ".join(in_words(mean) for mean, _ in by_seed)

    if not trial.larger:
        return [figures(case.n_instances), "–", "–"]

    size = ", ".join(f"{value:,} {name.removeprefix('n_')}" for name, value in trial.larger.items())
    return [figures(case.n_instances), size, figures(N_LARGER_INSTANCES, **trial.larger)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="the folder of the runs")
    parser.add_argument("--commit", default=provenance()["commit"], help="the one at which FOLDER was begun")
    arguments = parser.parse_args()

    rows = []
    for name, trial in TRIALS.items():
        file = arguments.folder / f"{name}.json"
        if not file.exists():
            write_atomically(file, json.dumps(trained_cells(trial, arguments.commit, arguments.folder)))
        rows.append([name, *json.loads(read_text(file))])

    table = markdown_grid(["problem", "at the trained size", "larger size", "at that size"], rows)
    origin = f"seeds from {fresh_seeds(arguments.commit, 1)[0]}, commit {arguments.commit[:8]}, {machine()}"
    print(f"{table}\n\nWritten by `python -m benchmarks.learning.formula`; {origin}.\n")


if __name__ == "__main__":
    main()
