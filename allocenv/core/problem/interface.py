"""Interfaces: parameters that change how an agent observes and acts, but neither instances nor objective."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from allocenv.core.problem.base import Problem


def with_interface(problem: Any, interface: Mapping[str, object]) -> Problem:
    """Return the problem with these values of its `interface_params`. Raises UserError if it rejects them."""
    is_same = all(getattr(problem, name) == value for name, value in interface.items())
    result: Problem = problem if is_same else replace(problem, **interface)
    return result
