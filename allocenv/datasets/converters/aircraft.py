"""Convert the published schedules of aircraft disassembly, each of which includes its project, to one JSON file."""

import json
import re
from collections.abc import Mapping
from typing import Any

from allocenv.datasets.converters.common import Originals

_CERTIFICATE = re.compile(r"B\d")


def projects(originals: Originals) -> list[bytes]:
    """Return the projects by name. The originals come in pairs: a solution with all constraints, and a relaxed one."""
    solutions = [json.loads(content) for content in originals.values()]
    records = sorted(map(_project, solutions[::2], solutions[1::2], strict=False), key=lambda record: record["name"])
    return [json.dumps(records, separators=(",", ":")).encode()]


def _project(solution: Mapping[str, Any], relaxed_solution: Mapping[str, Any]) -> dict[str, Any]:
    operations = solution["instance"]["operations"]
    technicians = solution["instance"]["resources"]

    teams: list[list[int]] = [[] for _ in operations]
    for assignment in solution["assignments"]:
        teams[assignment["operation"]].append(assignment["resource"])

    return {
        "name": f"crew{len(technicians)}-{len(operations):04}",
        "best_known": _makespan(solution),
        "best_known_relaxed": _makespan(relaxed_solution),
        "technicians": [_technician(technician) for technician in technicians],
        "work": [operation["duration"] for operation in operations],
        "people": [len(team) for team in teams],
        "certificates": [_needed_certificates(operation) for operation in operations],
        "after": [operation["precedences"] for operation in operations],
        "best_start": [activity["start"] for activity in solution["activities"]],
        "best_team": [sorted(team) for team in teams],
    }


def _makespan(solution: Mapping[str, Any]) -> int:
    return int(max(activity["end"] for activity in solution["activities"]))


def _technician(resource: Mapping[str, Any]) -> dict[str, Any]:
    certificates = resource["categories"] if "categories" in resource else _CERTIFICATE.findall(resource["category"])
    return {"certificates": certificates, "absent": [[time["start"], time["end"]] for time in resource["unavailable"]]}


def _needed_certificates(operation: Mapping[str, Any]) -> list[str]:
    if "requirements" in operation:
        return [requirement["item"] for requirement in operation["requirements"]]

    # The older format lists the kinds of technician who may fill each place in the team.
    certificates = []
    for place in operation["resources"]:
        certificates += sorted(set.intersection(*(set(_CERTIFICATE.findall(kind)) for kind in place["category"])))
    return certificates
