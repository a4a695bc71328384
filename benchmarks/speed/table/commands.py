"""`evaluate`, and the commands that show its results."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib.figure import Figure

import allocenv
from allocenv.evaluation.files.result_files import write_results
from allocenv.evaluation.kinds import YOURS
from allocenv.utils.display.plotting import DPI, to_pixels
from benchmarks.speed.table.measuring import (
    Cost,
    Timing,
    alone,
    calling,
    command,
    commands_repeated,
    measure,
    races,
    repeated,
    timings,
)
from benchmarks.speed.table.players import (
    N_ROWS,
    SIZES,
    budget_run,
    evaluation_player,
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
N_SWEPT = (2, 20)  # agents, or values of a parameter


def evaluate() -> Iterator[Timing]:
    for name, evaluations in EVALUATIONS.items():
        agents = {"pretrained": f"{name}_two_stage", "SB3 model": untrained_sb3_model(name), "function": first_legal}
        rivals_by_size = []
        for (limit, shortening), size, n_rows in zip(evaluations, SIZES[name], N_ROWS, strict=False):
            params = size | shortening
            options = {"against": "", "limit": limit, "progress": False, "params": params}
            rivals = {kind: evaluation_player(name, agent, **options) for kind, agent in agents.items()}
            rivals_by_size.append({"kernel": kernel_player(allocenv.make_problem(name, **params), n_rows), **rivals})

        _, *rows = timings(name, races(rivals_by_size), "kernel")
        yield from rows


def commands() -> Iterator[Timing]:
    figure = Figure(figsize=(13, 5.2), dpi=DPI)
    figure.subplots(1, 2)
    empty_frames = Cost(N_FRAMES * alone(calling(to_pixels, figure))[0].seconds)
    for name in SIZES:
        yield Timing(
            f"watch {name}", [command(f"watch {name} --out a.gif")], f"{N_FRAMES} empty frames", [empty_frames]
        )

    yield Timing("export weights", [command(f"export weights {budget_run()} --name exported")])

    one_run, *many_runs = commands_repeated([f"compare {folder_of_runs(n_runs)}" for n_runs in (1, 4, 40)])
    yield Timing("compare, 4 and 40 runs", many_runs, "compare, one run", 2 * [one_run])

    evaluate_vm = partial(allocenv.evaluate, "vm", against="naive,heuristic", limit=100, progress=False, max_moves=2)
    results = evaluate_vm(n_pms=5)
    for n_agents in N_SWEPT:
        write_results(_with_agents(results, n_agents), Path(f"sweep{n_agents}"))

    copying = alone(*(calling(_with_agents, results, n_agents) for n_agents in N_SWEPT))
    printing = repeated([lambda n=n_agents: measure(partial(str, _with_agents(results, n))) for n_agents in N_SWEPT])
    comparing = commands_repeated(f"compare sweep{n_agents}" for n_agents in N_SWEPT)
    yield Timing("print results, 2 and 20 agents", printing, "a copy of their rows", copying)
    yield Timing("compare, 2 and 20 agents", comparing, "compare, one run", 2 * [one_run])

    folders = [f"size{n_pms}" for n_pms in range(5, 5 + max(N_SWEPT))]
    for n_pms, folder in enumerate(folders, start=5):
        write_results(_with_agents(evaluate_vm(n_pms=n_pms), 2), Path(folder))
    joining = commands_repeated(f"compare {' '.join(folders[:n_sizes])} --by n_pms" for n_sizes in N_SWEPT)
    yield Timing("compare --by, 2 and 20 evaluations", joining, "compare, one run", 2 * [one_run])


def _with_agents(results: allocenv.Results, n_agents: int) -> allocenv.Results:
    """Return the results of a sweep, in which copies of a baseline's rows stand for the agents."""
    rng = np.random.default_rng(0)
    names = [f"agent{index}" for index in range(n_agents)]
    rows = [
        replace(row, method=name, objective=rng.random()) for name in names for row in results.rows_of(results.naive)
    ]
    return replace(results, rows=[*results.rows, *rows], kinds={**results.kinds, **dict.fromkeys(names, YOURS)})
