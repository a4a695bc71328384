"""Measure each pretrained agent against the best heuristic, in a grid of settings. All grids take ten minutes.

python -m benchmarks.pages.other_settings [GRID...]
"""

import argparse
import json
from collections.abc import Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Any, NamedTuple

import numpy as np

import allocenv
from allocenv.agents.config import format_assignments
from allocenv.agents.solvers.pretrained import pretrained_solvers
from allocenv.core.reporting.statistics import difference_interval
from allocenv.evaluation.inputs.against import FOR_VERDICT
from allocenv.evaluation.inputs.baselines import unsuited_agent
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.problems.registry import spec_of
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import STORED

STORED_FILE = STORED / "other_settings.json"

HEADERS = ["problem", "setting", "best heuristic", "first agent", "second agent"]
LINEAR = "linear policy"
LINEAR_WEIGHTS = STORED / "task_linear.safetensors"  # its card names the command

Params = Mapping[str, Any]
#: The best heuristic of a setting, and each agent's lead over it in percent, with the margin of its 95% interval
Outcome = dict[str, Any]


class Grid(NamedTuple):
    """The settings in which the agents of a problem play.

    Args:
        problem: the problem, or its form.
        agents: one or two rows of pretrained agents, or `LINEAR`.
        n_instances: the test instances of each setting.
        seen: the settings of a kind that the first agent's training has included.
        unseen: the others.
        shared: the parameters of all settings.
        heuristics: those among which the best is the reference.
        title: the grid's name in the summary, if its problem has another grid there.
    """

    problem: str
    agents: tuple[str, ...]
    n_instances: int
    seen: Sequence[Params]
    unseen: Sequence[Params]
    shared: Params = MappingProxyType({})
    heuristics: str = "naive,heuristic"
    title: str = ""

    def settings(self) -> Iterator[tuple[str, Params]]:
        """Yield the label and all parameters of each setting."""
        for changes in (*self.seen, *self.unseen):
            label = " ".join(format_assignments(changes)) or "default"
            yield label + (" †" if changes in self.unseen else ""), {**self.shared, **changes}


def each(name: str, *values: object) -> list[Params]:
    """Return a setting for each value of one parameter."""
    return [{name: value} for value in values]


VARIED_DAYS = [*each("horizon", 25, 35, 50, 70), {"speed": 0.3}, {"n_entities": 30}, {"n_tasks": 60}]
OTHER_DAYS = [{"horizon": 200}, *each("n_tasks", 10, 100), *each("n_slots", 2, 10), *each("decay", 0.9, 1)]
OTHER_DAYS += [{"arrivals": 0.3}, *each("preset", "material", "electric")]
THREE_DEVICES = {"devices": "H,M,L_SSD", "shares": [0.05, 0.1]}

GRIDS = {
    "vm": Grid(
        "vm",
        ("two_stage", "vmr2l"),
        n_instances=96,
        seen=[{}, {"source": "gridlocked", "objective": "gpu:1"}],
        unseen=[
            *each("objective", "cpu:8", "cpu:32", "cpu:64", "memory:64"),
            *each("source", "roomy", "crowded", "odd", "pods"),
            *each("max_moves", 3, 40),
            {"move_price": 0.3},
        ],
        shared={"n_pms": 40, "max_moves": 12},
    ),
    "general": Grid(
        "vm",
        ("general", "vmr2l"),
        n_instances=96,
        seen=[{"objective": "empty"}, {"source": "gpus", "objective": "fill"}],
        unseen=[{"objective": "balance"}, {"source": "crowded", "objective": "empty"}],
        shared={"n_pms": 40, "max_moves": 12},
        title="vm, other objectives",
    ),
    "storage": Grid(
        "storage",
        ("two_stage",),
        n_instances=28,
        seen=[{}, {"devices": "H,L"}],
        unseen=[
            *each("shares", 0.02, 0.5),
            {"devices": "M,L"},
            {"devices": "H,M,L", "shares": [0.05, 0.1]},
            *each("accounting", "background", "free", "free_evictions"),
            {"loop": "open"},
            *each("wear_price", 2, 10),
        ],
    ),
    "migration": Grid(
        "storage/migration",
        ("migration",),
        n_instances=14,
        seen=[{}],
        unseen=[*each("shares", 0.02, 0.5), {"devices": "H,L"}, THREE_DEVICES, *each("wear_price", 0, 10)],
    ),
    "task": Grid("task", ("two_stage", LINEAR), n_instances=64, seen=[{}, *VARIED_DAYS], unseen=OTHER_DAYS),
    "members": Grid("task/members", ("members",), n_instances=24, seen=[{}], unseen=[*VARIED_DAYS, *OTHER_DAYS]),
    "preassign": Grid(
        "task",
        ("preassign", "preassign_sac"),
        n_instances=24,
        seen=[{}],
        unseen=[{"horizon": 35}, {"n_entities": 30}, {"n_tasks": 60}],
        shared={"action": "entity"},
        heuristics="greedy,tuned_patience,rate,rate_margin",  # like these agents, they form their own teams
    ),
    "missions": Grid(
        "missions",
        ("two_stage",),
        n_instances=24,
        seen=[{}, *each("preset", "dcmrta", "heteromrta", "technicians", "projects")],
        unseen=[{"preset": "plain_projects"}, {"n_tasks": 100}],
    ),
    "budget": Grid(
        "budget",
        ("two_stage", "maskable_ppo"),
        n_instances=24,
        seen=[{}, {"passes": 0.25}],
        unseen=[
            {"passes": 16},
            *each("repeat_discount", 0.3, 1),
            *each("saturation", 0, 20),
            *each("offered", 4, 64),
            {"max_group": 32},
        ],
        shared={"prompts": 64, "offered": 24},
    ),
    "rounds": Grid(
        "budget/rounds", ("rounds",), n_instances=16, seen=[{}], unseen=[*each("rollouts", 48, 768), {"updates": 30}]
    ),
    "voting": Grid(
        "voting",
        ("two_stage",),
        n_instances=64,
        seen=[{}],
        unseen=[*each("price", 0.0005, 0.02), {"selection": "majority"}, {"pass_at": 2}],
    ),
}


def measure(grid: Grid, params: Params) -> Outcome:
    """Play one setting. An agent whose features it lacks has no lead there."""
    fitting = pretrained_solvers(allocenv.make_problem(grid.problem, **params))
    against = [grid.heuristics, *(agent for agent in grid.agents if agent in fitting)]
    agents = {LINEAR: LINEAR_WEIGHTS} if LINEAR in grid.agents else None
    results = allocenv.evaluate(
        grid.problem, agents, against=",".join(against), limit=grid.n_instances, params=params, progress=False
    )

    costs = {name: np.array([row.objective for row in results.rows if row.method == name]) for name in results.methods}
    best = min(sorted(costs.keys() - set(grid.agents)), key=lambda name: costs[name].mean())

    leads = {}
    for agent in (agent for agent in grid.agents if agent in costs):
        lead = difference_interval(100 * (costs[best] - costs[agent]) / abs(costs[best].mean()))
        leads[agent] = [round(lead.mean, 2), round(lead.margin, 2)]
    return {"heuristic": best, "leads": leads}


def stored_outcomes() -> dict[str, dict[str, Outcome]]:
    """Return what `measure` gave, by grid and by the label of the setting."""
    outcomes: dict[str, dict[str, Outcome]] = json.loads(STORED_FILE.read_text("utf-8"))
    return outcomes


def default_agent(grid: Grid, params: Params) -> str | None:
    """Return the pretrained agent that a default table plays in a setting, if any."""
    problem = allocenv.make_problem(grid.problem, **params)
    baselines_for = spec_of(problem).report.baselines
    assert baselines_for is not None

    return None if unsuited_agent(problem, FOR_VERDICT) else baselines_for(problem).pretrained


def _rows_of(grid: Grid, outcomes: Mapping[str, Outcome]) -> Iterator[list[str]]:
    name = " ".join([grid.problem, *format_assignments(grid.shared)])
    agents = (*grid.agents, "")[:2]
    yield [name, f"{grid.n_instances} instances", "", *agents]

    for label, params in grid.settings():
        cells = dict.fromkeys(grid.agents, "–")
        for agent, (lead, margin) in outcomes[label]["leads"].items():
            text = f"{lead:+.1f} ± {margin:.1f}"
            cells[agent] = text if agent == default_agent(grid, params) else f"({text})"
        yield ["", label, outcomes[label]["heuristic"], *(cells.get(agent, "") for agent in agents)]


def grid_page() -> str:
    """Return a Markdown page with every setting."""
    outcomes = stored_outcomes()
    rows = [row for name, grid in GRIDS.items() for row in _rows_of(grid, outcomes[name])]
    footer = (
        "`python -m benchmarks.pages.other_settings`; each agent's lead over the best heuristic in percent, on "
        "synthetic test instances; ± is the paired 95% confidence interval. † The first agent never saw this setting "
        "in training. ( ) The agent plays here only if you ask for it. – It cannot play here."
    )
    return f"# The pretrained agents in other settings\n\n{markdown_grid(HEADERS, rows)}\n\n{footer}\n"


def summary_table() -> str:
    """Return a row for each grid, over the settings in which a default table has a pretrained agent."""
    rows = []
    for name, grid in GRIDS.items():
        outcomes = stored_outcomes()[name]
        leads = {
            label.removesuffix(" †"): outcomes[label]["leads"][agent]
            for label, params in grid.settings()
            if (agent := default_agent(grid, params)) in outcomes[label]["leads"]
        }
        if leads:
            worst, *_, best = sorted(leads, key=leads.__getitem__)
            cells = ["{:+.1f} ± {:.1f}, with {}".format(*leads[label], label) for label in (worst, best)]
            rows.append([grid.title or grid.problem, str(len(leads)), *cells])

    table = markdown_grid(["problem", "settings", "at its worst", "at its best"], rows)
    return f"{table}\n\n`python -m benchmarks.pages.other_settings`; synthetic test instances.\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("grids", nargs="*", metavar="GRID", help=f"{', '.join(GRIDS)}; default: all")

    for name in parser.parse_args().grids or GRIDS:
        outcomes = {}
        for label, params in GRIDS[name].settings():
            outcomes[label] = measure(GRIDS[name], params)
            print(f"{name}, {label}: {outcomes[label]}", flush=True)
        write_atomically(STORED_FILE, json.dumps(stored_outcomes() | {name: outcomes}, ensure_ascii=False) + "\n")

        record_basis(f"other_settings/{name}", GRIDS[name].problem)


if __name__ == "__main__":
    main()
