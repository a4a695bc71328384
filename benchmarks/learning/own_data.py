"""Run `allocenv train PROBLEM --input DATA` on public data, and print a table of the results.

    python -m benchmarks.learning.own_data FOLDER [--commit HASH]

The seeds are fresh ones from the commit. FOLDER keeps the runs and each finished row, so the same command continues
after a stop. It needs the real data.
"""

import argparse
import json
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import allocenv
from allocenv.core.reporting.differences import format_difference
from allocenv.evaluation.analysis.summary import best_rule, summarize, values_by_run
from allocenv.evaluation.kinds import PRETRAINED, YOURS
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.code.provenance import machine, provenance
from allocenv.utils.files.io import read_text, write_atomically
from benchmarks.leaderboard.cells import fresh_seeds

N_SEEDS = 3
DEVICES = {"devices": "H,L_SSD", "assumed_interval_ms": 5.0}


class Case(NamedTuple):
    """A problem with its data: a public recording, or the first `n_files` instances of a set."""

    problem: str
    data: str
    overrides: Mapping[str, Any] = {}
    n_files: int = 0


CASES = [
    *(Case("storage/migration", trace, DEVICES) for trace in ("financial1", "hplajw", "P2", "P3")),
    *(Case("storage", trace, DEVICES) for trace in ("P2", "P3", "cloudphysics", "hplajw", "OLTP")),
    Case("budget", "boinf"),
    Case("voting", "boinf"),
    Case("vm", "t1", n_files=12),
    Case("missions", "aircraft", n_files=12),
    Case("task", "test", n_files=60),
]


def trained_cells(case: Case, seed: int, folder: Path) -> list[str]:
    """Train the seeds. Return the heuristic, the others' differences to it, and the verdict against the pretrained."""
    data: str | Path = case.data
    if case.n_files:
        data = folder / f"{case.problem}-{case.data}"
        options = ["--instances", case.data, "--limit", str(case.n_files), "--out", data]
        subprocess.run([sys.executable, "-m", "allocenv", "data", "generate", case.problem, *options], check=True)

    result = allocenv.train(case.problem, input=data, overrides=case.overrides, seed=seed, seeds=N_SEEDS, out=folder)
    (results,) = result.evaluations.values()

    heuristic = "heat" if "heat" in results.methods else best_rule(results)
    heuristic_cost = values_by_run(results, heuristic).mean()
    (agent,) = (summary for summary in summarize(results, PRETRAINED) if summary.kind == YOURS)

    def percentages(method: str) -> str:
        costs = values_by_run(results, method).mean(axis=(1, 2))
        return ", ".join(format_difference(cost - heuristic_cost, heuristic_cost) for cost in costs)

    verdict = "not significant" if agent.verdict == "undecided" else agent.verdict
    return [heuristic, percentages(PRETRAINED), percentages(agent.method), verdict or "–"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="the folder of the runs")
    parser.add_argument("--commit", default=provenance()["commit"], help="the one at which FOLDER was begun")
    arguments = parser.parse_args()
    seed = fresh_seeds(arguments.commit, N_SEEDS)[0]

    rows = []
    for case in CASES:
        file = arguments.folder / "rows" / case.problem / f"{case.data}.json"
        if not file.exists():
            write_atomically(file, json.dumps(trained_cells(case, seed, arguments.folder)))
        rows.append([f"{case.problem}: {case.data}", *json.loads(read_text(file))])

    table = markdown_grid(["data", "heuristic", "pretrained", "fine-tuned", "against pretrained"], rows)
    origin = f"seeds from {seed}, commit {arguments.commit[:8]}, {machine()}"
    print(f"{table}\n\nWritten by `python -m benchmarks.learning.own_data`; {origin}.\n")


if __name__ == "__main__":
    main()
