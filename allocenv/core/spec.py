"""What comes with a problem: its solvers, its expert and its named instance sets.

These import the problem, so they cannot be members of it.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Generic, Protocol, TypeAlias

import numpy as np

from allocenv.core.batch import ProblemT
from allocenv.core.rollout import Policy
from allocenv.core.solver import SolverSpec
from allocenv.core.types import Array, FloatArray, Instance, IntArray

#: (problem, instance, max_steps, rng) -> the actions [n, 2] and rewards [n] of a good plan
Expert: TypeAlias = Callable[[ProblemT, Instance, int, np.random.Generator], tuple[IntArray, FloatArray]]


class FitnessFunction(Protocol):
    """A family of policies with n weights each, and their returns: what the agent `evolution` optimises."""

    @property
    def n_instances(self) -> int:
        """The number of instances on which `returns` evaluates each weight vector."""

    def start(self) -> Array:
        """Return the initial weights, [n]."""

    def returns(self, population: Array, rng: np.random.Generator, /) -> Array:
        """Return what each weight vector of a population [P, n] earns on the same new instances, [P, n_instances]."""

    def unflatten(self, weights: Array, /) -> Mapping[str, Array]:
        """Return the weights [n] as named arrays, for saving."""

    def flatten(self, named_weights: Mapping[str, Array], /) -> Array:
        """Return the weights [n] of named arrays; the inverse of `unflatten`."""

    def policy(self, weights: Array, /) -> Policy:
        """Return the policy with the weights [n]."""


@dataclass(frozen=True)
class ProblemSpec(Generic[ProblemT]):
    """A problem with its solvers and training aids. Pass one to `allocenv.register`; subclasses inherit it.

    Args:
        problem: the class.
        solvers: returns the solvers of a problem by name. They join evaluations and the planner.
        expert: what the two-stage agent imitates. It is called as `expert(problem, instance, max_steps, rng)` and
            returns the actions [n, 2] and rewards [n] of a good plan. The same `rng` must give the same plan.
        fitness: builds what the agent `evolution` optimises, from a problem and the config's `agent_params.fitness`.
        instance_sets: a description of each name that `Problem.instance_set` takes; empty for the default sets.
        instance_set_version: raised whenever the content of a set changes.
        catalogue: further tables for `allocenv list PROBLEM`, as title -> name -> description.
    """

    problem: type[ProblemT]
    solvers: Callable[[ProblemT], Mapping[str, SolverSpec]] | None = None
    expert: Expert[ProblemT] | None = None
    fitness: Callable[..., FitnessFunction] | None = None
    instance_sets: Mapping[str, str] = field(default_factory=dict)
    instance_set_version: int = 1
    catalogue: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
