"""Real projects in which technicians take an aircraft apart, with their best known makespans.

The sources also limit the space in the aircraft and its balance, which missions cannot express. So `best_known` is
their makespan without these limits and without certificates.

Source: Thomas and Schaus, "A constraint programming approach for aircraft disassembly scheduling", CPAIOR 2024.
"""

import json
import math
import zlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from allocenv.core.reporting.report import BEST_KNOWN
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.routing.model import Routing
from allocenv.utils.errors import InputError
from allocenv.utils.files.compressed import decompress
from allocenv.utils.files.paths import data_file

FILE = "task/aircraft_disassembly.json.gz"
CERTIFICATES = ("B1", "B2")

#: The numbers of tasks in each instance set.
AIRCRAFT_SETS = {"aircraft": range(601), "aircraft_large": range(601, 2000)}


def aircraft_missions(set_name: str) -> list[MissionInstance]:
    """Return the projects of one of `AIRCRAFT_SETS`. Raises MissingData, or InputError if the file is damaged."""
    file = data_file(FILE)
    try:
        projects = json.loads(decompress(file.read_bytes()))
        return [as_mission(project) for project in projects if len(project["work"]) in AIRCRAFT_SETS[set_name]]
    except (KeyError, TypeError, ValueError, OSError, EOFError, zlib.error) as error:
        expected = "the aircraft projects; `allocenv data get aircraft` restores the file"
        raise InputError(str(file), "content", f"{type(error).__name__}: {error}", expected) from None


def as_mission(project: Mapping[str, Any]) -> MissionInstance:
    """Return a project with one entity for each stretch in which a technician is present. Nobody travels."""
    shifts = []
    abilities = []
    for technician in project["technicians"]:
        for shift in _presences(technician["absent"]):
            shifts.append(shift)
            abilities.append(_skills(1, technician["certificates"]))

    routing = Routing.create(
        start_xy=0.0,
        ability=abilities,
        task_xy=0.0,
        need=list(map(_skills, project["people"], project["certificates"], strict=False)),
        duration=project["work"],
        shift=shifts,
        precedences=tuple((first, task) for task, firsts in enumerate(project["after"]) for first in firsts),
        return_home=False,
        objective="makespan",
    )
    return MissionInstance(routing, project["name"], published={BEST_KNOWN: float(project["best_known_relaxed"])})


def _skills(n_people: int, certificates: Sequence[str]) -> list[int]:
    return [n_people, *(certificate in certificates for certificate in CERTIFICATES)]


def _presences(absences: Sequence[tuple[int, int]]) -> Iterator[tuple[float, float]]:
    back_at = 0
    for start, end in sorted(absences):
        if back_at < start:
            yield back_at, start
        back_at = max(back_at, end)
    yield back_at, math.inf
