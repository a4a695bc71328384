"""Mission plan: the team and times of each served task, and the reason for each unserved one.

Fields of the JSON document, version 1: `allocenv_task_plan` (1), `source`, `preset` (null: the rules of the mission
file), `value`, `cost`, `net`, `makespan` (when the last task ends, or the last entity is back if it has to return;
null: does not count), `travel` (total travel time of all entities; null: unknown), `bound` (no plan earns more, or has
a shorter makespan; null: unknown), `found_by`, `tasks` (each `task`, `starts`, `done`, `value`, `cost`, `team` with
`entity`, `leaves`, `arrives`), `returns` (the journeys home, if entities have to return: each `entity`, `leaves`,
`arrives`), `detours` (journeys to tasks given up on the way: each `entity`, `leaves`, `arrives`, `task`), `absent` (who
takes no more tasks; the next plan of the day reads it), `unserved` (each `task`, `reason`) and `violations` (rules
broken by work that had begun). Times are numbers, in minutes since midnight if the mission has clock times.

The CSV is a sheet for people: one line for each journey, person by person. It has a byte order mark, by which Excel
knows the encoding, and the times and the separator of the mission's tables.
"""

import csv
import io
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

import numpy as np
from rich import box
from rich.table import Table
from rich.text import Text

from allocenv.utils.checksums import with_checksum
from allocenv.utils.errors import one_line
from allocenv.utils.io import write_atomically

EDITABLE = ("absent",)  # fields of plan.json that its checksum leaves out
VERSION = 1
COLUMNS = ("entity", "from", "to", "leaves", "way", "arrives", "starts", "done", "with")
START, HOME = "start", "home"  # in `from` and `to`
Point = tuple[float, float]


@dataclass(frozen=True)
class Member:
    """Travel times of a team member, or of an entity on its way home."""

    entity: str
    leaves: float
    arrives: float


@dataclass(frozen=True)
class Detour(Member):
    """Journey to a task that was given up on the way."""

    task: str


@dataclass(frozen=True)
class Service:
    """Served task."""

    task: str
    starts: float  # once the team is complete at the task
    done: float
    value: float  # at the time `done`
    cost: float
    team: tuple[Member, ...]


@dataclass(frozen=True)
class Unserved:
    """Unserved task."""

    task: str
    reason: str


@dataclass(frozen=True)
class Plan:
    """Plan for all tasks of a mission, served or not."""

    source: str
    preset: str | None  # benchmark whose rules apply; None: those of the mission file
    makespan: float | None  # when the last task ends, or the last entity is back; None: does not count
    bound: float | None  # None, inf or -inf: unknown
    found_by: str
    services: tuple[Service, ...]
    unserved: tuple[Unserved, ...]
    travel: float | None = None  # total travel time of all entities
    returns: tuple[Member, ...] = ()  # journeys home, if entities have to return
    detours: tuple[Detour, ...] = ()
    absent: tuple[str, ...] = ()  # entities that take no more tasks
    violations: tuple[str, ...] = ()  # rules that are broken by work that had begun before this plan
    clock: bool = False  # times are minutes since midnight
    separator: str = ","  # of the CSV
    carried: Mapping[str, Mapping[str, str]] = field(default_factory=dict)  # of each task: fields without a meaning

    @property
    def value(self) -> float:
        return sum(service.value for service in self.services)

    @property
    def cost(self) -> float:
        return sum(service.cost for service in self.services)

    @property
    def net(self) -> float:
        return self.value - self.cost

    @property
    def days(self) -> dict[str, list[tuple[Service | None, Member, str]]]:
        """The visits of each entity that has any, in order, with its journeys and where they lead."""
        days: dict[str, list[tuple[Service | None, Member, str]]] = {}
        for way in (*self.returns, *self.detours):  # first: who is back at a time can start at home then
            days.setdefault(way.entity, []).append((None, way, way.task if isinstance(way, Detour) else HOME))
        for service in self.services:
            for member in service.team:
                days.setdefault(member.entity, []).append((service, member, service.task))
        return {
            name: sorted(day, key=lambda visit: (visit[1].arrives, visit[1].leaves))
            for name, day in sorted(days.items())
        }


def time_text(time: float, clock: bool) -> str:
    """Return the time as HH:MM, or as a number."""
    return f"{round(time) // 60:02d}:{round(time) % 60:02d}" if clock else f"{time:.2f}"


def plan_json(plan: Plan) -> str:
    """Return the plan as a JSON document."""
    content = {
        "allocenv_task_plan": VERSION, "source": plan.source, "preset": plan.preset, "value": plan.value,
        "cost": plan.cost, "net": plan.net, "makespan": _known(plan.makespan), "travel": plan.travel,
        "bound": _known(plan.bound),
        "found_by": plan.found_by, "tasks": [asdict(service) for service in plan.services],
        "returns": [asdict(one) for one in plan.returns], "detours": [asdict(one) for one in plan.detours],
        "absent": plan.absent, "unserved": [asdict(one) for one in plan.unserved], "violations": plan.violations,
    }  # fmt: skip
    return json.dumps(with_checksum(content, EDITABLE), indent=1) + "\n"


def _known(figure: float | None) -> float | None:
    """Return the figure, or None if it is infinite: JSON has no infinity."""
    return figure if figure is not None and np.isfinite(figure) else None


def plan_csv(plan: Plan) -> str:
    """Return the plan as CSV: the journeys of each entity in order, with the carried fields of the tasks."""
    text = io.StringIO()
    writer = csv.writer(text, delimiter=plan.separator, lineterminator="\n")
    carried = list(dict.fromkeys(name for row in plan.carried.values() for name in row))
    writer.writerow((*COLUMNS, *carried))
    point = "." if plan.separator == "," else ","

    def shown(time: float) -> str:
        return time_text(time, plan.clock).removesuffix(".00").replace(".", point)

    for name, day in plan.days.items():
        place = START
        for service, way, to in day:
            took = f"{way.arrives - way.leaves:.0f}" if plan.clock else shown(way.arrives - way.leaves)
            row = [name, place, to, shown(way.leaves), took, shown(way.arrives)]
            if service:
                others = (member.entity for member in service.team if member.entity != name)
                row += [shown(service.starts), shown(service.done), ", ".join(others)]
                row += [plan.carried.get(to, {}).get(field, "") for field in carried]
            writer.writerow(row + [""] * (len(COLUMNS) + len(carried) - len(row)))
            place = to
    return text.getvalue()


def write_plan(plan: Plan, folder: Path) -> list[Path]:
    """Write plan.json and plan.csv; return their paths."""
    written = [folder / "plan.json", folder / "plan.csv"]
    for path, content in zip(written, (plan_json(plan), "\ufeff" + plan_csv(plan)), strict=True):
        write_atomically(path, content)
    return written


def plan_table(plan: Plan, most: int = 100) -> Table:
    """Return a terminal table of the first `most` visits, by entity; names are printed without markup."""
    table = Table(box=box.SIMPLE_HEAD)
    table.add_column("entity", ratio=2, overflow="fold")
    for name in ("starts", "done"):
        table.add_column(name, justify="right", no_wrap=True)
    table.add_column("task", ratio=3, overflow="fold")
    visits = [(name if i == 0 else "", *visit) for name, day in plan.days.items() for i, visit in enumerate(day)]
    for name, service, way, to in visits[:most]:
        begins, ends = (service.starts, service.done) if service else (way.leaves, way.arrives)
        going = "on the way home" if to == HOME else f"on the way to {one_line(to, 40)}, given up"
        what = Text(one_line(to, 60)) if service else Text(going, "italic")
        if service and len(service.team) > 1:
            what.append(f", with {_short([one.entity for one in service.team if one.entity != way.entity])}", "dim")
        table.add_row(Text(one_line(name, 40)), time_text(begins, plan.clock), time_text(ends, plan.clock), what)
    if len(visits) > most:
        table.caption = f"{len(visits) - most} more in plan.csv"
    return table


def _short(names: Sequence[str], most: int = 3) -> str:
    shown = ", ".join(one_line(name, 40) for name in names[:most])
    return shown + (f" and {len(names) - most} more" if len(names) > most else "")
