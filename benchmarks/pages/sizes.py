"""Measure and print how the pretrained agents do on instances of other sizes than they were trained on.

python -m benchmarks.pages.sizes larger   # all problems, at three and ten times their size
python -m benchmarks.pages.sizes fleets   # task/members, with other numbers of entities
"""

import argparse
from collections.abc import Mapping
from typing import Any, NamedTuple

import allocenv
from allocenv.core.reporting.differences import format_difference
from allocenv.evaluation.analysis.summary import summarize
from allocenv.evaluation.tables.overview import overview_rows
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.code.provenance import machine

FACTORS = (1, 3, 10)
FLEET_SIZES = (30, 60, 100, 200)
N_FLEET_INSTANCES = 32


class Growing(NamedTuple):
    """A problem, the sizes that grow, and the number of test instances at each of the `FACTORS`."""

    problem: str
    sizes: Mapping[str, int]
    n_instances: tuple[int, int, int]
    params: Mapping[str, Any] = {}


PROBLEMS = (
    Growing("vm", {"n_pms": 50, "max_moves": 14}, (24, 12, 5), {"source": "varied"}),
    Growing("task", {"n_entities": 60, "n_slots": 5, "n_tasks": 30}, (16, 8, 2)),
    Growing("budget", {"prompts": 64, "offered": 24}, (96, 32, 16)),
    Growing("voting", {"questions": 10}, (400, 200, 64)),
    Growing("missions", {"n_entities": 20, "n_tasks": 50}, (24, 12, 3), {"preset": "dcmrta"}),
    Growing("missions", {"n_entities": 12, "n_tasks": 40}, (24, 12, 3), {"preset": "technicians"}),
)


def larger_table() -> tuple[list[str], list[list[str]]]:
    rows = []
    for problem, sizes, n_instances, params in PROBLEMS:
        cells = []
        for factor, limit in zip(FACTORS, n_instances, strict=True):
            all_params = {**params, **{name: factor * size for name, size in sizes.items()}}
            results = allocenv.evaluate(problem, against="heuristic,pretrained", limit=limit, params=all_params)
            (row,) = overview_rows(results, problem)
            cells.append(f"{format_difference(row.agent.difference, row.reference.objective.mean)} ({limit})")

        rows.append([" ".join([problem, *(f"{name}={value}" for name, value in {**params, **sizes}.items())]), *cells])
    return ["problem, and its size 1", *(f"size {factor}" for factor in FACTORS)], rows


def fleets_table() -> tuple[list[str], list[list[str]]]:
    methods = ("greedy", "members", "linear_cma")

    rows = []
    for n_entities in FLEET_SIZES:
        results = allocenv.evaluate("task/members", against=methods, limit=N_FLEET_INSTANCES, n_entities=n_entities)
        summaries = {summary.method: summary for summary in summarize(results, "linear_cma")}
        difference = format_difference(summaries["members"].difference, summaries["linear_cma"].objective.mean)

        net_values = [f"{-summaries[method].objective.mean:.1f}" for method in methods]
        rows.append([str(n_entities), *net_values, difference])
    return ["entities", *methods, "members vs. linear_cma"], rows


TABLES = {"larger": larger_table, "fleets": fleets_table}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("table", choices=TABLES)
    name = parser.parse_args().table

    footer = f"synthetic test instances; ± is the 95% confidence interval; {machine()}"
    print(f"{markdown_grid(*TABLES[name]())}\n\n`python -m benchmarks.pages.sizes {name}`; {footer}.")


if __name__ == "__main__":
    main()
