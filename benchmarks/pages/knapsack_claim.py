"""Measure Knapsack RL by its paper's own claim: 20 to 40% more effective gradients than equal groups of 8.

python -m benchmarks.pages.knapsack_claim    # this needs the real data
"""

import json
from typing import Any

import numpy as np

import allocenv
from allocenv.core.reporting.differences import format_difference
from allocenv.core.reporting.statistics import mean_interval
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import STORED

FIGURES_FILE = STORED / "knapsack_claim.json"

METHOD = "knapsack_rl"
BASELINE = "equal_8"
METHODS = (METHOD, BASELINE, "value_per_token")

#: The options of `allocenv.evaluate` for each row
EVALUATIONS: dict[str, dict[str, Any]] = {
    "grpo": {"instances": "grpo", "limit": 4, "params": {"passes": 8}},
    "synthetic": {"limit": 100},
}
TITLES = {
    "grpo": "a recorded run's rates, 8 passes",
    "synthetic": "synthetic pools, up to 4 passes",
}

#: For each method, its `effective_gradients` (a fraction) and `value` (per unit of tokens) on each instance
Figures = dict[str, dict[str, list[float]]]


def measure(name: str) -> Figures:
    """Run one of the `EVALUATIONS`."""
    results = allocenv.evaluate("budget", against=METHODS, processes=1, **EVALUATIONS[name])
    return {
        method: {
            "effective_gradients": [row.metrics["effective_gradients"] for row in results.rows if row.method == method],
            "value": [-row.objective for row in results.rows if row.method == method],
        }
        for method in METHODS
    }


def stored_figures() -> dict[str, Figures]:
    """Return the figures of each row, by the keys of `TITLES`."""
    figures: dict[str, Figures] = json.loads(FIGURES_FILE.read_text(encoding="utf-8"))
    return figures


def difference(figures: Figures, measure_name: str, baseline: str = BASELINE) -> str:
    """Return Knapsack RL's paired difference to a baseline, such as `33.6% ± 1.0 better`."""
    own, other = (np.array(figures[method][measure_name]) for method in (METHOD, baseline))
    return format_difference(mean_interval(other - own), other.mean())


def table() -> str:
    """Return the Markdown table of the stored figures, with its footer."""
    stored = stored_figures()

    rows = []
    for name, title in TITLES.items():
        figures = stored[name]
        shares = [f"{100 * np.mean(figures[method]['effective_gradients']):.1f}" for method in (BASELINE, METHOD)]
        rows.append([title, *shares, difference(figures, "effective_gradients"), difference(figures, "value")])

    sizes = {name: len(figures[METHOD]["value"]) for name, figures in stored.items()}
    footer = (
        f"`python -m benchmarks.pages.knapsack_claim`; {sizes['grpo']} pools of `grpo`, and {sizes['synthetic']} "
        "synthetic ones. The percentages are effective gradients."
    )
    headers = ["measured on", f"{BASELINE} %", f"{METHOD} %", "difference", "difference in value"]
    return f"{markdown_grid(headers, rows)}\n\n{footer}\n"


def main() -> None:
    write_atomically(FIGURES_FILE, json.dumps({name: measure(name) for name in EVALUATIONS}) + "\n")
    record_basis("knapsack_claim", "budget", uses_pretrained=False)


if __name__ == "__main__":
    main()
