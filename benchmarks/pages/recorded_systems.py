"""Write the tables of the page "Recorded systems".

python -m benchmarks.pages.recorded_systems                    # write them from the stored figures
python -m benchmarks.pages.recorded_systems --rerun [NAME...]  # first evaluate again; this needs the real data

The tables of the language model are made from the runs of `benchmarks.smollm.run`, which are never repeated here.
"""

import argparse
import json
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np

import allocenv
from allocenv.core import Array
from allocenv.core.reporting.decimals import decimals_for, format_number
from allocenv.core.reporting.differences import format_difference
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.summary import best_rule, summarize, values_by_instance
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.marks import ROOT, STORED, replace_table
from benchmarks.smollm import report as smollm

PAGE = ROOT / "docs" / "results" / "recorded_systems.md"
FIGURES_FILE = STORED / "recorded_systems.json"

ROLES = {
    kinds.NAIVE: "naive baseline",
    kinds.HEURISTIC: "heuristic",
    kinds.PRETRAINED: "agent",
    kinds.LEARNED: "online agent",
    kinds.PLANNER: "search",
}


class Evaluation(NamedTuple):
    """The arguments of `allocenv evaluate` for one table, and a heuristic to show even if it is not the best."""

    problem: str
    instances: str
    against: str = "naive,heuristic,pretrained"
    params: Mapping[str, Any] = {}
    usual_rule: str = ""
    seeds: Mapping[str, int] = {}  # the options `seed` and `seeds`, if a method is random

    @property
    def command(self) -> str:
        settings = "".join(f" --set {name}={value}" for name, value in self.params.items())
        settings += "".join(f" --{name} {value}" for name, value in self.seeds.items())
        return f"allocenv evaluate {self.problem} --instances {self.instances}{settings} --against {self.against}"


STORAGE_METHODS = "naive,heuristic,pretrained,page_value"
STORAGE_SEEDS = {"seed": 64455, "seeds": 3}

EVALUATIONS = {
    "google-chunks": Evaluation("vm", "google", "naive,heuristic,pretrained,planner"),
    "google-empty": Evaluation(
        "vm", "google", "naive,heuristic,pretrained,planner", {"objective": "empty"}, usual_rule="greedy"
    ),
    "hosting-placement": Evaluation("storage", "hosting", STORAGE_METHODS, seeds=STORAGE_SEEDS),
    "hosting-migration": Evaluation(
        "storage/migration", "hosting", STORAGE_METHODS, usual_rule="heat", seeds=STORAGE_SEEDS
    ),
    "san-francisco": Evaluation("task", "san_francisco", usual_rule="nearest"),
}


def measure(evaluation: Evaluation, processes: int | None) -> dict[str, Any]:
    """Run an evaluation, and return the figures of its table."""
    problem, instances, against, params, usual_rule, seeds = evaluation
    results = allocenv.evaluate(
        problem, instances=instances, against=against, params=params, processes=processes, **seeds
    )
    final = results.final()
    heuristic = best_rule(results)
    assert heuristic is not None

    shown_rules = (heuristic, usual_rule)
    summaries = [row for row in summarize(results) if row.kind != kinds.HEURISTIC or row.method in shown_rules]
    return {
        "origin": results.origin,
        "objective": results.objective,
        "higher_is_better": results.higher_is_better,
        "heuristic": heuristic,
        "methods": {
            summary.method: {
                "kind": summary.kind,
                "costs": values_by_instance(final, summary.method).mean(axis=1).tolist(),
                "difference": [*summary.difference],
                "verdict": summary.verdict,
            }
            for summary in summaries
        },
    }


def tables() -> dict[str, str]:
    """Return each table with its footer, by the name of its marks."""
    stored = json.loads(FIGURES_FILE.read_text(encoding="utf-8"))
    evaluated = {name: _table(evaluation, stored[name]) for name, evaluation in EVALUATIONS.items()}
    return evaluated | {"smollm-retry": smollm.retry_table(), "smollm": smollm.table()}


def _table(evaluation: Evaluation, figures: dict[str, Any]) -> str:
    label = ObjectiveLabel(higher_is_better=figures["higher_is_better"])
    heuristic = figures["heuristic"]
    methods = figures["methods"]
    heuristic_costs = np.array(methods[heuristic]["costs"])
    decimals = decimals_for([heuristic_costs.mean()])

    rows = []
    for name in sorted(methods, key=lambda name: list(ROLES).index(methods[name]["kind"])):
        method = methods[name]
        costs = np.array(method["costs"])
        comparison = ["", ""]
        if name != heuristic:
            mean_text = format_difference(Interval(*method["difference"]), heuristic_costs.mean())
            comparison = [mean_text, _worst_case(costs, heuristic_costs)]
        rows.append([name, ROLES[method["kind"]], format_number(label.natural(costs.mean()), decimals), *comparison])

    headers = ["method", "kind", f"{figures['objective']} {label.arrow}", f"vs. {heuristic}", "at its worst"]
    footer = f"`{evaluation.command}`; {len(heuristic_costs)} instances; {figures['origin']}."
    return f"{markdown_grid(headers, rows)}\n\n{footer}\n"


def _worst_case(costs: Array, heuristic_costs: Array) -> str:
    """Return the largest loss on one instance, in per cent of the heuristic's result there."""
    losses = costs - heuristic_costs
    worst = (losses / np.abs(heuristic_costs)).argmax()
    return format_difference(losses[worst], heuristic_costs[worst])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rerun", nargs="*", choices=EVALUATIONS, metavar="NAME", help=", ".join(EVALUATIONS))
    parser.add_argument("--processes", type=int, help="the processes of each evaluation")
    arguments = parser.parse_args()

    for name in [] if arguments.rerun is None else arguments.rerun or EVALUATIONS:
        figures = measure(EVALUATIONS[name], arguments.processes)
        stored = json.loads(FIGURES_FILE.read_text(encoding="utf-8")) if FIGURES_FILE.exists() else {}
        write_atomically(FIGURES_FILE, json.dumps(stored | {name: figures}) + "\n")

    for name, table in tables().items():
        replace_table(PAGE, name, table)


if __name__ == "__main__":
    main()
