"""Train the defaults on each classical problem of `allocenv/examples`, and write their page of results.

    python -m benchmarks.classical FOLDER [--problems NAME...] [--seeds N]

Each training is `allocenv train PROBLEM --seed SEED`, with fresh seeds from the present commit. It resumes in FOLDER,
and its results are stored as soon as it has ended. Without a FOLDER, the page is written from the stored results.
"""

import argparse
import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import allocenv
from allocenv.cli.export import EXAMPLE_PROBLEMS
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.problems.registry import make_problem, solvers_of
from allocenv.utils.io import read_json_object, write_atomically
from allocenv.utils.provenance import machine, provenance
from benchmarks.cells import fresh_seeds
from benchmarks.pages import ROOT, STORED, replace_table

PAGE = ROOT / "docs" / "results" / "classical.md"
RESULTS_FILE = STORED / "classical.json"
LEARNERS = ("two_stage", "cma_es")
OPTIMUM = "optimum"

#: Each problem's best rule, and the test instances that give an interval of about half a per cent.
TESTS = {
    "tardiness": ("mddc", 300),
    "job_shop": ("may_wait", 250),
    "admission": ("reservation", 400),
    "lot_sizing": ("reorder_point", 300),
    "inventory": ("capped_base_stock", 300),
    "bin_packing": ("weighted_squares", 20),
}


def train_and_test(name: str, seed: int, folder: Path) -> dict[str, Any]:
    """Return which learner `train` names, and each method's difference to the best rule in per cent of that rule's."""
    problem = f"allocenv.examples.{name}:{EXAMPLE_PROBLEMS[name]}"
    command = [sys.executable, "-m", "allocenv", "train", problem, "--seed", str(seed), "--out", str(folder)]

    output = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    (named_run,) = map(Path, re.findall(r"Finished: (.*)", output))

    rule, n_instances = TESTS[name]
    runs = {learner: named_run.parents[1] / learner / f"{learner}-seed{seed}" for learner in LEARNERS}
    against = [rule, *(solvers_of(make_problem(problem)).keys() & {OPTIMUM})]
    results = allocenv.evaluate(problem, runs, against=against, limit=n_instances, reference=rule, processes=2)

    table = results.to_pandas()
    to_percent = 100 / results.objective_label.natural(abs(table.objective[rule]))  # so that negative is better
    margins = (table.difference_high - table.difference_low) / 2 * abs(to_percent)
    differences = {method: [table.difference[method] * to_percent, margins[method]] for method in table.index}
    return {"named": named_run.parent.name, "differences": differences}


def table() -> str:
    """Return a row for each stored training."""
    rows = []
    stored = read_json_object(RESULTS_FILE)
    for name, (rule, _) in TESTS.items():
        for seed, result in stored.get(name, {}).items():
            cells = {method: "{:+.2f} ± {:.2f}".format(*pair) for method, pair in result["differences"].items()}
            figures = [cells.get(method, "–") for method in (*LEARNERS, OPTIMUM)]
            rows.append([name, rule, seed, *figures, result["named"]])

    machines = sorted({result["machine"] for results in stored.values() for result in results.values()})
    headers = ["problem", "best rule", "seed", *LEARNERS, OPTIMUM, "named run"]
    return f"{markdown_grid(headers, rows)}\n\nWritten by `python -m benchmarks.classical`; {' and '.join(machines)}.\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", nargs="?", type=Path, help="the folder of the runs")
    parser.add_argument("--problems", nargs="+", choices=TESTS, default=TESTS, help="default: all")
    parser.add_argument("--seeds", type=int, default=3)
    arguments = parser.parse_args()

    commit = provenance()["commit"]
    for seed in fresh_seeds(commit, arguments.seeds) if arguments.folder else ():
        for name in arguments.problems:
            result = train_and_test(name, seed, arguments.folder) | {"commit": commit, "machine": machine()}

            stored = read_json_object(RESULTS_FILE) if RESULTS_FILE.exists() else {}
            stored.setdefault(name, {})[str(seed)] = result
            write_atomically(RESULTS_FILE, json.dumps(stored, indent=1) + "\n")

    replace_table(PAGE, "classical", table())


if __name__ == "__main__":
    main()
