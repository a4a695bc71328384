"""Measure the methods of `task` on generated delivery days with a scarce fleet of couriers.

python -m benchmarks.pages.scarce_fleet
"""

import json
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

import allocenv
from allocenv.core import Array
from allocenv.core.batch import Batch
from allocenv.core.reporting.differences import format_difference
from allocenv.core.reporting.statistics import difference_interval
from allocenv.core.solving.rollout import Policy
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.problems.task.instance import TaskInstance
from allocenv.problems.task.instances.files import read_instance
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.heuristics import RULES, TeamPolicy
from allocenv.problems.task.solvers.linear import TunedPatience
from allocenv.problems.task.solvers.matching import MatchingPolicy
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import STORED

ROWS_FILE = STORED / "scarce_fleet.json"
METHODS = ("matching", "pretrained", "tuned_patience", "nearest")
FIRST_SEED = 56978  # 0xde92, the start of the hash of the commit in which `matching` learned to form teams
N_DAYS = 20
N_ORDERS = 600
MINUTES = 720


class Kind(NamedTuple):
    """A kind of day. A team is two couriers, who have different abilities if there are two."""

    n_couriers: int
    team_share: float = 0.0
    abilities: Sequence[str] = ("bike",)


KINDS = {"no teams": Kind(17), "pairs": Kind(23, 0.3), "two abilities": Kind(24, 0.3, ("bike", "van"))}


class Outcome(NamedTuple):
    """What a method achieves on D days of Q orders."""

    waits: Array  # [D, Q]  minutes from an order's arrival until its team is there
    net_values: Array  # [D]


def delivery_day(rng: np.random.Generator, kind: Kind = KINDS["no teams"]) -> dict[str, Any]:
    """Return the content of a day's file, in minutes and kilometres."""

    def somewhere() -> dict[str, Any]:
        x, y = rng.normal(0, 1.5, 2).clip(-4, 4).round(2).tolist()
        return {"x": x, "y": y}

    arrivals = np.sort(rng.uniform(0, MINUTES, N_ORDERS))
    orders = [somewhere() | {"arrival": int(minute), "work": int(rng.integers(8, 20))} for minute in arrivals]
    couriers = [somewhere() for _ in range(kind.n_couriers)]

    n_abilities = len(kind.abilities)
    team = dict.fromkeys(kind.abilities, 2 // n_abilities)
    for order in orders:
        order["needs"] = team if rng.random() < kind.team_share else {kind.abilities[rng.integers(n_abilities)]: 1}
    for index, courier in enumerate(couriers):
        courier["abilities"] = {kind.abilities[index % n_abilities]: 1}
    return {"speed": 0.32, "decay": 0.995, "entities": couriers, "tasks": orders}


def days_of(kind: Kind) -> list[TaskInstance]:
    """Return the days as allocenv reads them from a user's files."""
    days = []
    with tempfile.TemporaryDirectory() as folder:
        for seed in range(FIRST_SEED, FIRST_SEED + N_DAYS):
            file = Path(folder, f"day{seed}.json")
            file.write_text(json.dumps(delivery_day(np.random.default_rng(seed), kind)))
            days.append(read_instance(str(file)))
    return days


def _policy(method: str, problem: TaskAllocation) -> Policy:
    if method == "pretrained":
        return allocenv.load("task_two_stage").policy(problem)
    if method == "tuned_patience":
        return TunedPatience().policy()
    return MatchingPolicy() if method == "matching" else TeamPolicy(RULES[method], np.random.default_rng(0))


def play(method: str, days: Sequence[TaskInstance]) -> Outcome:
    """Play the days directly, since `evaluate` reports only the mean wait."""
    action = "team" if method in ("pretrained", "tuned_patience") else "entity"
    problem = TaskAllocation(action=action).for_instances(days)
    policy = _policy(method, problem)

    batch = Batch(problem, len(days))
    batch.load(days)
    state = batch.state.model
    while not state.is_over.all():
        batch.step(policy(batch))

    waits = np.array([state.done_at[row] - day.work - day.arrival for row, day in enumerate(days)])
    assert np.isfinite(waits).all(), f"{method} has left an order undone"
    return Outcome(waits, -batch.costs())


def rows_of(name: str, kind: Kind) -> list[list[str]]:
    """Return a row for each method on this kind of day."""
    days = days_of(kind)
    needs_team = np.array([day.need.sum(axis=1) > 1 for day in days])
    outcomes = {method: play(method, days) for method in METHODS}
    reference = outcomes["matching"].net_values

    rows = []
    for method, (waits, net_values) in outcomes.items():
        team_wait = f"{waits[needs_team].mean():.1f}" if needs_team.any() else ""
        minutes = [f"{waits.mean():.1f}", team_wait, f"{waits.max(axis=1).mean():.0f}"]
        if method == "matching":
            rows.append([name, method, *minutes, f"{reference.mean():.1f}"])
        else:
            difference = format_difference(difference_interval(reference - net_values), -float(reference.mean()))
            rows.append(["", method, *minutes, difference])
    return rows


def table() -> str:
    """Return the table of the stored rows, with its footer."""
    rows = json.loads(ROWS_FILE.read_text(encoding="utf-8"))
    headers = ["days", "method", "mean wait ↓", "for a team ↓", "a day's longest ↓", "net value ↑"]
    footer = (
        f"`python -m benchmarks.pages.scarce_fleet`; means of {N_DAYS} synthetic days of each kind, "
        f"with seeds from {FIRST_SEED}. A wait is the minutes until an order's whole team is there."
    )
    return f"{markdown_grid(headers, rows)}\n\n{footer}\n"


def main() -> None:
    rows = [row for name, kind in KINDS.items() for row in rows_of(name, kind)]
    write_atomically(ROWS_FILE, json.dumps(rows, ensure_ascii=False) + "\n")
    record_basis("scarce_fleet", "task")


if __name__ == "__main__":
    main()
