"""Reads a user's missions: the files of `allocenv plan missions`, or a folder of them."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.readers.mission import read_mission_file
from allocenv.problems.missions.readers.positions import validate_no_breaks
from allocenv.problems.missions.readers.tables import is_table
from allocenv.problems.missions.readers.to_routing import to_routing_mission
from allocenv.utils.errors import InputError
from allocenv.utils.files.folders import list_data, validate_distinct
from allocenv.utils.files.io import missing_file
from allocenv.utils.files.names import distinct_names
from allocenv.utils.hashing import fingerprint
from allocenv.utils.notes import Note, Weight

# Two tables form one mission if their names differ only in these words: monday_entities.csv and monday_tasks.csv.
ENTITIES_WORD = "entities"
TASKS_WORD = "tasks"


class MissionPaths(NamedTuple):
    """The files of one mission."""

    main: Path  # a JSON mission, or a table of entities
    tasks: Path | None = None  # the table of tasks that goes with a table of entities


def read_missions(
    names: Sequence[str], task_table: Path | None, settings: Mapping[str, object], carry: Sequence[str]
) -> tuple[MissionInstance, ...]:
    """Return the missions in these files and folders, each named after its first file.

    Args:
        names: the paths of JSON missions, of tables of entities, or of folders of these.
        task_table: the table of tasks for a table of entities; by default it is found by its name.
        settings: values that override those of every file, such as `horizon`.
        carry: the names of extra fields that are not constraints.

    Raises:
        InputError: a file is missing or invalid, or two missions are the same.
    """
    all_paths = [paths for name in names for paths in _missions_in(Path(name), task_table)]
    main_files = [paths.main for paths in all_paths]
    labels = distinct_names([file.name for file in main_files], main_files)

    missions = []
    for paths, label in zip(all_paths, labels, strict=True):
        file = read_mission_file(paths.main, paths.tasks, carry)
        validate_no_breaks(file)
        stated_settings = {name: value for name, value in file.settings.items() if isinstance(value, str | int | float)}
        override_notes = _override_notes(stated_settings, settings)
        file.settings.update(settings)

        mission = to_routing_mission(file)
        task_names = tuple(task["id"] for task in mission.tasks)
        notes = (*override_notes, *mission.notes)
        missions.append(
            MissionInstance(mission.problem, label, notes=notes, stated_settings=stated_settings, task_names=task_names)
        )

    validate_distinct(main_files, map(fingerprint, missions))
    return tuple(missions)


def _override_notes(stated: Mapping[str, object], settings: Mapping[str, object]) -> list[Note]:
    return [
        Note(f"{name}={value} overrides the file's own value", Weight.SETTING)
        for name, value in settings.items()
        if stated.get(name, value) != value
    ]


def _missions_in(source: Path, task_table: Path | None) -> list[MissionPaths]:
    """Return the files of each mission. A table without a partner is an error, so that none is left out unnoticed."""
    if not source.exists():
        raise missing_file(str(source))
    if task_table is not None and not is_table(source):
        raise InputError(str(source), "task_table", str(task_table), "none, unless the source is a table of entities")
    if not source.is_dir():
        return [_with_task_table(source, task_table)]

    files = [Path(name) for name in list_data([str(source)])]
    missions = [_with_task_table(file, None) for file in files if ENTITIES_WORD in file.name or not is_table(file)]

    used_files = {file for mission in missions for file in mission}
    for file in files:
        if file not in used_files:
            expected = f"pairs of tables named like day1_{ENTITIES_WORD}.csv and day1_{TASKS_WORD}.csv"
            raise InputError(str(source), "table", file.name, expected)
    return missions


def _with_task_table(path: Path, task_table: Path | None) -> MissionPaths:
    """Return the files of the mission that starts with `path`."""
    if task_table is not None or not is_table(path):
        return MissionPaths(path, task_table)

    if ENTITIES_WORD not in path.name:
        raise InputError(str(path), "task_table", None, "the table of tasks that goes with these entities")
    return MissionPaths(path, path.with_name(path.name.replace(ENTITIES_WORD, TASKS_WORD)))
