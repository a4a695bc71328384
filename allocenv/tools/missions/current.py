"""The current plan, as read from its plan.json."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from allocenv.tools.missions.document import EDITABLE_FIELDS, FORMAT, Journey
from allocenv.utils.errors import InputError

NO_TASK_ID = ""  # the destination of a journey home


class ReplanRequest(NamedTuple):
    """The inputs for replanning the rest of a day."""

    plan_path: Path  # the path of the current plan.json
    time: float
    absent: Sequence[str] = ()  # entities that finish their started work but take no new tasks


class Activity(NamedTuple):
    """A served task in the current plan, or a journey that ends without work."""

    task: str  # the task id, or NO_TASK_ID
    start: float  # when the work starts, or the arrival time if there is no work
    team: Mapping[str, Journey]  # by entity
    has_work: bool


class CurrentPlan(NamedTuple):
    """The parts of the current plan that replanning needs."""

    activities: list[Activity]  # sorted by start
    absent: list[str]


def read_current_plan(path: Path, origin: float = 0.0) -> CurrentPlan:
    """Read a plan.json, with times counted from the origin. Raises InputError if it is missing or not a plan."""
    content = FORMAT.read(path, EDITABLE_FIELDS)
    try:
        activities = []
        for journey in [*content["returns"], *content.get("detours", ())]:
            task = journey.get("task", NO_TASK_ID)
            team = _parse_team([journey], origin)
            activities.append(Activity(task, float(journey["arrives"]) - origin, team, has_work=False))
        for service in content["tasks"]:
            team = _parse_team(service["team"], origin)
            activities.append(Activity(service["task"], float(service["starts"]) - origin, team, has_work=True))
        absent = [str(name) for name in content.get("absent", ())]
    except AttributeError, KeyError, TypeError, ValueError:
        raise InputError(str(path), "tasks", "an unrecognised structure", "the plan.json of an earlier plan") from None

    activities.sort(key=lambda activity: (activity.start, activity.has_work))
    return CurrentPlan(activities, absent)


def _parse_team(members: Iterable[Mapping[str, Any]], origin: float) -> dict[str, Journey]:
    journeys = [Journey(member["entity"], float(member["leaves"]), float(member["arrives"])) for member in members]
    return {journey.entity: journey.shifted(-origin) for journey in journeys}
