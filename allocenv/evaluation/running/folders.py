"""Where an evaluation is saved. It never replaces an earlier one."""

import logging
import os
import re
from collections.abc import Sequence
from pathlib import Path

from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.files.saving import is_finished, validate_unused
from allocenv.evaluation.inputs.subjects import Subject
from allocenv.evaluation.running.job import EvaluationJob

_NOT_IN_FOLDER_NAME = re.compile(r"[^\w.,=-]")

_log = logging.getLogger(__name__)


def folders_in(jobs: Sequence[EvaluationJob], out: Path) -> Sequence[Path]:
    """Return each job's folder for `--out`. Raises UserError if its files would replace others.

    A command that has ended between two of its problems may be repeated.
    """
    folders = [out] if len(jobs) == 1 else [out / _NOT_IN_FOLDER_NAME.sub("-", job.name) for job in jobs]

    is_cut_short = not all(map(is_finished, folders))
    for job, folder in zip(jobs, folders, strict=True):
        if not (is_cut_short and is_finished(folder) and set(read_results(folder).methods) == set(job.methods)):
            validate_unused(folder)
    return folders


def folder_beside_runs(subject: Subject, job: EvaluationJob) -> Path | None:
    """Return the folder in which `compare` finds a job's results with its runs; None if it cannot be written.

    `save_results` adds a number to it if it is taken.
    """
    parent = subject.evaluations_folder
    if parent is None:
        return None

    folder = parent / _NOT_IN_FOLDER_NAME.sub("-", f"{job.name}-{Path(job.setting.set_name).name}")
    existing = next(path for path in folder.parents if path.exists())
    if parent.is_symlink() or not (existing.is_dir() and os.access(existing, os.W_OK)):
        _log.warning("Note: the results cannot be saved in %s. To keep them, name a folder with --out.", folder)
        return None
    return folder
