"""Variants: subclasses of a built-in problem with another reward, other features or other defaults.

The built-in problem is the variant's control. Both have the same dynamics and objective, so the baselines play on the
control, and each agent on the class that it was trained on. A subclass with rules of its own is a control itself.
"""

from collections.abc import Mapping
from dataclasses import MISSING, Field, fields
from typing import Any

from allocenv.core import Problem
from allocenv.core.rules.problem import ProblemWithRules
from allocenv.problems.registry import PROBLEMS, built_in, is_user_defined, spec_of
from allocenv.utils.code.imports import import_path
from allocenv.utils.errors import UserError


def control_class(problem_class: type[Problem]) -> type[Problem]:
    """Return the class whose solvers a variant inherits. Any other problem is its own control."""
    return spec_of(problem_class).problem if built_in(problem_class) else problem_class


def control_name(name: str) -> str:
    """Return the name of a variant's control, such as `vm`; for any other problem, its own name."""
    control = control_class(PROBLEMS.find(name))
    if control.has_rule_hooks and control is not PROBLEMS[name]:
        return import_path(control)
    return name if is_user_defined(control) else built_in(control) or name


def control_of(problem: Problem) -> Problem:
    """Return the problem's control, with the same parameters."""
    return as_variant(problem, control_class(type(problem)), {})


def as_variant(problem: Problem, variant: type[Problem], params: Mapping[str, Any]) -> Problem:
    """Return the problem as another class with the same control.

    Args:
        problem: gives the values of the control's parameters.
        variant: the class of the result.
        params: gives the values of the parameters that this class adds.

    Raises:
        UserError: the class alters one of the control's parameters, so that it would play under other terms.
    """
    control = control_class(variant)
    if type(problem) is variant is control:
        return problem

    shared_params = {name: getattr(problem, name) for name in _fields_of(control)}
    result = variant(**{**params, **shared_params})

    for name, value in shared_params.items():
        if getattr(result, name) is not value and getattr(result, name) != value:
            raise UserError(f"{variant.__name__}.__post_init__: it changes `{name}`. Give that a new default instead.")
    return result


def added_params(problem_class: type[Problem]) -> set[str]:
    """Return the names of the parameters that a variant has, and its control has not."""
    return _fields_of(problem_class).keys() - _fields_of(control_class(problem_class)).keys()


def changed_defaults(problem_class: type[Problem]) -> dict[str, Any]:
    """Return the defaults that a subclass has declared anew for the parameters of a built-in problem."""
    name = built_in(problem_class)
    inherited = _fields_of(PROBLEMS[name]) if name else {}

    return {
        field.name: field.default if field.default_factory is MISSING else field.default_factory()
        for field in _fields_of(problem_class).values()
        if field is not inherited.get(field.name, field)
    }


def training_params(problem_class: type[Problem], inherited: Mapping[str, Any]) -> dict[str, Any]:
    """Return those [train_params] of a built-in config that hold for a subclass. Its own defaults come first."""
    dropped = set(changed_defaults(problem_class))
    support = problem_class.rule_support if issubclass(problem_class, ProblemWithRules) else None
    if support and not support.suits_training(problem_class, inherited.get("source")):
        dropped.add("source")
    return {name: value for name, value in inherited.items() if name not in dropped}


def _fields_of(problem_class: Any) -> dict[str, Field[Any]]:
    return {field.name: field for field in fields(problem_class) if field.init}
