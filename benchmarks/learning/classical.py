"""Train the defaults on each classical problem, and print a table of the results.

    python -m benchmarks.learning.classical FOLDER [--problems NAME...] [--commit HASH]

Each training is `allocenv train PROBLEM --seed SEED`, with fresh seeds from the commit. Finished ones in FOLDER are not
repeated. Without a FOLDER, it is printed from the stored results.
"""

import argparse
import json
import math
import re
import subprocess
import sys
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

import allocenv
from allocenv.agents.base import build_for_acting
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.core import Array
from allocenv.core.reporting.differences import format_difference
from allocenv.core.reporting.statistics import Interval, difference_interval, margin_of_error
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.problems.registry import make_problem, solvers_of
from allocenv.utils.code.provenance import machine, provenance
from allocenv.utils.files.io import read_json_object, write_atomically
from benchmarks.leaderboard.cells import fresh_seeds
from benchmarks.pages.marks import STORED

RESULTS_FILE = STORED / "classical.json"
LEARNERS = ("two_stage", "cma_es")
CONTROLS = ("random", "untrained")
N_CONTROL_INSTANCES = 10  # the controls are far behind, so these suffice
OPTIMUM = "optimum"


class Case(NamedTuple):
    """A problem with its best rule, and the test instances that give an interval of about half a per cent."""

    problem: str
    rule: str
    n_instances: int
    n_seeds: int = 3


CASES = {
    "tardiness": Case("allocenv.examples.tardiness:Tardiness", "mddc", 300),
    "job_shop": Case("allocenv.examples.job_shop:JobShop", "may_wait", 250),
    "admission": Case("allocenv.examples.admission:Admission", "reservation", 400),
    "lot_sizing": Case("allocenv.examples.lot_sizing:LotSizing", "reorder_point", 300),
    "inventory": Case("allocenv.examples.inventory:Inventory", "capped_base_stock", 300),
    "bin_packing": Case("allocenv.examples.bin_packing:BinPacking", "weighted_squares", 20),
    "servers": Case("allocenv.examples.servers:Servers", "threshold", 100),
    "adwords": Case("benchmarks.learning.problems.adwords:AdWords", "msvv", 200, n_seeds=1),
    "set_cover": Case("benchmarks.learning.problems.set_cover:SetCover", "balas_ho", 600, n_seeds=1),
}


def named_run(name: str, seed: int, folder: Path) -> Path:
    """Train both learners, unless the command's output is there already. Return the run that it names."""
    output = folder / f"{name}-seed{seed}.txt"
    if not output.exists():
        command = [sys.executable, "-m", "allocenv", "train", CASES[name].problem, "--seed", str(seed), "--out", folder]
        write_atomically(output, subprocess.check_output(command, text=True))

    (run,) = re.findall(r"Saved in (.*)\. Next: ", output.read_text())
    return Path(run)


def percentages(
    case: Case, agents: dict[str, Any], against: list[str], n_instances: int, **params: int
) -> dict[str, Array]:
    """Return each method's cost minus the rule's on each test instance, in per cent of the rule's mean."""
    results = allocenv.evaluate(case.problem, agents, against=[case.rule, *against], limit=n_instances, params=params)
    table = results.to_pandas(per_instance=True).pivot(index="instance", columns="method", values="objective")

    to_percent = 100 / results.objective_label.natural(abs(table[case.rule].mean()))
    return {method: to_percent * (table[method] - table[case.rule]).to_numpy() for method in table}


def mean_and_margin(*by_seed: Array) -> list[float]:
    """Return the mean, and half its 95% interval. As in `evaluate`, that covers the instances and the seeds."""
    interval = difference_interval(np.mean(by_seed, axis=0)).widened(margin_of_error(np.mean(by_seed, axis=1)))
    return [interval.mean, interval.margin]


def in_words(percent: float, margin: float = math.nan) -> str:
    """Return a mean of `percentages` as every table shows a difference."""
    return format_difference(Interval(percent, percent - margin, percent + margin), baseline_cost=100)


def train_and_test(name: str, seeds: range, folder: Path) -> dict[str, Any]:
    """Return the figures of each seed, and those of all together."""
    case = CASES[name]
    named_runs = [named_run(name, seed, folder) for seed in seeds]
    runs = {
        learner: [named_runs[0].parents[1] / learner / f"{learner}-seed{seed}" for seed in seeds]
        for learner in LEARNERS
    }

    optimum = list(solvers_of(make_problem(case.problem)).keys() & {OPTIMUM})
    agents = {run.name: run for learner in LEARNERS for run in runs[learner]}
    values = percentages(case, agents, optimum, case.n_instances)
    controls = percentages(case, {"untrained": untrained_twin(runs["two_stage"][0])}, ["random"], N_CONTROL_INSTANCES)

    figures = {method: mean_and_margin(controls[method]) for method in CONTROLS}
    figures |= {method: mean_and_margin(values[method]) for method in (*agents, *optimum)}
    for group, members in (runs | {"named": named_runs}).items():
        figures[group] = mean_and_margin(*(values[run.name] for run in members))
    return {"named": {seed: run.parent.name for seed, run in zip(seeds, named_runs, strict=True)}, "figures": figures}


def untrained_twin(run: Path) -> TrainedAgent:
    """Return a run's agent as it was before its first update."""
    config = TrainedAgent.from_run(run).config
    agent = build_for_acting(config, config.make_problem())
    agent.standardise_features()
    return TrainedAgent(config, agent.weights(), "untrained")


def print_tables() -> None:
    """Print a table with a row for each problem, and one with the figures of each seed."""
    stored = read_json_object(RESULTS_FILE)
    problem_rows, seed_rows = [], []
    for name in filter(stored.__contains__, CASES):
        figures = stored[name]["figures"]
        named = in_words(*figures["named"])
        controls = [in_words(figures[method][0]) for method in CONTROLS]
        means = [in_words(figures[method][0]) if method in figures else "–" for method in (*LEARNERS, OPTIMUM)]
        problem_rows.append([name, CASES[name].rule, named, *means, *controls])

        first_seed = min(map(int, stored[name]["named"]))
        seed_rows.append([name, str(first_seed), *(_by_seed(stored[name], learner) for learner in LEARNERS)])

    origins = sorted({f"commit {result['commit'][:8]}, {result['machine']}" for result in stored.values()})
    footer = f"Written by `python -m benchmarks.learning.classical`; {' and '.join(origins)}."
    headers = ["problem", "best heuristic", "selected run", *LEARNERS, OPTIMUM, *CONTROLS]
    print(f"{markdown_grid(headers, problem_rows)}\n\n{footer}\n")
    print(markdown_grid(["problem", "first seed", *LEARNERS], seed_rows) + "\n")


def _by_seed(result: dict[str, Any], learner: str) -> str:
    """Return a learner's figure for each seed, with a star if `train` has named that run."""
    cells = []
    for seed, named_learner in result["named"].items():
        mean, _ = result["figures"][f"{learner}-seed{seed}"]
        cells.append(in_words(mean) + (" ★" if learner == named_learner else ""))
    return ", ".join(cells)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", nargs="?", type=Path, help="the folder of the runs")
    parser.add_argument("--problems", nargs="+", choices=CASES, default=CASES, help="default: all")
    parser.add_argument("--commit", default=provenance()["commit"], help="the one at which FOLDER was begun")
    arguments = parser.parse_args()

    for name in arguments.problems if arguments.folder else ():
        seeds = fresh_seeds(arguments.commit, CASES[name].n_seeds)
        result = train_and_test(name, seeds, arguments.folder) | {"commit": arguments.commit, "machine": machine()}
        stored = read_json_object(RESULTS_FILE) | {name: result}
        write_atomically(RESULTS_FILE, json.dumps(stored, indent=1) + "\n")

    print_tables()


if __name__ == "__main__":
    main()
