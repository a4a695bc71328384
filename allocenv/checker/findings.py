"""The form of the checker's errors and notes: the method at fault, what was seen, and what to do."""

from collections.abc import Iterable
from inspect import unwrap

from allocenv.core import Problem
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.utils.errors import UserError

#: The method of an `EpisodeProblem` from which each one of `Problem` is derived.
_EPISODE_METHODS = {
    **dict.fromkeys(("allocate_state", "reset_row"), "start"),
    **dict.fromkeys(("observe", "placement_mask", "placement_features", "cost", "sizes"), "view"),
    "step": "decide",
}


class ProblemError(UserError):
    """A method of a problem breaks the contract of `Problem`."""


def finding(problem: Problem, method: str, seen: str, advice: str) -> str:
    """Return the line "CLASS.METHOD: SEEN. ADVICE."."""
    if isinstance(problem, EpisodeProblem):
        method = _EPISODE_METHODS.get(method, method)
    return f"{type(problem).__name__}.{method}: {seen}. {advice}."


def fault(problem: Problem, method: str, seen: str, advice: str) -> ProblemError:
    """Return the error for a finding."""
    return ProblemError(finding(problem, method, seen, advice))


def quoted(names: Iterable[str]) -> str:
    """Return the names in backticks, separated by commas."""
    return ", ".join(f"`{name}`" for name in names)


def has_default_step(problem: Problem) -> bool:
    """Return whether the problem defines its dynamics by `act` and `is_over`."""
    return unwrap(type(problem).step) is Problem.step


def dynamics_method(problem: Problem) -> str:
    """Return the name of the problem's own method that applies an action."""
    return "act" if has_default_step(problem) else "step"


def defines(problem: Problem, member: str) -> bool:
    """Return whether the problem overrides an optional member of `Problem`."""
    return getattr(type(problem), member) is not getattr(Problem, member)
