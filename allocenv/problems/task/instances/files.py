"""Reads and writes mission files for the environment `task`, which follows published benchmarks."""

import json
from typing import TYPE_CHECKING

from allocenv.problems.task.instance import NO_OWNER, TaskInstance, build_instance
from allocenv.utils.errors import InputError

if TYPE_CHECKING:  # a reader is imported only when a file is read
    from allocenv.problems.missions.readers.records import MissionFile

DEFAULT_SLOTS = 5

# The fields of a mission file that the environment supports.
SUPPORTED_SETTINGS = {"name", "slots", "carry"}
SUPPORTED_FIELDS = {"id", "abilities", "needs", "x", "y", "cost", "rate", "value", "work", "arrival", "owner"}


def read_instance(path: str) -> TaskInstance:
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

    return build_instance(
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


def instance_json(instance: TaskInstance) -> str:
    """Return the text of a file from which `read_instance` reads this instance. The preset is not in it."""
    content = {
        "name": instance.name,
        "slots": instance.slots,
        "entities": [_entity_fields(instance, entity) for entity in range(instance.n_entities)],
        "tasks": [_task_fields(instance, task) for task in range(instance.n_tasks)],
    }
    return json.dumps(content, indent=1, ensure_ascii=False) + "\n"


def _entity_fields(instance: TaskInstance, entity: int) -> dict[str, object]:
    x, y = instance.xy[entity].tolist()
    return {
        "id": instance.entity_name(entity),
        "abilities": instance.ability[entity].tolist(),
        "cost": float(instance.cost[entity]),
        "x": x,
        "y": y,
        "rate": float(instance.rate[entity]),
    }


def _task_fields(instance: TaskInstance, task: int) -> dict[str, object]:
    x, y = instance.task_xy[task].tolist()
    fields = {
        "id": instance.task_name(task),
        "needs": instance.need[task].tolist(),
        "value": float(instance.value[task]),
        "x": x,
        "y": y,
        "work": float(instance.work[task]),
        "arrival": float(instance.arrival[task]),
        "rate": float(instance.task_rate[task]),
    }

    if instance.owner[task] != NO_OWNER:
        fields["owner"] = instance.entity_name(int(instance.owner[task]))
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
