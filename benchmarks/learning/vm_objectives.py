"""Measure the pretrained `vm_general` and a linear policy against the heuristics, for empty, balance and fill.

python -m benchmarks.learning.vm_objectives                       # print the stored figures
python -m benchmarks.learning.vm_objectives --rerun [SETTING...]  # measure again first, in about three minutes

The linear policy has the agent's features and training; its card names the command. Google's clusters and Alibaba's
need `allocenv data get`.
"""

import argparse
import json
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np

import allocenv
from allocenv.core.reporting.statistics import difference_interval
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import STORED

STORED_FILE = STORED / "vm_objectives.json"
LINEAR_WEIGHTS = STORED / "vm_linear.safetensors"

AGENT = "general"
LINEAR = "linear policy"
PLANNER = "planner"
HEURISTICS = {
    "empty": ("greedy", "fewest_first", "shortest_drain"),
    "balance": ("greedy",),
    "fill": ("greedy", "look_ahead"),
}

SMALL = {"n_pms": 40, "max_moves": 12}
MEDIUM = {"n_pms": 60, "max_moves": 30}


class Setting(NamedTuple):
    """The first test instances of a set, and the problem's parameters."""

    objective: str
    instances: str
    n_instances: int
    params: Mapping[str, Any] = {}
    with_planner: bool = False


SETTINGS = {
    "empty default": Setting("empty", "test", 20, with_planner=True),
    "empty varied": Setting("empty", "test", 40, {"source": "varied", **MEDIUM}),
    "empty roomy": Setting("empty", "test", 24, {"source": "roomy", **SMALL}),
    "empty crowded": Setting("empty", "test", 24, {"source": "crowded", **MEDIUM}),
    "empty pods": Setting("empty", "pods", 8),
    "empty odd": Setting("empty", "odd", 8),
    "empty 1000": Setting("empty", "test", 3, {"n_pms": 1000, "max_moves": 200}),
    "empty t1": Setting("empty", "t1", 20, with_planner=True),
    "empty google": Setting("empty", "google", 30),
    "empty openb": Setting("empty", "openb", 4),
    "balance default": Setting("balance", "test", 10),
    "balance varied": Setting("balance", "test", 24, {"source": "varied", **SMALL}),
    "balance t1": Setting("balance", "t1", 6),
    "balance google": Setting("balance", "google", 16),
    "balance openb": Setting("balance", "openb", 4),
    "fill gpus": Setting("fill", "test", 24, {"source": "gpus", **SMALL}),
    "fill openb": Setting("fill", "openb", 4),
}


def measure(setting: Setting) -> dict[str, list[float]]:
    """Return each method's objective on each cluster. Lower is better."""
    against = [*HEURISTICS[setting.objective], AGENT, *([PLANNER] if setting.with_planner else [])]
    results = allocenv.evaluate(
        "vm",
        {LINEAR: LINEAR_WEIGHTS},
        against=",".join(against),
        instances=setting.instances,
        limit=setting.n_instances,
        params={"objective": setting.objective, **setting.params},
        seconds=1.0,
        progress=False,
    )
    rows = results.final().rows  # without the planner's shorter limits
    return {name: [round(row.objective, 7) for row in rows if row.method == name] for name in results.methods}


def stored_objectives() -> dict[str, dict[str, list[float]]]:
    """Return what `measure` gave, by setting."""
    objectives: dict[str, dict[str, list[float]]] = json.loads(STORED_FILE.read_text("utf-8"))
    return objectives


def _row(label: str, objectives: Mapping[str, list[float]], methods: tuple[str, ...]) -> list[str]:
    best = min(HEURISTICS[SETTINGS[label].objective], key=lambda name: np.mean(objectives[name]))
    reference = np.array(objectives[best])

    cells = []
    for method in methods:
        if method in objectives and method != best:
            lead = difference_interval(100 * (reference - objectives[method]) / abs(reference.mean()))
            cells.append(f"{lead.mean:+.1f} ± {lead.margin:.1f}")
        else:
            cells.append("")
    return [f"{label} ({len(reference)})", best, *cells]


def table(min_instances: int = 1) -> str:
    """Return the Markdown table of the settings that have so many clusters, with its footer."""
    methods = (AGENT, LINEAR, "fewest_first", PLANNER)
    labels = [label for label, setting in SETTINGS.items() if setting.n_instances >= min_instances]
    rows = [_row(label, stored_objectives()[label], methods) for label in labels]
    footer = (
        "`python -m benchmarks.learning.vm_objectives --rerun`; the lead over the best heuristic in percent, on this "
        "many test clusters; ± is the paired 95% confidence interval. The planner has one second."
    )
    return f"{markdown_grid(['setting', 'best heuristic', *methods], rows)}\n\n{footer}\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rerun", nargs="*", choices=SETTINGS, metavar="SETTING", help="default: all")
    labels = parser.parse_args().rerun

    for label in [] if labels is None else labels or SETTINGS:
        write_atomically(STORED_FILE, json.dumps(stored_objectives() | {label: measure(SETTINGS[label])}) + "\n")
        record_basis("vm_objectives", "vm")
        print(f"{label}: done", flush=True)

    print(table())


if __name__ == "__main__":
    main()
