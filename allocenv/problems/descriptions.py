"""One-line descriptions of a problem and its baselines, for `allocenv list` and the report."""

from functools import partial
from inspect import getdoc

from allocenv.core import Problem
from allocenv.core.solving.resampling import RESAMPLING
from allocenv.core.solving.rollout import PolicySolver
from allocenv.heuristics import GENERAL_DESCRIPTIONS, GENERAL_SOLVERS, GREEDY_UNDER_RULES, MAX_TRIALS
from allocenv.problems.registry import REGISTRY, built_in, solvers_of, spec_of


def problem_description(problem: Problem) -> str:
    """Return the decision in one sentence. A user's problem has the first line of its docstring, if there is one."""
    problem_class = type(problem)
    name = built_in(problem_class)
    if name is None:
        first_line = _first_line(problem_class)
        is_signature = first_line.startswith(f"{problem_class.__name__}(")  # a dataclass's default docstring
        return "" if is_signature else first_line

    for form in REGISTRY[name].forms.values():
        if all(getattr(problem, param) == value for param, value in form.params.items()):
            return form.summary
    return REGISTRY[name].summary


def baseline_descriptions(problem: Problem) -> dict[str, str]:
    """Return what each baseline does. A user's heuristic or solver has the first line of its docstring."""
    spec = spec_of(problem)
    solvers = solvers_of(problem)

    descriptions = {"random": GENERAL_DESCRIPTIONS["random"], **spec.solver_descriptions}
    for name, solver in solvers.items():
        if name in spec.rules:
            descriptions.setdefault(name, _first_line(spec.rules[name]))
        elif name == RESAMPLING:
            descriptions.setdefault(
                name, "a search that redoes the end of the heuristics' best plan (Bresina, AAAI 1996)"
            )
        else:
            descriptions.setdefault(name, _describe_solver(solver.solver))

    if problem.fully_observable and any(solver.role != "none" for solver in solvers.values()):
        descriptions["planner"] = "combines the heuristics and searches within the time limit"
    return descriptions


def _describe_solver(solver: object) -> str:
    """Return what a solver does. A problem may offer a general one under a name of its own."""
    if solver is GREEDY_UNDER_RULES:
        return f"takes the move that gains most, or the best of {MAX_TRIALS:,} random ones if it has to try each"
    for name, general in GENERAL_SOLVERS.items():
        if solver is general.solver:
            return GENERAL_DESCRIPTIONS[name]
    return _first_line(solver)


def _first_line(code: object) -> str:
    """Return the first line of the docstring of a user's function or class. A wrapper's would say nothing about it."""
    return "" if isinstance(code, partial | PolicySolver) else (getdoc(code) or "").partition("\n")[0]
