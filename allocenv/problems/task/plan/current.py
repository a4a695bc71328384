"""The plan in force, as read from its plan.json."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from allocenv.problems.task.plan.document import EDITABLE_FIELDS, Journey
from allocenv.utils.checksums import read_verified
from allocenv.utils.errors import InputError

NO_TASK_ID = ""  # the destination of a journey home


class Now(NamedTuple):
    """The situation in which the rest of a day is replanned."""

    current: Path  # the plan.json in force
    time: float
    absent: Sequence[str] = ()  # the entities that only finish what they have begun


class Activity(NamedTuple):
    """A served task of the plan in force, or a journey that ends without work."""

    task: str  # its id, or NO_TASK_ID
    start: float  # of the work; without work, the arrival
    team: Mapping[str, Journey]  # by entity
    has_work: bool


class CurrentPlan(NamedTuple):
    """What replanning needs of the plan in force."""

    activities: list[Activity]  # sorted by start
    absent: list[str]


def read_current_plan(path: Path) -> CurrentPlan:
    """Read a plan.json. Raises InputError if it is missing, damaged or not a plan."""
    content = read_verified(path, EDITABLE_FIELDS)
    try:
        activities = []
        for journey in [*content["returns"], *content.get("detours", ())]:
            task = journey.get("task", NO_TASK_ID)
            activities.append(Activity(task, float(journey["arrives"]), _parse_team([journey]), has_work=False))
        for service in content["tasks"]:
            team = _parse_team(service["team"])
            activities.append(Activity(service["task"], float(service["starts"]), team, has_work=True))
        absent = [str(name) for name in content.get("absent", ())]
    except (AttributeError, KeyError, TypeError, ValueError):
        raise InputError(str(path), "tasks", "another form", "the plan.json of an earlier plan") from None

    activities.sort(key=lambda activity: (activity.start, activity.has_work))
    return CurrentPlan(activities, absent)


def _parse_team(members: Iterable[Mapping[str, Any]]) -> dict[str, Journey]:
    journeys = [Journey(member["entity"], float(member["leaves"]), float(member["arrives"])) for member in members]
    return {journey.entity: journey for journey in journeys}
