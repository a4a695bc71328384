"""The evaluation that ends `train`. It is saved beside the runs, and a later `evaluate` does not play its rows again.

A row is reused only on the same machine, for the same folders, weights, instances and code. We cannot know what else
a user's code reads, so its method also has to repeat its result on the first instance.
"""

import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from pathlib import Path

from allocenv.core import Instance, Problem
from allocenv.core.batch import Batch
from allocenv.core.reporting.rows import Row, methods_of
from allocenv.evaluation.files.result_files import FILE, read_results, with_plans
from allocenv.evaluation.files.saving import UNFINISHED
from allocenv.evaluation.results import Results
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.playing.runner import run_methods
from allocenv.problems.registry import built_in, spec_of
from allocenv.utils.code.provenance import code_fingerprint, machine
from allocenv.utils.code.source_files import file_fingerprint
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import fingerprint

ROW_KEYS = "row_keys"  # in `details`: the `row_keys` of an evaluation beside its runs
ENDS_TRAINING = "ends_training"  # in `details`: whether `train` has made it

TOLERANCE = 1e-6  # relative; a network rounds differently in a batch

_ends_training = ContextVar("ends_training", default=False)


def row_keys(job: EvaluationJob) -> dict[str, str]:
    """Return a hash of all that we know a method's rows to depend on, for the baselines and for unedited runs."""
    setting = job.setting
    spec = spec_of(setting.problem)
    own_methods = [] if built_in(type(setting.problem)) else [*spec.rules.values(), *filter(None, [spec.solvers])]
    own_code = list(map(file_fingerprint, own_methods))
    if None in own_code:  # as in a notebook
        return {}

    instances = [(label, fingerprint(each), _own_data(setting.problem, each)) for label, each in setting.instances]
    shared = (job.name, job.shown_params, job.seed, job.seeds, instances, code_fingerprint(), own_code, machine())

    identities: dict[str, object] = {name: (name, each.limit) for name, each in job.methods.items() if each.is_baseline}
    for name, runs in job.agents.items():
        infos = [run.checkpoint for run in runs if run.checkpoint and not run.checkpoint.edited_code]
        if len(infos) == len(runs):
            identities[name] = [(info.place, info.identity, info.last_step, dict(info.code)) for info in infos]
    return {name: fingerprint(repr((shared, identity))) for name, identity in identities.items()}


def _own_data(problem: Problem, instance: Instance) -> str:
    """Return a hash of what a user's rules add to an instance. They may read it from a file that gets edited."""
    if not problem.has_rule_hooks:
        return ""

    batch = Batch(problem.for_instances([instance]), 1)
    batch.load([instance])
    return fingerprint(dict(batch.state.rulings[0].data))


@contextmanager
def ending_training() -> Iterator[None]:
    """Let a later `evaluate` find the evaluations that the block saves beside their runs."""
    token = _ends_training.set(True)
    try:
        yield
    finally:
        _ends_training.reset(token)


def reuse_details(keys: Mapping[str, str]) -> dict[str, object]:
    """Return the entries of `details` by which an evaluation with these `row_keys` is found again."""
    if not keys:
        return {}
    return {ROW_KEYS: keys, ENDS_TRAINING: True} if _ends_training.get() else {ROW_KEYS: keys}


def closing_folder(job: EvaluationJob, reference: str | None, parent: Path | None) -> Path | None:
    """Return the folder in `parent` where `train` has saved this very evaluation; None if there is none."""
    if parent is None or not parent.is_dir():
        return None

    keys = row_keys(job)
    for results in _closing_evaluations(job, keys, parent):
        is_same = results.details[ROW_KEYS] == keys and results.details.get("reference") == reference
        if is_same and set(results.methods) == set(job.methods) == set(methods_of(_reusable(results, job, keys))):
            return results.folder
    return None


def closing_rows(job: EvaluationJob, keys: Mapping[str, str], parent: Path) -> list[Row]:
    """Return those of a job's rows that `train` has saved in any folder in `parent`, given the job's `row_keys`."""
    rows: list[Row] = []
    for results in _closing_evaluations(job, keys, parent):
        known = methods_of(rows)
        rows += _reusable(results, job, {name: key for name, key in keys.items() if name not in known})
    return rows


def read_closing(folder: Path) -> Results | None:
    """Return the results and the plans in a folder; None unless `train` has saved them, and they are intact."""
    try:
        results = read_results(folder)
        is_closing = results.details.get(ENDS_TRAINING) and isinstance(results.details.get(ROW_KEYS), dict)
        if not is_closing or results.details.get(UNFINISHED):
            return None
        return replace(with_plans(results, folder), folder=folder)
    except UserError:
        return None


def _closing_evaluations(job: EvaluationJob, keys: Mapping[str, str], parent: Path) -> Iterator[Results]:
    """Yield those that have one of the job's runs. That run vouches for the code of the problem."""
    run_keys = [key.encode() for name, key in keys.items() if name in job.agents]
    for file in sorted(parent.glob(f"*/{FILE}"), reverse=True):
        content = file.read_bytes() if file.is_file() else b""  # searching it is far faster than reading its rows
        if any(key in content for key in run_keys) and (results := read_closing(file.parent)):
            yield results


def _reusable(results: Results, job: EvaluationJob, keys: Mapping[str, str]) -> list[Row]:
    """Return the saved rows of the methods with these keys, under the job's names; none if any result has changed."""
    saved_names = {key: name for name, key in results.details[ROW_KEYS].items()}

    rows = []
    for name, key in keys.items():
        saved = results.rows_of(saved_names[key]) if key in saved_names else ()
        if all(row.legal for row in saved):  # the file has no tracebacks
            rows += [replace(row, method=name) for row in saved]

    objectives = {(row.method, row.limit, row.run, row.instance, row.seed): row.objective for row in rows}
    methods = {name: job.methods[name] for name in methods_of(rows)}
    for row in run_methods(job.setting.problem, job.setting.instances[:1], methods, job.seed):
        saved_objective = objectives[row.method, row.limit, row.run, row.instance, row.seed]
        if not math.isclose(row.objective, saved_objective, rel_tol=TOLERANCE):
            return []
    return rows
