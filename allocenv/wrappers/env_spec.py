"""The Gymnasium `EnvSpec` of an environment that `gym.make` has not made. Libraries use it to make another one."""

import os
from dataclasses import fields
from types import NoneType
from typing import Any

from gymnasium.envs.registration import EnvSpec

from allocenv.core import Problem
from allocenv.problems.registry import ENTRY_POINTS, REGISTRY, built_in, is_user_defined
from allocenv.utils.code.imports import import_path


def env_spec(problem: Problem, **options: Any) -> EnvSpec:
    """Return the spec of a problem's environment with these arguments of `make` or `make_vec`.

    It can be written as JSON, unless a parameter is an object, or the problem's class is defined in a function.
    """
    problem_class = type(problem)
    params = _changed_params(problem)

    name = built_in(problem_class)
    if name is None or is_user_defined(problem_class):
        name = import_path(problem_class)
        env_name = problem_class.__name__
    else:
        forms = (form.env_name for form in REGISTRY[name].forms.values() if form.params.items() <= params.items())
        env_name = next(forms, REGISTRY[name].env_name)

    can_be_named = "<locals>" not in name and _is_plain(params)
    kwargs = {"problem": name, **params} if can_be_named else {"problem": problem}
    return EnvSpec(
        f"allocenv/{env_name}", order_enforce=False, disable_env_checker=True, kwargs=kwargs | options, **ENTRY_POINTS
    )


def _changed_params(problem: Any) -> dict[str, Any]:
    params = {}
    for field in fields(problem):
        if not field.init:
            continue

        value = getattr(problem, field.name)
        if isinstance(value, os.PathLike) and field.name == "source":
            value = os.fspath(value)

        is_default = value is field.default or (_is_plain(value) and value == field.default)
        if not is_default:
            params[field.name] = value
    return params


def _is_plain(value: Any) -> bool:
    if type(value) in (dict, list, tuple):
        return all(map(_is_plain, value.values() if type(value) is dict else value))
    return type(value) in (NoneType, bool, int, float, str)
