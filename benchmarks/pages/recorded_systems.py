"""Evaluate the pretrained agents on recorded systems. This needs the real data.

python -m benchmarks.pages.recorded_systems [NAME...]
"""

import argparse
import json
from collections.abc import Mapping
from typing import Any, NamedTuple

import allocenv
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.summary import best_rule, summarize, values_by_instance
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import STORED

FIGURES_FILE = STORED / "recorded_systems.json"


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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(EVALUATIONS))
    parser.add_argument("--processes", type=int, help="the processes of each evaluation")
    arguments = parser.parse_args()

    for name in arguments.names or EVALUATIONS:
        figures = measure(EVALUATIONS[name], arguments.processes)
        stored = json.loads(FIGURES_FILE.read_text(encoding="utf-8")) if FIGURES_FILE.exists() else {}
        write_atomically(FIGURES_FILE, json.dumps(stored | {name: figures}) + "\n")

        record_basis(name, EVALUATIONS[name].problem)


if __name__ == "__main__":
    main()
