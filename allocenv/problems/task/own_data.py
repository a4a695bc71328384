"""How `train --input` divides task files, and how a run recognises those that it was trained on."""

from dataclasses import replace

import numpy as np

from allocenv.core.instances.own_data import DataSplit, OwnData, split_folder
from allocenv.problems.task.instance import NO_RULES, TaskInstance
from allocenv.problems.task.instances.files import stated_rules
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.report import describe_rules
from allocenv.utils.hashing import fingerprint


def split(problem: TaskAllocation) -> DataSplit:
    """Divide the files. Under the plain rules, training plays them whole, whatever limit suits generated episodes.

    A short run gives each environment fewer steps than a long day takes, so the days begin at random times.
    """
    files = split_folder(problem)
    if not problem.is_plain:
        return files

    note = " ".join([files.note, *map(str, describe_rules(problem, problem.file_instances))])
    episodes = {"train_params.step_limit": problem.max_steps, "train_params.random_start": True}
    return files._replace(settings={**files.settings, **episodes}, note=note.strip())


def checksums(instance: TaskInstance) -> list[str]:
    """Return the checksum of an instance's entities and tasks. Its name may be its file's, and its rules may be set."""
    return [fingerprint(replace(instance, name="", slots=0, rules=NO_RULES, assumptions=()))]


def tasks_of(instance: TaskInstance) -> list[list[float]]:
    """Return the place, the needs, the work and the value of each task."""
    rows: list[list[float]] = np.column_stack([instance.task_xy, instance.need, instance.work, instance.value]).tolist()
    return rows


def stated_params(problem: TaskAllocation) -> dict[str, object]:
    """Return a value for each rule that any of the files has."""
    return {name: value for instance in problem.file_instances for name, value in stated_rules(instance).items()}


OWN_DATA = OwnData(
    split=split,
    checksums=checksums,
    parts=tasks_of,
    parts_name="tasks",
    stated_params=stated_params,
)
