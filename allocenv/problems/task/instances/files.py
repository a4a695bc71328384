"""Reads and writes mission files for the environment `task`. A file that names no preset gets the plain rules."""

import json
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from allocenv.problems.task.instance import MAX_NUMBER, NO_OWNER, NO_RULES, TaskInstance, build_instance
from allocenv.problems.task.instances.room import needed_room
from allocenv.problems.task.params import PARAMETER_RANGES, PLAIN, PRESET_PARAMS, Rules, with_rules
from allocenv.utils.errors import InputError
from allocenv.utils.limits import MISSION_RECORDS

if TYPE_CHECKING:  # a reader is imported only when a file is read
    from allocenv.problems.missions.readers.records import MissionFile

DEFAULT_SLOTS = 5  # under the paper's presets

# The fields of a mission file that the environment supports.
SUPPORTED_SETTINGS = {"name", "slots", "carry", *Rules._fields}
SUPPORTED_FIELDS = {"id", "abilities", "needs", "x", "y", "cost", "rate", "value", "work", "arrival", "owner"}

# What the plain rules assume if neither the file nor a parameter says otherwise.
ASSUMED_HORIZON = "the horizon leaves time for all tasks"
ASSUMED_SPEED = "the speed is 1"
ASSUMED_DECAY = "values do not decay, so a delay costs nothing"
ASSUMED_START = "the clock starts at the first Unix time"
ASSUMED_ORIGIN = "entities and tasks without `x` and `y` are at (0, 0)"


def read_instance(path: str, overrides: Rules = NO_RULES) -> TaskInstance:
    """Return the mission in a JSON file.

    Args:
        path: the file.
        overrides: the rules that will take precedence over the file's. The plain rules fit their horizon and their
            slots to those that result.

    Raises:
        InputError: the file is invalid, or it needs the problem `missions`.
    """
    from allocenv.problems.missions.readers.mission import read_mission_file
    from allocenv.problems.missions.readers.tables import is_table

    if is_table(Path(path)) and Path(path).exists():
        expected = "`task` reads a JSON file for each day, with its `entities` and `tasks`, and this is a table"
        remedy = "Convert it to the form that `allocenv data generate task --out day.json` writes"
        raise InputError.saying(path, f"{expected}. {remedy}")

    file = read_mission_file(path, limit=MISSION_RECORDS)  # this problem needs no matrix of travel times
    _validate_supported(file)

    start = _start_time(file)
    rules = _read_rules(file, start)
    instance = replace(_build(file, start), rules=rules, assumptions=_assumptions(file, start))

    if (overrides.preset or rules.preset) != PLAIN:
        return instance
    return _with_plain_defaults(instance, overrides, has_slots="slots" in file.settings)


def stated_rules(instance: TaskInstance) -> dict[str, object]:
    """Return the rules that an instance's file has, by parameter. A file that names no preset has the plain rules."""
    rules = instance.rules._replace(horizon=None) if ASSUMED_HORIZON in instance.assumptions else instance.rules
    return {name: value for name, value in rules._asdict().items() if value is not None}


def _start_time(file: "MissionFile") -> float:
    """Return the first arrival if the arrivals are Unix times, and otherwise 0."""
    if all(task["arrival"] <= MAX_NUMBER for task in file.tasks):
        return 0.0

    first = min((task for task in file.tasks if "arrival" in task.given_fields), key=lambda task: task["arrival"])
    if first["arrival"] <= MAX_NUMBER:
        raise first.error("arrival", first["arrival"], "a Unix time, like the other arrivals")
    return float(first["arrival"])


def _assumptions(file: "MissionFile", start: float) -> tuple[str, ...]:
    """Return what was assumed about the file's clock and its positions."""
    assumptions = [ASSUMED_START] if start else []

    has_position = ["x" in record.given_fields or "y" in record.given_fields for record in file.entities + file.tasks]
    if any(has_position) and not all(has_position):
        assumptions.append(ASSUMED_ORIGIN)
    return tuple(assumptions)


def _read_rules(file: "MissionFile", start: float) -> Rules:
    """Return the file's rules, with the horizon counted from the `start`."""
    settings = file.settings
    preset = settings.get("preset", PLAIN)
    if preset not in PRESET_PARAMS:
        raise InputError(file.source, "preset", preset, f"one of {', '.join(PRESET_PARAMS)}")

    horizon = settings["horizon"] - start if "horizon" in settings else None
    rules = Rules(preset, horizon, settings.get("speed"), settings.get("decay"))

    expected = {
        "horizon": "a Unix time after the first arrival"
        if start
        else "a time above 0 and up to 1e9, like the arrivals",
        "speed": "a distance per unit of time, above 0",
        "decay": "the share of its value that a task keeps per unit of time, above 0 and up to 1, such as 0.99",
    }
    for name, description in expected.items():
        low, high = PARAMETER_RANGES[name]
        if name in settings and not low <= getattr(rules, name) <= high:
            raise InputError(file.source, name, settings[name], description)
    return rules


def _with_plain_defaults(instance: TaskInstance, overrides: Rules, has_slots: bool) -> TaskInstance:
    """Return the instance with the horizon and the slots that it needs, unless they are stated."""
    rules = instance.rules
    room = needed_room(with_rules(with_rules(PRESET_PARAMS[PLAIN], rules), overrides), instance)

    defaults = {"decay": ASSUMED_DECAY, "speed": ASSUMED_SPEED, "horizon": ASSUMED_HORIZON}
    assumed = [text for name, text in defaults.items() if not (getattr(rules, name) or getattr(overrides, name))]

    return replace(
        instance,
        slots=instance.slots if has_slots else room.slots,
        rules=rules._replace(horizon=room.horizon) if ASSUMED_HORIZON in assumed else rules,
        assumptions=(*assumed, *instance.assumptions),
    )


def _build(file: "MissionFile", start: float) -> TaskInstance:
    """Return the file's entities and tasks, with the arrivals counted from the `start`."""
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
        arrival=[max(task["arrival"] - start, 0.0) for task in tasks],
        task_rate=[task["rate"] for task in tasks],
        owner=[index_of.get(task["owner"], NO_OWNER) for task in tasks],
        entity_names=tuple(entity["id"] for entity in entities),
        task_names=tuple(task["id"] for task in tasks),
        name=file.settings["name"],
    )


def instance_json(instance: TaskInstance, preset: str) -> str:
    """Return the text of a file from which `read_instance` reads this generated instance, with its preset."""
    content = {
        "name": instance.name,
        "preset": preset,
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
    expected = "only fields that `task` supports. If all tasks are known in advance, use the problem `missions`"
    if file.settings.get("coordinates") == "lonlat":
        raise InputError(file.source, "coordinates", "lonlat", "x and y on a plane. Convert degrees to kilometres")

    for name, value in file.settings.items():
        if name not in SUPPORTED_SETTINGS:
            raise InputError(file.source, name, value, expected)

    for record in file.records:
        unsupported = record.given_fields - SUPPORTED_FIELDS
        if unsupported:
            name = min(unsupported)
            raise record.error(name, record[name], expected)
