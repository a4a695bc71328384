"""Reads and writes mission files for the environment `task`, which follows the rules of published benchmarks."""

import json
from typing import TYPE_CHECKING

from allocenv.problems.task.instance import NO_OWNER, Mission, build_mission
from allocenv.utils.errors import InputError

if TYPE_CHECKING:  # a reader is imported only when a file is read
    from allocenv.problems.missions.readers.records import MissionFile

DEFAULT_SLOTS = 5

# The fields of a mission file that the environment supports.
SUPPORTED_SETTINGS = {"name", "slots", "carry"}
SUPPORTED_FIELDS = {"id", "abilities", "needs", "x", "y", "cost", "rate", "value", "work", "arrival", "owner"}


def read_mission(path: str) -> Mission:
    """Return the mission in a JSON file. Raises InputError if it is invalid, or if it needs the problem `missions`."""
    from allocenv.problems.missions.readers.mission import read_mission_file

    file = read_mission_file(path)
    _validate_supported(file)
    entities = file.entities
    tasks = file.tasks

    index_of = {entity["id"]: index for index, entity in enumerate(entities)}
    for task in tasks:
        if task["owner"] is not None and task["owner"] not in index_of:
            raise task.error("owner", task["owner"], "the id of an entity")

    return build_mission(
        cost=[entity["cost"] for entity in entities],
        ability=file.amounts(entities, "abilities"),
        value=[task["value"] for task in tasks],
        need=file.amounts(tasks, "needs"),
        slots=file.settings.get("slots", DEFAULT_SLOTS),
        xy=[entity.position for entity in entities],
        rate=[entity["rate"] for entity in entities],
        task_xy=[task.position for task in tasks],
        work=[task["work"] for task in tasks],
        arrival=[task["arrival"] for task in tasks],
        task_rate=[task["rate"] for task in tasks],
        owner=[index_of.get(task["owner"], NO_OWNER) for task in tasks],
        entity_names=tuple(entity["id"] for entity in entities),
        task_names=tuple(task["id"] for task in tasks),
        name=file.settings["name"],
    )


def mission_json(mission: Mission) -> str:
    """Return the text of a file from which `read_mission` reads this mission. The rules of a preset are not in it."""
    content = {
        "name": mission.name,
        "slots": mission.slots,
        "entities": [_entity_fields(mission, entity) for entity in range(mission.n_entities)],
        "tasks": [_task_fields(mission, task) for task in range(mission.n_tasks)],
    }
    return json.dumps(content, indent=1, ensure_ascii=False) + "\n"


def _entity_fields(mission: Mission, entity: int) -> dict[str, object]:
    x, y = mission.xy[entity].tolist()
    return {
        "id": mission.entity_name(entity),
        "abilities": mission.ability[entity].tolist(),
        "cost": float(mission.cost[entity]),
        "x": x,
        "y": y,
        "rate": float(mission.rate[entity]),
    }


def _task_fields(mission: Mission, task: int) -> dict[str, object]:
    x, y = mission.task_xy[task].tolist()
    fields = {
        "id": mission.task_name(task),
        "needs": mission.need[task].tolist(),
        "value": float(mission.value[task]),
        "x": x,
        "y": y,
        "work": float(mission.work[task]),
        "arrival": float(mission.arrival[task]),
        "rate": float(mission.task_rate[task]),
    }

    if mission.owner[task] != NO_OWNER:
        fields["owner"] = mission.entity_name(int(mission.owner[task]))
    return fields


def _validate_supported(file: "MissionFile") -> None:
    expected = "only fields that the benchmark rules support; use the problem `missions` for this file"
    for name, value in file.settings.items():
        if name not in SUPPORTED_SETTINGS:
            raise InputError(file.source, name, value, expected)

    for record in file.records:
        unsupported = record.given_fields - SUPPORTED_FIELDS
        if unsupported:
            name = min(unsupported)
            raise record.error(name, record[name], expected)
