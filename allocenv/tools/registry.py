"""The problems that can plan, and the function that does it for each. Importing this module loads none of them."""

from collections.abc import Callable, Collection
from pkgutil import resolve_name
from typing import Any

from allocenv.utils.code.type_hints import signature_of
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import UserError

#: Each function takes a file, and the options of `allocenv plan PROBLEM` as keyword arguments.
PLANNERS = {
    "vm": "allocenv.tools.vm.pipeline:plan_vm",
    "storage": "allocenv.tools.storage.plan.pipeline:plan_storage",
    "missions": "allocenv.tools.missions.pipeline:plan_missions",
    "budget": "allocenv.tools.budget.plan.pipeline:plan_budget",
}

#: For a planner that chooses parameters to suit its input, the function that does so for `train` and `evaluate`.
_PARAMETER_CHOICES = {"vm": "allocenv.tools.vm.search.goals:planned_objective"}


def planners_params(name: str, problem: Any, given: Collection[str]) -> dict[str, Any]:
    """Return the parameters that `plan` would choose for a problem's files, apart from those that the user has given.

    Args:
        name: the name of a built-in problem.
        problem: that problem, with the user's files as its source.
        given: the names of the parameters that the user has set.

    Raises:
        UserError: no choice suits all of the files, or a given parameter does not suit them.
    """
    return dict(resolve_name(_PARAMETER_CHOICES[name])(problem, given)) if name in _PARAMETER_CHOICES else {}


def validate_can_plan(problem: object) -> None:
    """Raise UserError unless this is the name of a problem that can plan."""
    expected = f"Expected a problem that plans from a file, one of {', '.join(PLANNERS)}"
    if not isinstance(problem, str):
        remedy = "For an instance in memory, call `allocenv.planner.run_portfolio`."
        raise UserError(f"{expected}; got an object of the class {type(problem).__name__}. {remedy}")
    if problem not in PLANNERS:
        raise UserError(f"{expected}; got {problem!r}. Use `evaluate` to run the solvers of any other problem.")


def find_planner(problem: str, option_names: Collection[str]) -> Callable[..., Any]:
    """Return the function that plans for a problem.

    Raises:
        UserError: the problem cannot plan, or an option is unknown.
    """
    validate_can_plan(problem)
    planner: Callable[..., Any] = resolve_name(PLANNERS[problem])

    parameters = signature_of(planner).parameters
    options = {name: option for name, option in parameters.items() if option.kind is option.KEYWORD_ONLY}
    for name in option_names:
        if name not in options:
            hint = did_you_mean(name, options)
            raise UserError(f"`plan {problem}` has no option `{name}`{hint}. Its options are {', '.join(options)}.")
    return planner
