"""A plan, and its files: the team and times of each served task, and the reason for each unserved one.

plan.json, version 1, has these fields. Times are numbers, in minutes since midnight if the mission has clock times.

- `allocenv_task_plan`: the version.
- `source`, `found_by`: the mission file, and the solver.
- `value`, `cost`, `net`: totals over the served tasks.
- `makespan`: when the last task ends or, if entities must return, when the last one is back; null if not applicable.
- `travel`: the total travel time of all entities; null if unknown.
- `bound`: an upper bound on the earnings, or a lower bound on the makespan; null if unknown.
- `tasks`, `returns`, `detours`, `unserved`: lists of `Service`, `Journey`, `Detour` and `Unserved`.
- `absent`: the entities that take no more tasks. Replanning reads this field.
- `violations`: the constraints violated by work that had already started.

plan.csv is a human-readable sheet with one line per journey, grouped by entity. It uses the same time format and
separator as the mission's tables.
"""

import json
import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import NamedTuple, Self

from allocenv.problems.missions.readers.to_routing import RoutingMission
from allocenv.utils.display.escaping import spreadsheet_csv
from allocenv.utils.files.checksums import with_checksum
from allocenv.utils.files.io import write_together
from allocenv.utils.migrations import Format

FORMAT = Format(key="allocenv_task_plan")
EDITABLE_FIELDS = ("absent",)  # plan.json fields that the checksum excludes

CSV_COLUMNS = ("entity", "from", "to", "leaves", "way", "arrives", "starts", "done", "with")
BYTE_ORDER_MARK = "\ufeff"  # tells Excel the encoding

# The names of places that are not tasks.
START = "start"
HOME = "home"


@dataclass(frozen=True)
class Journey:
    """An entity's journey to a task, or home."""

    entity: str
    leaves: float
    arrives: float

    @property
    def duration(self) -> float:
        return self.arrives - self.leaves

    def shifted(self, offset: float) -> Self:
        """Return the same journey, later by the offset."""
        return replace(self, leaves=self.leaves + offset, arrives=self.arrives + offset)


@dataclass(frozen=True)
class Detour(Journey):
    """A journey to a task that was cancelled while the entity was on its way."""

    task: str


@dataclass(frozen=True)
class Service:
    """A served task."""

    task: str
    starts: float  # when the work starts, once the whole team has arrived
    done: float
    value: float  # the task's value when it is done
    cost: float
    team: tuple[Journey, ...]  # the journey of each member

    def shifted(self, offset: float) -> Service:
        """Return the same service, later by the offset."""
        team = tuple(journey.shifted(offset) for journey in self.team)
        return replace(self, starts=self.starts + offset, done=self.done + offset, team=team)

    def teammates(self, entity: str) -> list[str]:
        """Return the names of the other members."""
        return [member.entity for member in self.team if member.entity != entity]


@dataclass(frozen=True)
class Unserved:
    """A task that is left out."""

    task: str
    reason: str


class Visit(NamedTuple):
    """One item of an entity's itinerary."""

    journey: Journey
    destination: str  # the name of a task, or HOME
    service: Service | None = None  # None for a detour or the journey home

    @property
    def is_return(self) -> bool:
        """Whether this is the journey home. A task may be called `home` too."""
        return self.service is None and not isinstance(self.journey, Detour)


@dataclass(frozen=True)
class Plan:
    """A plan for all tasks of a mission, served or not. The module's docstring describes the fields of plan.json."""

    source: str
    makespan: float | None
    bound: float | None  # inf and -inf also mean unknown
    found_by: str
    services: tuple[Service, ...]
    unserved: tuple[Unserved, ...]
    travel: float | None = None
    returns: tuple[Journey, ...] = ()  # the journeys home, if entities have to return
    detours: tuple[Detour, ...] = ()
    absent: tuple[str, ...] = ()
    violations: tuple[str, ...] = ()

    # Output formatting
    uses_clock_times: bool = False  # times are minutes since midnight
    separator: str = ","  # the CSV separator
    carried_fields: Mapping[str, Mapping[str, str]] = field(default_factory=dict)  # task -> pass-through fields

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
    def n_tasks(self) -> int:
        return len(self.services) + len(self.unserved)

    def shifted(self, offset: float) -> Plan:
        """Return the same plan, with all points in time later by the offset."""
        return replace(
            self,
            makespan=None if self.makespan is None else self.makespan + offset,
            services=tuple(service.shifted(offset) for service in self.services),
            returns=tuple(journey.shifted(offset) for journey in self.returns),
            detours=tuple(detour.shifted(offset) for detour in self.detours),
        )

    def itineraries(self) -> dict[str, list[Visit]]:
        """Return each active entity's visits in chronological order. The entities are sorted by name."""
        # Returns come first on ties, because an entity can start a task at home the moment it gets back.
        visits = [Visit(journey, HOME) for journey in self.returns]
        visits += [Visit(detour, detour.task) for detour in self.detours]
        for service in self.services:
            visits += [Visit(journey, service.task, service) for journey in service.team]
        visits.sort(key=lambda visit: (visit.journey.entity, visit.journey.arrives, visit.journey.leaves))

        itineraries = defaultdict(list)
        for visit in visits:
            itineraries[visit.journey.entity].append(visit)
        return dict(itineraries)


def format_time(time: float, as_clock_time: bool) -> str:
    """Return the time as HH:MM if `as_clock_time` is set, and otherwise as a number."""
    if not as_clock_time:
        return f"{time:.2f}"

    hours, minutes = divmod(round(time), 60)
    return f"{hours:02d}:{minutes:02d}"


def mission_time(mission: RoutingMission, time: float) -> str:
    """Return a time of the routing problem as the mission's file would write it."""
    return format_time(mission.origin + time, mission.file.uses_clock_times)


def write_plan(plan: Plan, folder: Path) -> list[Path]:
    """Write plan.json and plan.csv, and return their paths."""
    contents = {folder / "plan.json": plan_json(plan), folder / "plan.csv": BYTE_ORDER_MARK + plan_csv(plan)}
    write_together(contents)
    return list(contents)


def plan_json(plan: Plan) -> str:
    """Return the text of plan.json."""
    content = {
        FORMAT.key: FORMAT.number,
        "source": plan.source,
        "value": plan.value,
        "cost": plan.cost,
        "net": plan.net,
        "makespan": _finite_or_none(plan.makespan),
        "travel": plan.travel,
        "bound": _finite_or_none(plan.bound),
        "found_by": plan.found_by,
        "tasks": [asdict(service) for service in plan.services],
        "returns": [asdict(journey) for journey in plan.returns],
        "detours": [asdict(detour) for detour in plan.detours],
        "absent": plan.absent,
        "unserved": [asdict(task) for task in plan.unserved],
        "violations": plan.violations,
    }
    return json.dumps(with_checksum(content, EDITABLE_FIELDS), indent=1) + "\n"


def plan_csv(plan: Plan) -> str:
    """Return the text of plan.csv. The tasks' carried fields follow CSV_COLUMNS."""
    carried_names = list(dict.fromkeys(name for fields in plan.carried_fields.values() for name in fields))
    header = [*CSV_COLUMNS, *carried_names]

    rows = [header]
    for itinerary in plan.itineraries().values():
        origin = START
        for visit in itinerary:
            cells = _csv_cells(plan, origin, visit, carried_names)
            rows.append(cells + [""] * (len(header) - len(cells)))
            origin = visit.destination
    return spreadsheet_csv(rows, plan.separator)


def _csv_cells(plan: Plan, origin: str, visit: Visit, carried_names: Sequence[str]) -> list[str]:
    """Return the CSV cells of a visit. The work columns are omitted unless the visit serves a task."""
    decimal_mark = "." if plan.separator == "," else ","

    def time_cell(time: float) -> str:
        return format_time(time, plan.uses_clock_times).removesuffix(".00").replace(".", decimal_mark)

    journey, destination, service = visit
    duration = f"{journey.duration:.0f}" if plan.uses_clock_times else time_cell(journey.duration)
    cells = [journey.entity, origin, destination, time_cell(journey.leaves), duration, time_cell(journey.arrives)]

    if service is not None:
        carried_fields = plan.carried_fields.get(destination, {})
        cells += [time_cell(service.starts), time_cell(service.done), ", ".join(service.teammates(journey.entity))]
        cells += [carried_fields.get(name, "") for name in carried_names]
    return cells


def _finite_or_none(number: float | None) -> float | None:
    """Return None for infinity, which JSON cannot represent."""
    return number if number is not None and math.isfinite(number) else None
