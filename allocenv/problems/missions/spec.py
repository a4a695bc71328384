"""The solvers and instance sets of `missions`."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from allocenv.core.instances import origin
from allocenv.core.instances.own_data import DataSplit, OwnData, split_files
from allocenv.core.reporting.report import Baselines, Report
from allocenv.core.spec import ProblemSpec
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.instances.sets import INSTANCE_SETS, VERSION
from allocenv.problems.missions.problem import FILE_SETTINGS, Missions
from allocenv.problems.missions.readers.aircraft import AIRCRAFT_SETS
from allocenv.problems.missions.solvers.registry import DESCRIPTIONS, solvers_for
from allocenv.utils.notes import Note, merge_notes

BASELINES = Baselines(
    naive="earliest_start",
    rule="linear",
    search="annealing",
    pretrained="two_stage",
    rivals=("hardest_first", "critical_path"),
)
METRIC_LABELS = {"makespan": "makespan (units of time)", "travel": "total travel time", "unserved": "tasks not served"}


def split_missions(problem: Missions) -> DataSplit:
    """Divide a folder by its missions. Each is named after its first file, and may have two."""
    return split_files([Path(str(problem.source), mission.name) for mission in problem.missions])


def tasks_of(mission: MissionInstance) -> list[list[float]]:
    """Return the place, the needs, the duration and the value of each task.

    Where a table of travel times stands in for the places, a task's place is the time from the first depot.
    """
    routing = mission.routing
    places = routing.task_xy if routing.task_xy.any() else routing.travel_times[routing.depots[0], : routing.n_tasks]
    rows: list[list[float]] = np.column_stack([places, routing.need, routing.duration, routing.value]).tolist()
    return rows


def stated_params(problem: Missions) -> dict[str, object]:
    """Return a value for each setting that any of the files has."""
    stated = {name: value for mission in problem.missions for name, value in mission.stated_settings.items()}
    return {name: stated[name] for name in FILE_SETTINGS if name in stated}


def notes(problem: Missions, missions: Sequence[MissionInstance]) -> list[Note]:
    """Return what was assumed in reading the files, such as their speed."""
    return merge_notes([mission.notes for mission in missions], lambda text, files: f"In {files}, {text}.")


SPEC = ProblemSpec(
    Missions,
    solvers=solvers_for,
    solver_descriptions=DESCRIPTIONS,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
    n_validation_instances=128,
    origins=dict.fromkeys(AIRCRAFT_SETS, origin.REAL),
    own_data=OwnData(split_missions, parts=tasks_of, parts_name="tasks", stated_params=stated_params),
    report=Report(
        baselines=lambda problem: BASELINES,
        published=lambda mission: mission.published,
        notes=notes,
        metric_labels=METRIC_LABELS,
    ),
)
