"""Where an evaluation is saved. It never replaces an earlier one."""

import logging
import os
import re
from collections.abc import Sequence
from itertools import count
from pathlib import Path

from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.files.saving import is_unfinished, validate_unused
from allocenv.evaluation.inputs.subjects import Subject
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.utils.errors import UserError

_NOT_IN_FOLDER_NAME = re.compile(r"[^\w.,=-]")

_log = logging.getLogger(__name__)


def folders_in(jobs: Sequence[EvaluationJob], out: Path) -> Sequence[Path]:
    """Return each job's folder for `--out`. Raises UserError if its files would replace others."""
    folders = [out] if len(jobs) == 1 else [out / _NOT_IN_FOLDER_NAME.sub("-", job.name) for job in jobs]

    for folder in folders:
        validate_unused(folder)
    return folders


def folder_beside_runs(subject: Subject, job: EvaluationJob) -> Path | None:
    """Return a free folder in which `compare` finds a job's results with its runs; None if none can be written."""
    parent = subject.evaluations_folder
    if parent is None:
        return None

    name = _NOT_IN_FOLDER_NAME.sub("-", f"{job.name}-{Path(job.setting.set_name).name}")
    candidates = (parent / (name if number == 1 else f"{name}-{number}") for number in count(1))
    folder = next(candidate for candidate in candidates if _is_free_for(job, candidate))

    existing = next(path for path in folder.parents if path.exists())
    if parent.is_symlink() or not os.access(existing, os.W_OK):
        _log.warning("Note: the results cannot be saved in %s. To keep them, name a folder with --out.", folder)
        return None

    validate_unused(folder)
    return folder


def _is_free_for(job: EvaluationJob, folder: Path) -> bool:
    """Return whether a folder is missing or empty, or holds only what a failed attempt to save this job has left."""
    if not os.path.lexists(folder):
        return True
    if folder.is_symlink():
        return False

    try:
        if not is_unfinished(folder):
            return not os.listdir(folder)
        results = read_results(folder)
    except OSError, UserError:
        return False
    labels = [label for label, _ in job.setting.instances]
    return (results.labels, results.params, set(results.methods)) == (labels, job.shown_params, set(job.methods))
