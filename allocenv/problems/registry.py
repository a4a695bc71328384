"""The registry of problems. README.md says what goes where.

A problem of your own needs no line here: wherever a problem is named, `module:Class` names it too, and an entry point
of the group `allocenv.problems` gives it a name.
"""

import sys
from collections.abc import Iterator, Mapping
from dataclasses import is_dataclass
from functools import cache
from importlib import import_module
from importlib.metadata import entry_points
from importlib.util import find_spec
from inspect import isabstract
from typing import Any, NamedTuple

from allocenv.core import Problem
from allocenv.utils.spelling import did_you_mean


class ProblemSpec(NamedTuple):
    """Where a problem is defined, and the names of its Gymnasium ids."""

    place: str  # module:Class
    title: str = ""  # none: it has no id
    two_step: bool = True  # whether there is an id for the two-step form; without use where there is one slot
    config: str = ""  # the recommended one, which `allocenv train PROBLEM` uses

    @property
    def package(self) -> str:
        """The package that holds the problem's commands, instance sets and readers."""
        return self.place.partition(":")[0].rpartition(".")[0]

    @property
    def two_step_title(self) -> str:
        """The name in the Gymnasium id of the two-step form: slot, then placement, each under its exact mask."""
        return self.title.replace("-v", "-TwoStep-v")


REGISTRY = {
    "vm": ProblemSpec("allocenv.problems.vm.problem:VM", "VMRescheduling-v0", config="vm/two_stage"),
    "storage": ProblemSpec(
        "allocenv.problems.storage.problem:Storage", "HybridStorage-v0", two_step=False, config="storage/ppo"
    ),
    "task": ProblemSpec("allocenv.problems.task.problem:Task", "TaskAllocation-v0", config="task/two_stage"),
    "budget": ProblemSpec("allocenv.problems.budget.problem:Budget", "RolloutBudget-v0", config="budget/maskable_ppo"),
    "best_of_n": ProblemSpec(
        "allocenv.problems.budget.best_of_n.problem:BestOfN",
        "TestTimeBudget-v0",
        two_step=False,
        config="best_of_n/maskable_ppo",
    ),
    "experts": ProblemSpec("allocenv.problems.experts.problem:Experts", "ExpertPlacement-v0"),
}


class _Problems(Mapping[str, type[Problem]]):
    """Name -> class, imported when first asked for. Looking at the names imports nothing."""

    def __getitem__(self, name: str) -> type[Problem]:
        spec = spec_of(name)
        if spec is None:
            raise KeyError(name)
        module, _, attribute = spec.place.partition(":")
        if name not in REGISTRY and "" not in sys.path:
            sys.path.insert(0, "")  # a file in the working folder, as `python` itself would find it
        kind: Any = getattr(import_module(module), attribute, None)
        if not (isinstance(kind, type) and issubclass(kind, Problem)):
            raise ValueError(f"{name}: expected a subclass of allocenv.Problem, got {kind!r}.")
        if not is_dataclass(kind):
            raise ValueError(f"{name}: expected a dataclass; write @dataclass(frozen=True) above class {attribute}.")
        return kind

    def __iter__(self) -> Iterator[str]:
        return iter(REGISTRY)

    def __len__(self) -> int:
        return len(REGISTRY)

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and spec_of(name) is not None

    def find(self, name: str) -> type[Problem]:
        """Return the class, as `[name]` does.

        Raises:
            ValueError: there is none; tells the nearest name, or what could not be imported.
        """
        if name not in self:
            known = ", ".join(REGISTRY)
            hint = did_you_mean(name, REGISTRY)
            raise ValueError(f"Expected a problem, one of {known} or module:Class; got {name!r}{hint}.")
        try:
            return self[name]
        except ImportError as error:
            raise ValueError(f"{name}: {error}.") from None


@cache
def _installed() -> dict[str, ProblemSpec]:
    """Return the problems of other packages."""
    return {each.name: ProblemSpec(each.value) for each in entry_points(group="allocenv.problems")}


def spec_of(name: str) -> ProblemSpec | None:
    """Return where the problem of this name is defined, or None."""
    if name in REGISTRY:
        return REGISTRY[name]
    return ProblemSpec(name) if ":" in name else _installed().get(name)


PROBLEMS = _Problems()


def built_in(kind: type[Problem]) -> str | None:
    """Return the name of the built-in problem that a class is or extends, or None."""
    names = {spec.place: name for name, spec in REGISTRY.items()}
    return next((names[at] for one in kind.__mro__ if (at := f"{one.__module__}:{one.__name__}") in names), None)


def are_related(first: type[Problem], second: type[Problem]) -> bool:
    """Return whether the problems are the same, or extend the same one: if their sizes agree, so do their agents."""
    shared = set(first.__mro__) & set(second.__mro__)
    return any(issubclass(base, Problem) and not isabstract(base) for base in shared)


def part_of(name: str, part: str) -> Any:
    """Return a module beside the problem's own, such as `instance_sets`; None where there is none."""
    spec = spec_of(name)
    if spec is None or not spec.package or find_spec(f"{spec.package}.{part}") is None:
        return None
    return import_module(f"{spec.package}.{part}")


def sets_of(kind: type[Problem]) -> Any:
    """Return the module `instance_sets` beside the class that defines or lends the problem's sets, or None."""
    return part_of(f"{kind.instance_set.__module__}:", "instance_sets")


def make_problem(name: str, **params: Any) -> Problem:
    """Return the problem of this name with these parameters. Raises ValueError for an unknown name."""
    return PROBLEMS.find(name)(**params)


def register_environments() -> None:
    """Register every problem with Gymnasium."""
    import gymnasium

    for name, spec in REGISTRY.items():
        gymnasium.register(
            f"allocenv/{spec.title}",
            entry_point="allocenv.wrappers.single:AllocEnv",
            vector_entry_point="allocenv.wrappers.vector:AllocVectorEnv",
            kwargs={"problem": name},
        )
        if spec.two_step:
            gymnasium.register(
                f"allocenv/{spec.two_step_title}",
                entry_point="allocenv.wrappers.single:TwoStepEnv",
                vector_entry_point="allocenv.wrappers.vector:TwoStepVectorEnv",
                kwargs={"problem": name},
            )
