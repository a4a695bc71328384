"""The methods of a problem that score 0 and 1."""

from dataclasses import fields
from typing import Any

from allocenv.core import Problem
from allocenv.core.solving.solver import ORACLE
from allocenv.problems.registry import solvers_of, spec_of


def scale_methods(problem: Problem, with_rivals: bool | None = None) -> tuple[str, list[str]]:
    """Return the name of the naive method, which scores 0, and those of the heuristics of which the best scores 1.

    They are the ones that the problem's report names, and the user's `rules`. Without such a report, they are random
    play and all heuristics that take one pass.

    Args:
        problem: the problem.
        with_rivals: whether the setting differs from the one for which the report's heuristic was tuned. Its rivals
            then count too, and so does the naive method, which no heuristic is sure to beat. By default, it is whether
            the problem has other parameters than its defaults.
    """
    solvers = solvers_of(problem)
    baselines_for = spec_of(problem).report.baselines
    baselines = baselines_for(problem) if baselines_for else None

    naive = baselines.naive if baselines and baselines.naive in solvers else "random"
    if baselines and baselines.rule in solvers:
        names = [baselines.rule, baselines.second_rule, *spec_of(problem).rules]
        if not has_default_params(problem) if with_rivals is None else with_rivals:
            names += [*baselines.rivals, naive]
        return naive, [name for name in dict.fromkeys(names) if name in solvers]

    rules = [name for name, spec in solvers.items() if spec.role in ("quick", "start") and not spec.learned]
    return naive, [name for name in rules if name != naive and not name.startswith(ORACLE)]


def has_default_params(problem: Problem) -> bool:
    """Return whether a problem has its built-in rules and default parameters, apart from those of its interface."""
    if problem.changes_rules:
        return False

    problem_class: Any = spec_of(problem).problem
    default = problem_class(**{name: getattr(problem, name) for name in problem_class.interface_params})

    def is_default(name: str) -> bool:
        value, default_value = problem.value_in_effect(name), default.value_in_effect(name)
        return type(value) is type(default_value) and bool(value == default_value)  # a source may be any object

    return all(is_default(field.name) for field in fields(default))
