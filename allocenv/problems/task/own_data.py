"""How a run recognises the task files that it was trained on."""

from dataclasses import replace

import numpy as np

from allocenv.core.instances.own_data import OwnData
from allocenv.problems.task.instance import TaskInstance
from allocenv.utils.hashing import fingerprint


def checksums(instance: TaskInstance) -> list[str]:
    """Return the checksum of an instance without its name, which may be that of its file."""
    return [fingerprint(replace(instance, name=""))]


def tasks_of(instance: TaskInstance) -> list[list[float]]:
    """Return the place, the needs, the work and the value of each task."""
    rows: list[list[float]] = np.column_stack([instance.task_xy, instance.need, instance.work, instance.value]).tolist()
    return rows


OWN_DATA = OwnData(checksums=checksums, parts=tasks_of, parts_name="tasks")
