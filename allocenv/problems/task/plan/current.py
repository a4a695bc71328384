"""The plan in force, as read from its plan.json."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from allocenv.problems.task.plan.document import EDITABLE, Member
from allocenv.utils.checksums import read_verified
from allocenv.utils.errors import InputError


class Now(NamedTuple):
    """Plan in force, and what is known at this time."""

    current: Path  # its plan.json
    time: float
    absent: Sequence[str] = ()  # entities that do nothing from now on but end what they have begun


class Job(NamedTuple):
    """Task of the plan in force, or a journey that ends without work."""

    task: str  # "": the way home
    start: float
    team: Mapping[str, Member]
    works: bool = True


def read_current_plan(path: Path) -> tuple[list[Job], list[str]]:
    """Return the tasks and other journeys of a plan.json by their start, and who is absent. Raises InputError."""
    content = read_verified(path, EDITABLE)
    try:
        ways = [*content["returns"], *content.get("detours", ())]
        jobs = [Job(way.get("task", ""), float(way["arrives"]), _team([way]), False) for way in ways]
        jobs += [Job(one["task"], float(one["starts"]), _team(one["team"])) for one in content["tasks"]]
        return sorted(jobs, key=lambda job: (job.start, job.works)), [str(name) for name in content.get("absent", ())]
    except (AttributeError, KeyError, TypeError, ValueError):
        raise InputError(str(path), "tasks", "another form", "the plan.json of an earlier plan") from None


def _team(rows: Iterable[Mapping[str, Any]]) -> dict[str, Member]:
    return {row["entity"]: Member(row["entity"], float(row["leaves"]), float(row["arrives"])) for row in rows}
