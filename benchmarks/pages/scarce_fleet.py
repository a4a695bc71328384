"""Measure and print the table of `task` on generated delivery days with a scarce fleet of couriers.

python -m benchmarks.pages.scarce_fleet
"""

import json
import tempfile
from pathlib import Path
from typing import Any

import numpy as np

import allocenv
from allocenv.core.reporting.differences import format_difference
from allocenv.evaluation.analysis.summary import summarize
from allocenv.evaluation.tables.text import markdown_grid

METHODS = ("matching", "pretrained", "rate", "nearest")
N_DAYS = 12
N_ORDERS = 600
N_COURIERS = 17
MINUTES = 720


def delivery_day(rng: np.random.Generator) -> dict[str, Any]:
    """Return the content of a day's file, in minutes and kilometres."""

    def somewhere() -> dict[str, float]:
        x, y = rng.normal(0, 1.5, 2).clip(-4, 4).round(2).tolist()
        return {"x": x, "y": y}

    arrivals = np.sort(rng.uniform(0, MINUTES, N_ORDERS))
    orders = [somewhere() | {"arrival": int(minute), "work": int(rng.integers(8, 20))} for minute in arrivals]
    return {"speed": 0.32, "decay": 0.995, "entities": [somewhere() for _ in range(N_COURIERS)], "tasks": orders}


def table() -> str:
    """Evaluate the methods, and return the table with its footer."""
    with tempfile.TemporaryDirectory() as folder:
        for day in range(N_DAYS):
            Path(folder, f"day{day}.json").write_text(json.dumps(delivery_day(np.random.default_rng(day))))
        results = allocenv.evaluate("task", against=METHODS, instances=folder, processes=1)

    summaries = {summary.method: summary for summary in summarize(results, "matching")}
    rows = []
    for method, summary in summaries.items():
        response = np.mean([row.metrics["response"] for row in results.rows if row.method == method])
        difference = format_difference(summary.difference, summaries["matching"].objective.mean)
        rows.append(
            [method, f"{response:.1f}", f"{-summary.objective.mean:.1f}", "" if method == "matching" else difference]
        )

    headers = ["method", "minutes until a courier is there ↓", "net value ↑", "vs. matching"]
    footer = f"`python -m benchmarks.pages.scarce_fleet`; {N_DAYS} synthetic days; ± is the 95% confidence interval."
    return f"{markdown_grid(headers, rows)}\n\n{footer}"


if __name__ == "__main__":
    print(table())
