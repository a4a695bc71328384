"""Reading the results in a benchmark's folder, and writing the files that present them."""

import io
import json
import logging
from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

import numpy as np

from allocenv.agents.run_code import changed_parts
from allocenv.core.instances.instance_sets import VALIDATION
from allocenv.evaluation.suite.anchors import anchors_of, stored_anchors
from allocenv.evaluation.suite.records import Record, read_record, record_files
from allocenv.evaluation.suite.scoring.results import BenchmarkResults
from allocenv.evaluation.suite.scoring.tables import markdown_objectives, markdown_results
from allocenv.evaluation.suite.task import REAL, Task
from allocenv.evaluation.suite.tasks import VERSION
from allocenv.problems.environment_ids import recorded_id
from allocenv.utils.code.provenance import provenance
from allocenv.utils.display.plotting import to_png
from allocenv.utils.errors import ArgumentError, InputError
from allocenv.utils.files.io import read_json_object, write_together
from allocenv.utils.files.ownership import OutputFiles
from allocenv.utils.validation import convert

RESULTS_FILE = "results.json"
LEADERBOARD_FILE = Path(__file__).with_name("leaderboard.json")  # the published runs; see benchmarks/leaderboard
LEADERBOARD_ARRAYS = LEADERBOARD_FILE.with_suffix(".npz")  # their objectives on each instance

BENCHMARK_FILES = OutputFiles(RESULTS_FILE, '"is_quick"', ("table.md", "scores.png", "scores.npz", "curves.png"))

_log = logging.getLogger(__name__)


def results_folder(out: Path, is_quick: bool, is_validation: bool, budget: int = 1) -> Path:
    """Return the folder within `out` for runs of this kind. Their scores cannot be compared with those of others."""
    folder = out / VALIDATION if is_validation else out
    if budget > 1:
        return folder / f"budget{budget}"
    return folder / "quick" if is_quick else folder


def validate_same_kind(folder: Path, is_quick: bool, is_validation: bool, budget: int) -> None:
    """Raise ArgumentError if the folder holds runs of another kind, which would be taken for outdated ones."""
    try:
        stored = read_json_object(folder / RESULTS_FILE)
    except InputError:
        return  # missing or damaged; it is written again from the records

    for field, value in {"is_quick": is_quick, "is_validation": is_validation, "budget": budget}.items():
        if stored.get(field, value) != value:
            raise ArgumentError(
                f"`out`: {folder} holds runs for which `{field.removeprefix('is_')}` was {stored[field]}, not {value}. "
                "Give the options of the command that made them, with its `out`, or choose another folder."
            )


def collect_results(
    out: Path, tasks: Sequence[Task], is_quick: bool, leaderboard: bool, real: bool, reference: str | None
) -> BenchmarkResults:
    """Return the results in a folder. `allocenv.benchmark` describes the arguments.

    Raises:
        UserError: there are none, or the reference is not among them.
    """
    records = folder_records(out, tasks)
    if leaderboard:
        records += leaderboard_records(tasks, taken_names=[record.algorithm for record in records])
    if not records:
        raise ArgumentError(
            f"{out} holds no results yet. Name an algorithm, such as two_stage. "
            "For the published scores, use `leaderboard` alone."
        )

    if not real:
        records = [_without_real_track(record) for record in records]
    scored_tasks = {record.task for record in records if record.scores}
    anchors = {task.name: anchors_of(task) for task in tasks if task.name in scored_tasks or not task.is_for_validation}
    results = BenchmarkResults(tasks, records, is_quick, reference, anchors)

    if reference is not None and reference not in results.algorithms:
        raise ArgumentError(f"`reference`: expected one of {', '.join(results.algorithms)}; got {reference!r}.")
    return results


def folder_records(out: Path, tasks: Sequence[Task]) -> list[Record]:
    """Return the folder's records of these tasks. Those of an earlier version of the environment are stale.

    Records that are damaged, or that an edited task or clone has made, are left out with a warning.
    """
    tasks_by_name = {task.name: task for task in tasks}
    task_anchors = cache(lambda name: anchors_of(tasks_by_name[name]))

    records = []
    for file in record_files(out):
        try:
            record = read_record(file)
        except InputError as error:
            _log.warning("Warning: left out. %s", error)
            continue

        task = tasks_by_name.get(record.task)
        if task is None:
            continue

        is_current = record.task_key == task.key and not changed_parts(task.code, record.code)
        if is_current and all(map(record.has_result, record.objectives)):
            record = replace(record, is_stale=recorded_id(record.environment, task.environment) != task.environment)
            records.append(record.scored(task_anchors(record.task)) if record.objectives else record)
        else:
            _log.warning("Warning: left out %s, which is from another version of the benchmark or its code.", file)
    return records


def published_records() -> list[Record]:
    """Return all records that the package holds, without scores."""
    records = convert(read_json_object(LEADERBOARD_FILE)["records"], list[Record], str(LEADERBOARD_FILE))

    with np.load(LEADERBOARD_ARRAYS) as arrays:
        for record in records:
            for track in record.objectives:
                record.instance_objectives[track] = arrays[record.array_name(track)].tolist()
    return records


def leaderboard_records(tasks: Sequence[Task], taken_names: Sequence[str] = ()) -> list[Record]:
    """Return the published records of these tasks. An algorithm whose name is taken becomes `published_NAME`."""
    task_keys = {task.key for task in tasks}

    records = []
    for record in published_records():
        if record.algorithm in taken_names:
            record = replace(record, algorithm=f"published_{record.algorithm}")
        if record.task_key in task_keys:
            records.append(record.scored(stored_anchors()[record.task]))
    return records


def write_results(results: BenchmarkResults, out: Path) -> None:
    """Write the records, the tables, the plots, and the scores as rliable takes them."""
    document = {
        "version": VERSION,
        "is_quick": results.is_quick,
        "is_validation": results.is_validation,
        "budget": results.budget,
        "tasks": {track: [task.name for task in results.tasks_of(track)] for track in results.tracks},
        "provenance": provenance(),
        "records": [record.summary_fields() for record in results.records],
    }

    archive = io.BytesIO()
    np.savez(archive, **results.scores())  # type: ignore[arg-type]

    contents: dict[Path, str | bytes] = {
        out / RESULTS_FILE: json.dumps(document, indent=1) + "\n",
        out / "table.md": markdown_results(results) + markdown_objectives(results),
        out / "scores.png": to_png(results.figure()),
        out / "scores.npz": archive.getvalue(),
    }
    if any(record.curve for record in results.records):
        contents[out / "curves.png"] = to_png(results.curves_figure())
    write_together(contents)


def _without_real_track(record: Record) -> Record:
    return replace(
        record,
        scores={track: score for track, score in record.scores.items() if track != REAL},
        objectives={track: objective for track, objective in record.objectives.items() if track != REAL},
        instance_objectives={track: each for track, each in record.instance_objectives.items() if track != REAL},
        errors={stage: message for stage, message in record.errors.items() if stage != REAL},
    )
