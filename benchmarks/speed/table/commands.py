"""`evaluate`, and the commands that show its results."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib.figure import Figure

import allocenv
from allocenv.core.reporting.rows import Row
from allocenv.evaluation.files.result_files import write_results
from allocenv.evaluation.kinds import YOURS
from allocenv.utils.display.plotting import DPI, to_pixels
from benchmarks.speed.table.measuring import Cost, Timing, alone, calling, command, measure, timings
from benchmarks.speed.table.players import (
    N_ROWS,
    SIZES,
    budget_run,
    first_legal,
    folder_of_runs,
    kernel_player,
    untrained_sb3_model,
)

#: At each size, the number of instances and the parameters that shorten an episode. Storage's traces have one size.
EVALUATIONS: dict[str, list[tuple[int, dict[str, Any]]]] = {
    "vm": [(8, {}), (1, {})],
    "storage": [(1, {})],
    "task": [(8, {"step_limit": 100}), (1, {"step_limit": 100})],
    "budget": [(4, {"passes": 0.5}), (1, {"passes": 0.1})],
}
N_FRAMES = 21


def evaluate() -> Iterator[Timing]:
    for name, evaluations in EVALUATIONS.items():
        agents = {"pretrained": f"{name}_two_stage", "SB3 model": untrained_sb3_model(name), "function": first_legal}
        costs_by_size = []
        for (limit, shortening), size, n_rows in zip(evaluations, SIZES[name], N_ROWS, strict=False):
            params = size | shortening
            costs = {kind: _cost_per_decision(name, agent, limit, params) for kind, agent in agents.items()}
            costs_by_size.append(
                {"kernel": alone(kernel_player(allocenv.make_problem(name, **params), n_rows)), **costs}
            )

        _, *rows = timings(name, costs_by_size, "kernel")
        yield from rows


def _cost_per_decision(name: str, agent: object, limit: int, params: dict[str, Any]) -> Cost:
    rows: list[Row] = []
    options = {"against": "", "limit": limit, "progress": False, "params": params}
    seconds, megabytes = measure(lambda: rows.extend(allocenv.evaluate(name, {"agent": agent}, **options).rows))
    return Cost(seconds / sum(row.decisions for row in rows), megabytes)


def commands() -> Iterator[Timing]:
    figure = Figure(figsize=(13, 5.2), dpi=DPI)
    figure.subplots(1, 2)
    empty_frames = Cost(N_FRAMES * alone(calling(to_pixels, figure)).seconds)
    for name in SIZES:
        yield Timing(
            f"watch {name}", [command(f"watch {name} --out a.gif")], f"{N_FRAMES} empty frames", [empty_frames]
        )

    yield Timing("export weights", [command(f"export weights {budget_run()} --name exported")])

    command(f"compare {folder_of_runs(1)}")  # for its imports
    one_run = 2 * [command(f"compare {folder_of_runs(1)}")]
    many_runs = [command(f"compare {folder_of_runs(n_runs)}") for n_runs in (4, 40)]
    yield Timing("compare, 4 and 40 runs", many_runs, "compare, one run", one_run)

    results = allocenv.evaluate("vm", against="naive,heuristic", limit=100, progress=False, n_pms=5, max_moves=2)
    copying, printing, comparing = [], [], []
    for n_agents in (2, 20):
        copying.append(alone(calling(_with_agents, results, n_agents)))
        printing.append(measure(partial(str, _with_agents(results, n_agents))))
        write_results(_with_agents(results, n_agents), Path(f"sweep{n_agents}"))
        comparing.append(command(f"compare sweep{n_agents}"))
    yield Timing("print results, 2 and 20 agents", printing, "a copy of their rows", copying)
    yield Timing("compare, 2 and 20 agents", comparing, "compare, one run", one_run)


def _with_agents(results: allocenv.Results, n_agents: int) -> allocenv.Results:
    """Return the results of a sweep, in which copies of a baseline's rows stand for the agents."""
    rng = np.random.default_rng(0)
    names = [f"agent{index}" for index in range(n_agents)]
    rows = [
        replace(row, method=name, objective=rng.random()) for name in names for row in results.rows_of(results.naive)
    ]
    return replace(results, rows=[*results.rows, *rows], kinds={**results.kinds, **dict.fromkeys(names, YOURS)})
