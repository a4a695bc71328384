"""Write the README's table of what became of the papers' methods.

python -m benchmarks.pages.papers          # write it from the stored figures
python -m benchmarks.pages.papers --rerun  # first evaluate again; this needs the real data
"""

import argparse
import json
from collections.abc import Mapping
from typing import Any, NamedTuple

import allocenv
from allocenv.core.reporting.differences import format_difference
from allocenv.evaluation.analysis.summary import best_rule, summarize
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.marks import ROOT, STORED, replace_table

FIGURES_FILE = STORED / "papers.json"


class Rebuilds(NamedTuple):
    """An evaluation of papers' methods, which are given by their titles."""

    problem: str
    methods: Mapping[str, str]
    measured_on: str
    options: Mapping[str, Any] = {}
    is_agent: bool = False  # the method ships as an agent, and is none of the problem's baselines


EVALUATIONS = (
    Rebuilds("vm", {"VMR2L": "vmr2l"}, "simulated clusters", {"instances": "t1"}),
    Rebuilds(
        "storage",
        {"Sibyl": "sibyl", "Harmonia": "harmonia"},
        "one recorded disk",
        {"instances": "cloudphysics", "seeds": 3},
    ),
    Rebuilds(
        "task",
        {"Two-stage task allocation": "task_preassign_sac", "The same, with our additions": "task_preassign"},
        "the published instance",
        {"instances": "published", "mode": "paper"},
        is_agent=True,
    ),
    Rebuilds("budget", {"Knapsack RL": "knapsack_rl"}, "synthetic prompts", {"limit": 100}),
)


def measure(rebuilds: Rebuilds) -> dict[str, Any]:
    """Return the names of the two baselines, and the mean cost of each method."""
    names = list(rebuilds.methods.values())
    agents, others = (names, []) if rebuilds.is_agent else (None, names)
    results = allocenv.evaluate(rebuilds.problem, agents, against=["naive,heuristic", *others], **rebuilds.options)

    costs = {summary.method: summary.objective.mean for summary in summarize(results)}
    return {"naive": results.naive, "heuristic": best_rule(results), "costs": costs}


def table() -> str:
    """Return the table of the stored figures."""
    stored = json.loads(FIGURES_FILE.read_text(encoding="utf-8"))

    rows = []
    for rebuilds in EVALUATIONS:
        figures = stored[rebuilds.problem]
        costs = figures["costs"]
        baseline_costs = (costs[figures["naive"]], costs[figures["heuristic"]])
        for title, method in rebuilds.methods.items():
            differences = [format_difference(costs[method] - cost, cost) for cost in baseline_costs]
            rows.append([title, *differences, rebuilds.measured_on])
    return markdown_grid(["our rebuild of", "vs. naive", "vs. best heuristic", "measured on"], rows) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rerun", action="store_true", help="evaluate the methods again")

    if parser.parse_args().rerun:
        figures = {rebuilds.problem: measure(rebuilds) for rebuilds in EVALUATIONS}
        write_atomically(FIGURES_FILE, json.dumps(figures, indent=1) + "\n")
    replace_table(ROOT / "README.md", "papers", table())


if __name__ == "__main__":
    main()
