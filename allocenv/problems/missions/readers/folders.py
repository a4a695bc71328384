"""Reads a user's missions: the files of `allocenv plan missions`, or a folder of them."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.readers.mission import read_mission_file
from allocenv.problems.missions.readers.tables import TABLE_SUFFIXES, is_table
from allocenv.problems.missions.readers.to_routing import to_routing_mission
from allocenv.utils.errors import InputError
from allocenv.utils.files.io import visible_entries

# Two tables form one mission if their names differ only in these words: monday_entities.csv and monday_tasks.csv.
ENTITIES_WORD = "entities"
TASKS_WORD = "tasks"


class MissionPaths(NamedTuple):
    """The files of one mission."""

    main: Path  # a JSON mission, or a table of entities
    tasks: Path | None = None  # the table of tasks that goes with a table of entities


def read_missions(
    source: Path, task_table: Path | None, settings: Mapping[str, object], carry: Sequence[str]
) -> tuple[MissionInstance, ...]:
    """Return the mission in a file, or all missions in a folder, sorted by name.

    Args:
        source: a JSON mission, a table of entities, or a folder of these. Subfolders are not searched.
        task_table: the table of tasks for a table of entities; by default it is found by its name.
        settings: values that override those of every file, such as `horizon`.
        carry: the names of extra fields that are not constraints.

    Raises:
        InputError: a file is missing or invalid, or the folder holds no mission.
    """
    if task_table is not None and not is_table(source):
        raise InputError(str(source), "task_table", str(task_table), "none, unless the source is a table of entities")

    all_paths = _list_folder(source) if source.is_dir() else [_with_task_table(source, task_table)]

    missions = []
    for paths in all_paths:
        file = read_mission_file(paths.main, paths.tasks, carry)
        file.settings.update(settings)
        mission = to_routing_mission(file)
        missions.append(MissionInstance(mission.problem, paths.main.name, notes=mission.notes))
    return tuple(missions)


def _list_folder(folder: Path) -> list[MissionPaths]:
    """Return the missions in a folder. A table without a partner is an error, so that none is left out unnoticed."""
    files = [path for path in visible_entries(folder) if path.is_file()]
    tables = [path for path in files if path.suffix.lower() in TABLE_SUFFIXES]

    missions = [MissionPaths(path) for path in files if path.suffix.lower() == ".json"]
    missions += [_with_task_table(path, None) for path in tables if ENTITIES_WORD in path.name]

    used_files = {path for mission in missions for path in mission}
    for path in tables:
        if path not in used_files and path.suffix.lower() != ".txt":  # a text file may be a note
            expected = f"pairs of tables named like day1_{ENTITIES_WORD}.csv and day1_{TASKS_WORD}.csv"
            raise InputError(str(folder), "table", path.name, expected)

    if not missions:
        raise InputError(str(folder), "folder", "no missions", "JSON missions, or tables of entities and tasks")
    return sorted(missions, key=lambda mission: mission.main)


def _with_task_table(path: Path, task_table: Path | None) -> MissionPaths:
    """Return the files of the mission that starts with `path`."""
    if task_table is not None or not is_table(path):
        return MissionPaths(path, task_table)

    if ENTITIES_WORD not in path.name:
        raise InputError(str(path), "task_table", None, "the table of tasks that goes with these entities")
    return MissionPaths(path, path.with_name(path.name.replace(ENTITIES_WORD, TASKS_WORD)))
