"""Built-in problems under changed rules or with another view, each beside the unchanged problem."""

from collections.abc import Iterator
from typing import Any

import numpy as np

import allocenv
from allocenv.core import Problem
from benchmarks.speed.table.measuring import Rival, Timing, races
from benchmarks.speed.table.players import (
    N_ROWS,
    SIZES,
    env_player,
    kernel_player,
    steps_in_decision,
)

VM, STORAGE, TASK, BUDGET = (allocenv.PROBLEMS[name] for name in SIZES)


class Zones(VM):
    def forbidden(self, s):
        return s.home_of[:, None] % 2 != np.arange(len(s.cores)) % 2


class Energy(VM):
    minimises = "power (W)"

    def own_objective(self, s):
        return (s.n_vms > 0) * (86 + 49 * (s.used_cores / s.cores) ** 0.7)


class EvenPages(STORAGE):
    def forbidden(self, s):
        return np.array([[s.request_page % 2 == 1, False]])


class Benched(TASK):
    def forbidden(self, s):
        return (np.arange(len(s.entity_cost)) % 3 == 0)[:, None]


class Tolled(TASK):
    def added_cost(self, s):
        return 0.5 * len(s.done_value)


class EvenPrompts(BUDGET):
    def forbidden(self, s):
        return s.offered[:, None] % 2 == 1


#: By label: the built-in problem, its class with the change, the parameters of both, and those of the change alone.
CHANGES: dict[str, tuple[str, type[Problem], dict[str, Any], dict[str, Any]]] = {
    "vm, forbidden": ("vm", Zones, {}, {}),
    "vm, own_objective": ("vm", Energy, {}, {}),
    "storage, forbidden": ("storage", EvenPages, {}, {}),
    "task, forbidden": ("task", Benched, {}, {}),
    "task, added_cost": ("task", Tolled, {}, {}),
    "budget, forbidden": ("budget", EvenPrompts, {}, {}),
    "vm, view 2": ("vm", VM, {"objective": "empty"}, {"view": 2}),
}


def changes() -> Iterator[Timing]:
    for label, (name, changed_class, shared, own) in CHANGES.items():
        rivals_by_size = []
        for size, n_rows in zip(SIZES[name], N_ROWS, strict=True):
            rivals_by_size.append(
                _players(changed_class(**size, **shared, **own), n_rows)
                | _players(allocenv.make_problem(name, **size, **shared), n_rows, prefix="unchanged ")
            )

        costs_by_size = races(rivals_by_size)
        for interface in ("kernel", "make", "make_sb3"):
            costs, unchanged = (
                [costs[key] for costs in costs_by_size] for key in (interface, f"unchanged {interface}")
            )
            yield Timing(f"{label}: {interface}", costs, "unchanged", unchanged)


def _players(problem: Problem, n_rows: int, prefix: str = "") -> dict[str, Rival]:
    n_steps = steps_in_decision(problem)
    return {
        f"{prefix}kernel": kernel_player(problem, n_rows),
        f"{prefix}make": env_player(allocenv.make(problem), n_steps),
        f"{prefix}make_sb3": env_player(allocenv.make_sb3(problem, n_rows), n_steps),
    }
