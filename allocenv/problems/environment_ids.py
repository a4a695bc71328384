"""The Gymnasium ids that stored work records, such as `VMRescheduling-v5`. They are given without their namespace."""

from collections.abc import Mapping
from typing import Any

from allocenv.core import Problem
from allocenv.problems.registry import REGISTRY, Form, built_in

#: What is stored without an id has the version that its environment had in allocenv 0.16.0. Never edit this table.
_UNRECORDED_VERSIONS = {
    "VMRescheduling": 5,
    "HybridStorage": 7,
    "StorageMigration": 5,
    "TaskAllocation": 2,
    "TaskMembers": 0,
    "MissionScheduling": 4,
    "RolloutBudget": 3,
    "RolloutRounds": 0,
    "Voting": 3,
}


def environment_id(problem_class: type[Problem], params: Mapping[str, Any]) -> str:
    """Return the present id of a problem with these parameters. A variant has its base's, and a user's problem none."""
    name = built_in(problem_class)
    if name is None:
        return ""

    def selects(form: Form) -> bool:
        return all(params.get(key, getattr(problem_class, key)) == value for key, value in form.params.items())

    entry = REGISTRY[name]
    return next((form.env_name for form in entry.forms.values() if selects(form)), entry.env_name)


def environment_id_of(problem: Problem) -> str:
    """Return the `environment_id` of a problem object."""
    return environment_id(type(problem), vars(problem))


def recorded_id(stored: str | None, present: str) -> str:
    """Return the id that stored work has, given what its file says, if anything, and its environment's present id."""
    if stored is not None:
        return stored

    name = _without_version(present)
    return f"{name}-v{_UNRECORDED_VERSIONS[name]}" if name in _UNRECORDED_VERSIONS else present


def is_other_version(one: str, other: str) -> bool:
    """Return whether two ids are different versions of the same environment."""
    return one != other and _without_version(one) == _without_version(other)


def _without_version(env_id: str) -> str:
    return env_id.rpartition("-v")[0]
