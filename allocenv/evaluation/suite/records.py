"""The record of one run, and the folder that keeps the records.

A benchmark's folder holds `NAME/TASK/seedN.json` for each finished run. These files are all that resuming needs.
They hold objectives, which are scored when they are read, so that no folder can show a score on another scale.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np

from allocenv.core import Array
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import one_per_source
from allocenv.evaluation.kinds import RANDOM
from allocenv.evaluation.suite.anchors import Anchors
from allocenv.utils.files.checksums import with_checksum
from allocenv.utils.files.io import write_atomically
from allocenv.utils.migrations import Format
from allocenv.utils.validation import convert

TRAINING = "training"  # in `Record.errors`, beside the tracks
UNKNOWN_KEY = "unknown"  # an `algorithm_key` that every algorithm matches


def _forget_mixed_keys(entries: dict[str, Any]) -> dict[str, Any]:
    """In format 1, the algorithm's key also covered our code and defaults, and it cannot be taken apart."""
    entries.pop("code_key", None)
    if entries.get("algorithm_key") not in (None, RANDOM):
        entries["algorithm_key"] = UNKNOWN_KEY
    return entries


FORMAT = Format(migrations=[_forget_mixed_keys])


@dataclass(frozen=True)
class Record:
    """The result of one algorithm on one task with one seed.

    Args:
        algorithm: the algorithm's name.
        task: the task's name.
        seed: the training seed.
        algorithm_key: the `Algorithm.key`, by which a change of the user's code or settings is noticed.
        task_key: the `Task.key`.
        scores: the score on each track that could be tested; empty until it is `scored`.
        objectives: the mean objective behind each score, with its natural sign.
        instance_objectives: the objective on each instance, by track.
        errors: why there is no score, by track, or under `TRAINING` for all tracks.
        traceback: the traceback of the first error that was a bug.
        decisions: the decisions taken in training; None for an agent that came trained.
        cpu_seconds: the CPU time of the training; None for an agent that came trained.
        curve: the decisions and the validation score at each point of the learning curve.
        code: the `Task.code` and the `Algorithm.code`.
        environment: the `Task.environment`; see `recorded_id`.
        higher_is_better: whether the objectives are gains.
        is_stale: whether its environment has changed since or, if it is a published run, its config.
    """

    algorithm: str
    task: str
    seed: int
    algorithm_key: str | None
    task_key: str
    scores: dict[str, float] = field(default_factory=dict)
    objectives: dict[str, float] = field(default_factory=dict)
    instance_objectives: dict[str, list[float]] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    traceback: str = ""
    decisions: int | None = None
    cpu_seconds: float | None = None
    curve: list[tuple[int, float]] = field(default_factory=list)
    code: dict[str, str] = field(default_factory=dict)
    environment: str | None = None
    higher_is_better: bool = False
    is_stale: bool = False

    def instance_costs(self, track: str) -> Array:
        """Return the cost on each instance of a track, [I]."""
        return ObjectiveLabel(higher_is_better=self.higher_is_better).natural(np.array(self.instance_objectives[track]))

    def has_result(self, track: str) -> bool:
        """Return whether it holds all that the tables need of a track."""
        return track in self.objectives and track in self.instance_objectives

    def scored(self, anchors: Mapping[str, Anchors]) -> Record:
        """Return the record with the scores of its objectives, given its task's anchors by track."""
        label = ObjectiveLabel(higher_is_better=self.higher_is_better)
        objectives = dict(self.objectives)
        for track, instance_objectives in self.instance_objectives.items():
            if sources := anchors[track].sources:  # an older record's mean has weighted them by their size
                objectives[track] = float(one_per_source(instance_objectives, sources).mean())

        scores = {track: anchors[track].score(label.natural(objective)) for track, objective in objectives.items()}
        return replace(self, objectives=objectives, scores=scores)

    def stored_fields(self) -> dict[str, Any]:
        """Return what a file keeps of the record."""
        return {name: value for name, value in asdict(self).items() if name != "scores"}

    def summary_fields(self) -> dict[str, Any]:
        """Return all fields but the objectives of single instances, which would swamp a file of many runs."""
        return {name: value for name, value in vars(self).items() if name != "instance_objectives"}

    def array_name(self, track: str) -> str:
        """Return the name of a track's `instance_objectives` in the leaderboard's archive."""
        return f"{self.algorithm}/{self.task}/{self.seed}/{track}"


def run_folder(out: Path, algorithm: str, task: str, seed: int) -> Path:
    """Return the folder for the checkpoint and the curves of a run. Its record lies beside it."""
    return out / algorithm / task / f"seed{seed}"


def record_file(out: Path, record: Record) -> Path:
    """Return the file in which a record is kept."""
    return run_folder(out, record.algorithm, record.task, record.seed).with_suffix(".json")


def record_files(out: Path) -> list[Path]:
    """Return the files of all records in a benchmark's folder."""
    return sorted(file for file in out.glob("*/*/seed*.json") if file.stem.removeprefix("seed").isdigit())


def write_record(out: Path, record: Record) -> None:
    """Store a record, in place of any earlier one of the same run."""
    document = with_checksum(FORMAT.marker | record.stored_fields())
    write_atomically(record_file(out, record), json.dumps(document, indent=1) + "\n")


def read_record(file: Path) -> Record:
    """Return the record in a file. An algorithm is named after its folder, so renaming that renames it.

    Raises:
        InputError: the file is damaged.
        NewerFormatError: a later version has written it.
    """
    fields = FORMAT.read(file) | {"algorithm": file.parents[1].name}
    return convert(fields, Record, str(file))
