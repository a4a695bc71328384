"""TODO."""

from collections.abc import Mapping
from typing import Any

from allocenv.core import Problem
from allocenv.wrappers.spaces import two_step_space


def describe_shapes(arrays: Mapping[str, Any], batched: bool = False) -> str:
    """Describe the features of an observation or of its space, such as `slots (404, 14), bins (40, 9), ...`."""
    keys = [key for key in ("slots", "bins", "context", "placements") if key in list(arrays)]
    return ", ".join(f"{key} {tuple(arrays[key].shape[int(batched) :])}" for key in keys)


def describe_problem_shapes(problem: Problem) -> str:
    """Describe the features of a problem's observations, as `describe_shapes` does."""
    return describe_shapes(two_step_space(problem.sizes).spaces)


def shape_mismatch(
    name: str, expected: str, actual: str, advice: str = "Use the parameters of its training."
) -> ValueError:
    """Return the error for an agent that does not fit the environment."""
    return ValueError(f"{name}: the agent expects {expected}, but the environment has {actual}. {advice}")
