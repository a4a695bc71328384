"""Where an evaluation is saved. It replaces only earlier results of the same agents on the same data."""

import logging
import os
import re
from collections.abc import Mapping, Sequence
from itertools import count
from pathlib import Path

from allocenv.agents.files.runs import CheckpointInfo
from allocenv.core.instances.origin import SUPPLIED
from allocenv.evaluation import kinds
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.files.saving import EVALUATION_FILES
from allocenv.evaluation.inputs.subjects import Subject
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.utils.errors import ArgumentError, UserError
from allocenv.utils.hashing import fingerprint

_NOT_IN_FOLDER_NAME = re.compile(r"[^\w.,=-]")

_log = logging.getLogger(__name__)


def folders_in(jobs: Sequence[EvaluationJob], out: Path) -> Sequence[Path]:
    """Return each job's folder for `--out`. Raises UserError if its files would replace others."""
    folders = [out] if len(jobs) == 1 else [out / _NOT_IN_FOLDER_NAME.sub("-", job.name) for job in jobs]

    for job, folder in zip(jobs, folders, strict=True):
        EVALUATION_FILES.validate_folder(folder)
        if difference := _what_would_be_lost(folder, job):
            advice = "Choose another folder, or delete that one"
            raise ArgumentError(f"`out`: {folder} holds an evaluation {difference}, which would be lost. {advice}.")
    return folders


def folder_beside_runs(subject: Subject, job: EvaluationJob) -> Path | None:
    """Return the folder in which `compare` finds a job's results with its runs; None if there is none to write to."""
    parent = subject.evaluations_folder
    if parent is None:
        return None

    name = _NOT_IN_FOLDER_NAME.sub("-", f"{job.name}-{Path(job.setting.set_name).name}")
    candidates = (parent / (name if number == 1 else f"{name}-{number}") for number in count(1))
    folder = next(candidate for candidate in candidates if not _what_would_be_lost(candidate, job))

    existing = next(path for path in (folder, *folder.parents) if path.exists())
    if parent.is_symlink() or folder.is_symlink() or not os.access(existing, os.W_OK):
        _log.warning("Note: the results cannot be saved in %s. To keep them, name a folder with --out.", folder)
        return None

    EVALUATION_FILES.validate_folder(folder)
    return folder


def _what_would_be_lost(folder: Path, job: EvaluationJob) -> str:
    """Return in what way the results in a folder are not an earlier version of the job's; nothing if they are."""
    try:
        earlier = read_results(folder)
    except UserError:  # there are none, or they are damaged
        return ""

    setting = job.setting
    if (earlier.problem, earlier.instances) != (setting.problem_name, setting.set_name):
        return f"of {earlier.problem} on {earlier.instances}"

    earlier_params, params = dict(earlier.params), job.shown_params
    if SUPPLIED in setting.origin:  # the content counts, and not the path. A higher limit adds to the instances
        contents = (fingerprint(instance) for _, instance in setting.instances)
        if any(first != second for first, second in zip(earlier.fingerprints.values(), contents, strict=False)):
            return "on other data"
        earlier_params["source"] = params["source"] = ""
    if earlier_params != params:
        return "with other parameters"

    earlier_agents = [name for name, kind in earlier.kinds.items() if kind == kinds.YOURS]
    if not _identities(earlier_agents, earlier.checkpoints) <= _identities(
        [*job.methods], job.checkpoints(job.methods)
    ):
        return "of other agents"
    return ""


def _identities(rows: Sequence[str], checkpoints: Mapping[str, Sequence[CheckpointInfo]]) -> set[tuple[str, str]]:
    """Return the location of each run, with any checkpoint that its row names. Other agents have only their name."""
    identities = {(name, "") for name in rows if name not in checkpoints}
    return identities | {(info.place, name.partition("@")[2]) for name in rows for info in checkpoints.get(name, ())}
