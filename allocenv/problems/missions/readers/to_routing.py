"""Converts a mission file into a routing problem."""

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from graphlib import CycleError

import numpy as np

from allocenv.core import Array
from allocenv.problems.missions.readers.records import MissionFile, MissionRecord
from allocenv.problems.missions.readers.timestamps import counted_from, time_origin
from allocenv.problems.missions.readers.travel import travel_matrix
from allocenv.problems.missions.readers.unknown_fields import suggestion_suffix
from allocenv.problems.missions.routing.model import Precedence, Routing, topological_order
from allocenv.utils.errors import InputError
from allocenv.utils.notes import Note, Weight

ALL_DAY = (0.0, math.inf)


@dataclass(frozen=True)
class RoutingMission:
    """The routing problem of a mission file, with the records of its entities and tasks in the problem's order.

    The entities are sorted by cost, then by their number of abilities. The search therefore prefers cheap entities, and
    keeps the versatile ones free when costs are equal.
    """

    file: MissionFile
    problem: Routing
    entities: tuple[MissionRecord, ...]
    tasks: tuple[MissionRecord, ...]
    notes: tuple[Note, ...]  # how the file was interpreted
    origin: float = 0.0  # the file's time that is 0 here; see `timestamps.py`

    @cached_property
    def entity_index(self) -> dict[str, int]:
        """The index of each entity by its id."""
        return _index_by_id(self.entities)

    @cached_property
    def task_index(self) -> dict[str, int]:
        """The index of each task by its id."""
        return _index_by_id(self.tasks)


def to_routing_mission(file: MissionFile, horizon: float | None = None, speed: float | None = None) -> RoutingMission:
    """Return the routing problem of a mission file. `horizon` and `speed` override the file's settings.

    Raises:
        InputError: fields contradict each other, or name an entity or task that does not exist.
    """
    _validate_no_benchmark_fields(file)
    settings = dict(file.settings)
    if horizon is not None:
        settings["horizon"] = horizon
    if speed is not None:
        settings["speed"] = speed

    order = sorted(range(len(file.entities)), key=lambda index: _preference(file.entities[index]))
    travel_times, notes = travel_matrix(file, settings, [file.entities[index] for index in order])

    origin = time_origin(file, settings.get("horizon"), travel_times)
    file = counted_from(file, origin)
    end_of_day = max(settings.get("horizon", math.inf) - origin, 0.0)

    entities = [file.entities[index] for index in order]
    tasks = file.tasks
    ability, need = _skill_matrices(file, entities)
    if unused := [name for name in ("decay", "preset", "slots") if name in settings]:
        text = f"{', '.join(unused)}: not used, since all tasks are planned at once and keep their value"
        notes.append(Note(text, Weight.SETTING))

    shifts = np.array([entity["available"] or ALL_DAY for entity in entities])
    shifts[:, 1] = np.minimum(shifts[:, 1], end_of_day)

    problem = Routing.create(
        start_xy=[entity.position for entity in entities],
        ability=ability,
        task_xy=[task.position for task in tasks],
        need=need,
        duration=[task["work"] for task in tasks],
        travel_times=travel_times,
        return_home=settings.get("return_home", False),
        value=[task["value"] for task in tasks],
        cost=[entity["cost"] for entity in entities],
        earliest_start=[_earliest_start(task) for task in tasks],
        latest_end=[min(_latest_end(task), end_of_day) for task in tasks],
        shift=shifts,
        precedences=_precedences(tasks),
        objective=settings.get("objective", "finish"),
        breaks=tuple(index for index, task in enumerate(tasks) if task.is_break),
    )
    return RoutingMission(file, problem, tuple(entities), tuple(tasks), tuple(notes), origin)


def _preference(entity: MissionRecord) -> tuple[float, int]:
    return entity["cost"], int(np.count_nonzero(entity["abilities"]))


def _index_by_id(records: Sequence[MissionRecord]) -> dict[str, int]:
    return {record["id"]: index for index, record in enumerate(records)}


def _validate_no_benchmark_fields(file: MissionFile) -> None:
    for record in file.records:
        for name in ("rate", "owner"):
            if record.values.get(name):
                raise record.error(name, record[name], "this field only with benchmark rules (--preset)")


def _earliest_start(task: MissionRecord) -> float:
    window_start, _ = task["time_window"] or ALL_DAY
    return float(max(task["arrival"], window_start))


def _latest_end(task: MissionRecord) -> float:
    _, window_end = task["time_window"] or ALL_DAY
    limits = [window_end]
    if task["deadline"] is not None:
        limits.append(task["deadline"])
    if task["latest_start"] is not None:
        limits.append(task["latest_start"] + task["work"])
    return float(min(limits))


def _skill_matrices(file: MissionFile, entities: Sequence[MissionRecord]) -> tuple[Array, Array]:
    """Return the abilities [M, K] and needs [T, K] of the skills that any task needs.

    Each minimum level and each required entity becomes an extra skill.
    """
    ability = file.amounts(entities, "abilities")
    need = file.amounts(file.tasks, "needs")
    level = file.amounts(file.tasks, "levels")

    # Each skill is a pair of columns: what the entities have, and what the tasks need.
    plain_need = np.where(level > 0, 0.0, need)
    skills = list(zip(ability.T, plain_need.T, strict=True))

    for k in range(ability.shape[1]):
        for min_level in np.unique(level[level[:, k] > 0, k]):
            qualified_ability = np.where(ability[:, k] >= min_level, ability[:, k], 0.0)
            skills.append((qualified_ability, np.where(level[:, k] == min_level, need[:, k], 0.0)))

    for entity, required_tasks in _required_entities(entities, file.tasks).items():
        skills.append((np.arange(len(entities)) == entity, np.isin(np.arange(len(file.tasks)), required_tasks)))

    abilities, needs = zip(*(skill for skill in skills if skill[1].any()), strict=True)
    return np.column_stack(abilities), np.column_stack(needs)


def _required_entities(entities: Sequence[MissionRecord], tasks: Sequence[MissionRecord]) -> dict[int, list[int]]:
    """Map each required entity to the tasks that require it."""
    entity_index = _index_by_id(entities)
    tasks_by_entity = defaultdict(list)
    for index, task in enumerate(tasks):
        for name in task["entity"] or ():
            if name not in entity_index:
                raise task.error("entity", name, f"the id of an entity{suggestion_suffix(name, entity_index)}")
            tasks_by_entity[entity_index[name]].append(index)
    return tasks_by_entity


def _precedences(tasks: Sequence[MissionRecord]) -> tuple[Precedence, ...]:
    task_index = _index_by_id(tasks)
    precedences = []
    for index, task in enumerate(tasks):
        for name in task["after"] or ():
            if name not in task_index:
                raise task.error("after", name, f"the id of a task{suggestion_suffix(name, task_index)}")
            precedences.append((task_index[name], index))

    try:
        topological_order(len(tasks), precedences)
    except CycleError as error:
        cycle = " after ".join(repr(tasks[index]["id"]) for index in error.args[1])
        raise InputError(tasks[0].source, "after", cycle, "an order without cycles") from None
    return tuple(precedences)
