"""Reads missions for the environment: from our mission files, and from the records of DCMRTA and HeteroMRTA."""

import os
from pathlib import Path

import numpy as np

from allocenv.core import Array
from allocenv.problems.task.mission import NO_OWNER, Mission, build_mission
from allocenv.problems.task.readers.mission import parse_mission, read_json
from allocenv.problems.task.readers.records import MissionFile
from allocenv.utils.errors import InputError
from allocenv.utils.paths import data_file

BENCHMARK_FILES = {"dcmrta": "task/dcmrta_20a50t.json", "heteromrta": "task/heteromrta_15r20t.json"}
DEFAULT_SLOTS = 5

# The fields of a mission file that the environment supports.
SUPPORTED_SETTINGS = {"name", "slots", "carry"}
SUPPORTED_FIELDS = {"id", "abilities", "needs", "x", "y", "cost", "rate", "value", "work", "arrival", "owner"}


def read_missions(preset: str, path: str | os.PathLike[str]) -> tuple[Mission, ...]:
    """Return the missions in a file: either one of our JSON missions, or a list of benchmark records for the preset.

    Raises:
        InputError: the file is missing or invalid.
    """
    source = os.fspath(path)
    content = read_json(source)
    if not isinstance(content, list):
        return (to_mission(parse_mission(source, content)),)

    if preset not in BENCHMARK_FILES:
        raise InputError(source, "content", "a list", f"an object; only {' and '.join(BENCHMARK_FILES)} read lists")
    return tuple(_parse_record(preset, f"{source}: record {index}", record) for index, record in enumerate(content))


def benchmark_missions(preset: str) -> tuple[Mission, ...]:
    """Return the instances of `dcmrta` or `heteromrta` from the data folder. Raises InputError if they are missing."""
    return read_missions(preset, _benchmark_path(preset))


def reference_makespans(preset: str) -> dict[str, Array]:
    """Return each published method's makespans, [n], on the `benchmark_missions`."""
    records = read_json(os.fspath(_benchmark_path(preset)))
    makespans = [record.get("makespan") or record["reference_makespan"] for record in records]
    return {method: np.array([by_method[method] for by_method in makespans]) for method in makespans[0]}


def to_mission(file: MissionFile, slots: int | None = None) -> Mission:
    """Convert a mission file for the environment. `slots` overrides the file's setting.

    Raises:
        InputError: the file has fields that the environment does not support, or an owner does not exist.
    """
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
        slots=file.settings.get("slots", DEFAULT_SLOTS) if slots is None else slots,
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


def _validate_supported(file: MissionFile) -> None:
    expected = "only fields that the benchmark rules support; omit --preset to use this one"
    for name, value in file.settings.items():
        if name not in SUPPORTED_SETTINGS:
            raise InputError(file.source, name, value, expected)

    for record in file.records:
        unsupported = record.given_fields - SUPPORTED_FIELDS
        if unsupported:
            name = min(unsupported)
            raise record.error(name, record[name], expected)


def _benchmark_path(preset: str) -> Path:
    if preset not in BENCHMARK_FILES:
        raise ValueError(f"Expected a benchmark among {', '.join(BENCHMARK_FILES)}, got {preset!r}.")
    return data_file(BENCHMARK_FILES[preset])


def _parse_record(preset: str, source: str, record: object) -> Mission:
    """Convert one record of a benchmark. All tasks are open from the start, and nothing has a cost."""
    if not isinstance(record, dict):
        raise InputError(source, "content", record, "an object")

    if preset == "dcmrta":  # identical robots at one depot; a need is a number of robots
        depot = _parse_array(source, record, "depot", n_axes=1)
        need = _parse_array(source, record, "task_req", n_axes=1)[:, None]
        n_robots = int(_parse_array(source, record, "n_agents", n_axes=0))
        ability: Array = np.ones((n_robots, 1))
        xy = np.tile(depot, (n_robots, 1))
    else:  # each robot has one skill; a task needs each of its skills once
        ability = _parse_array(source, record, "robot_skill", n_axes=2)
        need = _parse_array(source, record, "task_need", n_axes=2)
        xy = _parse_array(source, record, "robot_xy", n_axes=2)

    try:
        return build_mission(
            cost=np.zeros(len(xy)),
            ability=ability,
            value=np.ones(len(need)),
            need=need,
            slots=len(need),
            xy=xy,
            task_xy=_parse_array(source, record, "task_xy", n_axes=2),
            work=_parse_array(source, record, "task_time", n_axes=1),
            name=f"{preset}-{record.get('id', 0)}",
        )
    except InputError as error:
        raise InputError(source, "record", str(error), "a mission") from None


def _parse_array(source: str, record: dict[str, object], key: str, n_axes: int) -> Array:
    try:
        array = np.array(record[key], np.float64)
    except (KeyError, TypeError, ValueError):
        raise InputError(source, key, record.get(key), "numbers") from None

    if array.ndim != n_axes or not np.isfinite(array).all():
        raise InputError(source, key, record[key], f"finite numbers with {n_axes} axes")
    return array
