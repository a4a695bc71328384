"""The evaluation that ends `train`. It is saved beside the runs, and read again in place of an equal one.

Equal means the same machine, folders, weights, methods, instances and code. We cannot know what else a user's code
reads, so every method also plays the first instance again.
"""

import math
from dataclasses import replace
from pathlib import Path

from allocenv.evaluation.files.result_files import FILE, read_results, rewrite_document, with_plans
from allocenv.evaluation.inputs.subjects import Subject
from allocenv.evaluation.results import Results
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.evaluation.running.runner import run_methods
from allocenv.problems.registry import built_in, spec_of
from allocenv.utils.code.provenance import code_fingerprint, machine
from allocenv.utils.code.source_files import file_fingerprint
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import fingerprint

JOB_KEY = "job"  # in `details`: the `job_key` of an evaluation beside its runs
ENDS_TRAINING = "ends_training"  # in `details`: whether `train` has made it

TOLERANCE = 1e-6  # relative; a network rounds differently in a batch


def job_key(job: EvaluationJob, reference: str | None) -> str | None:
    """Return a hash of all that we know an evaluation of runs to depend on; None if its code or an agent is unknown."""
    checkpoints = [agent.checkpoint for runs in job.agents.values() for agent in runs]
    if not checkpoints or not all(info and not info.edited_code for info in checkpoints):
        return None

    problem = job.setting.problem
    own_methods = [] if built_in(type(problem)) else [*spec_of(problem).rules.values(), spec_of(problem).solvers]
    runs = [
        (info.place, info.identity, info.last_step, info.total_steps, dict(info.code)) for info in checkpoints if info
    ]
    methods = [(name, method.kind, method.limit) for name, method in job.methods.items()]
    instances = [(label, fingerprint(instance)) for label, instance in job.setting.instances]
    options = (job.name, job.shown_params, job.seed, job.seeds, dict(job.searches), reference)
    code = (code_fingerprint(), machine(), list(map(file_fingerprint, own_methods)))
    return fingerprint(repr((runs, methods, instances, options, code)))


def mark_as_closing(results: Results) -> None:
    """Let a later `evaluate` find the results that `train` has just saved."""
    if results.folder is not None and not results.details.get(ENDS_TRAINING):
        saved = read_results(results.folder)
        rewrite_document(replace(saved, details={**saved.details, ENDS_TRAINING: True}), results.folder)


def closing_folder(subject: Subject, job: EvaluationJob, reference: str | None) -> Path | None:
    """Return the folder in which `train` has saved the results of this very job; None if there is none."""
    parent = subject.evaluations_folder
    key = job_key(job, reference) if parent is not None and parent.is_dir() else None
    if parent is None or key is None:
        return None

    for file in sorted(parent.glob(f"*/{FILE}"), reverse=True):
        if file.is_file() and key.encode() in file.read_bytes():  # far faster than reading each one's rows
            results = read_closing(file.parent, key)
            if results is not None and _still_holds(results, job):
                return file.parent
    return None


def read_closing(folder: Path, key: str) -> Results | None:
    """Return the results and plans that `train` has saved in a folder for the job with this key, if they are intact."""
    try:
        results = read_results(folder)
        is_closing = results.details.get(ENDS_TRAINING) and results.details.get(JOB_KEY) == key
        return replace(with_plans(results, folder), folder=folder) if is_closing else None
    except UserError:
        return None


def _still_holds(results: Results, job: EvaluationJob) -> bool:
    """Return whether all plans were legal, and each method still reaches its saved objective on the first instance."""
    if not all(row.legal for row in results.rows):  # the saved rows have no tracebacks
        return False

    saved = {(row.method, row.run, row.instance, row.seed): row for row in results.final().rows}
    for row in run_methods(job.setting.problem, job.setting.instances[:1], job.methods, job.seed):
        other = saved[row.method, row.run, row.instance, row.seed]
        if not math.isclose(row.objective, other.objective, rel_tol=TOLERANCE):
            return False
    return True
