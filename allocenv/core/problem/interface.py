"""Interfaces: parameters that change how an agent observes and acts, but neither instances nor objective."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, cast

from allocenv.core.problem.base import Problem

VIEW = "view"


def with_interface(problem: Any, interface: Mapping[str, object]) -> Problem:
    """Return the problem with these values of its `interface_params`. Raises UserError if it rejects them."""
    is_same = all(getattr(problem, name) == value for name, value in interface.items())
    result: Problem = problem if is_same else replace(problem, **interface)
    return result


def view_number_of(problem: Problem | type[Problem]) -> int | None:
    """Return the parameter `view` of a problem, or its default in a class; None if it has no such parameter.

    That parameter says what a built-in problem shows. A view never changes, so stored agents can keep theirs.
    """
    return cast(int, getattr(problem, VIEW)) if VIEW in problem.interface_params else None


def with_view_number(problem: Problem, view: int | None) -> Problem:
    """Return the problem with this `view`; with None, as it is. Raises UserError if it rejects the view."""
    return problem if view is None else with_interface(problem, {VIEW: view})
