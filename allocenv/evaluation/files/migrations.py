"""The formats of an evaluation's results.json, and the migrations between them."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from allocenv.evaluation.analysis.result_data import DEFAULTS, PICTURED
from allocenv.evaluation.analysis.series import default_params
from allocenv.evaluation.kinds import PRETRAINED, PUBLISHED
from allocenv.problems.environment_ids import environment_id, recorded_id
from allocenv.problems.objectives import RENAMED_OBJECTIVES, with_present_objective
from allocenv.problems.registry import PROBLEMS, built_in_names, problem_of_env_id, split_form
from allocenv.utils.errors import InputError
from allocenv.utils.migrations import Format
from allocenv.utils.validation import convert

_ONLY_PICTURE = "picture.png"  # up to format 7, an evaluation showed one episode


def _add_environment(entries: dict[str, Any]) -> dict[str, Any]:
    """Format 7 has the environment's id. That of a variant stays unknown, since only the user's code could tell."""
    name = str(entries.get("problem"))
    if name not in built_in_names():
        return entries

    problem, params = split_form(name)
    return entries | {"environment": recorded_id(None, environment_id(PROBLEMS[problem], params))}


def _with_true_names(entries: dict[str, Any]) -> dict[str, Any]:
    """Format 8 renames an objective, has no count of decisions that nobody counted, and has two more `details`."""
    entries = with_present_objective(entries)
    try:
        old = convert(entries, _Format7, "results")
    except InputError:
        return entries  # the caller names the faulty field

    # The policies inside storage's simulator take no decisions that we count, and nor does a published result.
    is_storage = (problem_of_env_id(old.environment) or old.problem).startswith("storage")  # a subclass has its id
    for row in old.rows:
        is_published = old.kinds.get(str(row.get("method"))) == PUBLISHED
        if row.get("decisions") == 0 and (is_published or is_storage):
            row["decisions"] = None

    pictures = dict(old.pictures)
    details = {**old.details, PICTURED: {}}
    if caption := pictures.get(_ONLY_PICTURE):
        for old_name, name in RENAMED_OBJECTIVES.items():
            pictures[_ONLY_PICTURE] = pictures[_ONLY_PICTURE].replace(old_name, name)
        if method := _first_named(caption, old.kinds):
            details[PICTURED] = {_ONLY_PICTURE: method}

    # An environment keeps its defaults as long as it keeps its id.
    if old.problem in built_in_names():
        problem, params = split_form(old.problem)
        if old.environment == environment_id(PROBLEMS[problem], params):
            details[DEFAULTS] = default_params(PROBLEMS[problem], old.params, old.origin)
    return entries | {"rows": old.rows, "pictures": pictures, "details": details}


def _without_identity(entries: dict[str, Any]) -> dict[str, Any]:
    """Format 9 has the problem's `identity`, which only the code and the files of that time could tell."""
    return entries | {"identity": None}


def _first_named(caption: str, methods: Iterable[str]) -> str | None:
    """Return the method with which a caption of format 7 begins, as in `...: 0.21 for mine (your agent), ...`."""
    _, _, rest = caption.partition(" for ")
    if rest.startswith("the pretrained agent"):
        return PRETRAINED
    return max((method for method in methods if rest.startswith(f"{method} (")), key=len, default=None)


@dataclass
class _Format7:
    """The entries that `_with_true_names` reads."""

    problem: str
    rows: list[dict[str, Any]]
    kinds: dict[str, str]
    params: dict[str, Any] = field(default_factory=dict)
    pictures: dict[str, str] = field(default_factory=dict)
    details: dict[str, Any] = field(default_factory=dict)
    origin: str = ""
    environment: str = ""


FORMAT = Format(
    oldest=6, migrations=[_add_environment, _with_true_names, _without_identity], prefix="allocenv-results-"
)
