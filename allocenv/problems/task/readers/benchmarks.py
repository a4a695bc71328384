"""Readers for missions of the benchmark environments: our mission files, and records of DCMRTA and HeteroMRTA."""

import os
from pathlib import Path
from typing import Any

import numpy as np

from allocenv.core import Array
from allocenv.problems.task.mission import NO_OWNER, Mission, build_mission
from allocenv.problems.task.readers import (
    GAME_FIELDS,
    MissionFile,
    Row,
    mission_of,
    read_document,
)
from allocenv.utils.errors import InputError
from allocenv.utils.paths import data_file

BENCHMARKS = {"dcmrta": "task/dcmrta_20a50t.json", "heteromrta": "task/heteromrta_15r20t.json"}
SLOTS = 5  # tasks open at once, unless the file sets it


def read_missions(preset: str, path: str | os.PathLike[str]) -> tuple[Mission, ...]:
    """Return the missions of a file: one of our JSON missions, or a benchmark's list. Raises InputError."""
    source = os.fspath(path)
    content = read_document(source)
    if isinstance(content, list):
        if preset not in BENCHMARKS:
            raise InputError(source, "content", "a list", f"an object; lists are of {', '.join(BENCHMARKS)}")
        read = _dcmrta if preset == "dcmrta" else _heteromrta
        return tuple(read(f"{source}: record {i}", record) for i, record in enumerate(content))
    return (mission_from(mission_of(source, content)),)


def benchmark(preset: str) -> tuple[Mission, ...]:
    """Return the instances of dcmrta or heteromrta in the data folder. Raises InputError if there are none."""
    return read_missions(preset, _benchmark_file(preset))


def reference_makespans(preset: str) -> dict[str, Array]:
    """Return the published makespans [n] of the instances of `benchmark`, by method."""
    records = read_document(os.fspath(_benchmark_file(preset)))
    tables = [record.get("makespan") or record["reference_makespan"] for record in records]
    return {name: np.array([table[name] for table in tables]) for name in tables[0]}


def mission_from(file: MissionFile, slots: int | None = None) -> Mission:
    """Convert a mission file for a benchmark environment. Raises InputError for fields that it does not support."""
    file.refuse_beyond(GAME_FIELDS, "fields of the benchmark's rules only; leave out --preset to plan with it")
    people, jobs = file.entities, file.tasks
    ids = {row["id"]: i for i, row in enumerate(people)}
    for row in jobs:
        if row["owner"] is not None and row["owner"] not in ids:
            raise row.error("owner", row["owner"], "the id of an entity")

    def column(rows: list[Row], field: str) -> list[float]:
        return [row[field] for row in rows]

    return build_mission(
        column(people, "cost"),
        file.amounts(people, "abilities"),
        column(jobs, "value"),
        file.amounts(jobs, "needs"),
        slots=file.settings.get("slots", SLOTS) if slots is None else slots,
        xy=np.stack([column(people, "x"), column(people, "y")], axis=1),
        rate=column(people, "rate"),
        task_xy=np.stack([column(jobs, "x"), column(jobs, "y")], axis=1),
        work=column(jobs, "work"),
        arrival=column(jobs, "arrival"),
        task_rate=column(jobs, "rate"),
        owner=[NO_OWNER if row["owner"] is None else ids[row["owner"]] for row in jobs],
        entity_names=tuple(row["id"] for row in people),
        task_names=tuple(row["id"] for row in jobs),
        name=file.settings["name"],
    )


def _benchmark_file(preset: str) -> Path:
    if preset not in BENCHMARKS:
        raise ValueError(f"Expected a benchmark among {', '.join(BENCHMARKS)}, got {preset!r}.")
    return data_file(BENCHMARKS[preset])


def _dcmrta(source: str, record: Any) -> Mission:
    """Convert a DCMRTA record: identical robots at one depot; a need is a number of robots."""
    depot = _array(source, record, "depot", 1)
    need = _array(source, record, "task_req", 1)
    robots = int(_array(source, record, "n_agents", 0))
    return _routing(source, record, np.tile(depot, (robots, 1)), np.ones((robots, 1)), need[:, None], "dcmrta")


def _heteromrta(source: str, record: Any) -> Mission:
    """Convert a HeteroMRTA record: each robot has one skill; a task needs each of its skills once."""
    ability, need = _array(source, record, "robot_skill", 2), _array(source, record, "task_need", 2)
    return _routing(source, record, _array(source, record, "robot_xy", 2), ability, need, "heteromrta")


def _routing(source: str, record: Any, xy: Array, ability: Array, need: Array, kind: str) -> Mission:
    try:
        return build_mission(
            np.zeros(len(xy)), ability, np.ones(len(need)), need, slots=len(need), xy=xy,
            task_xy=_array(source, record, "task_xy", 2), work=_array(source, record, "task_time", 1),
            name=f"{kind}-{record.get('id', 0)}",
        )  # fmt: skip
    except InputError as error:
        raise InputError(source, "record", str(error), "a mission") from None


def _array(source: str, record: Any, key: str, axes: int) -> Array:
    try:
        found = np.array(record[key], np.float64)
    except (KeyError, TypeError, ValueError, IndexError):
        raise InputError(source, key, record.get(key) if isinstance(record, dict) else record, "numbers") from None
    if found.ndim != axes or not np.isfinite(found).all():
        raise InputError(source, key, record[key], f"finite numbers with {axes} axes")
    return found
