"""TODO."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import (
    TYPE_CHECKING,
    Any,
    Literal,
    NamedTuple,
    Protocol,
)

import numpy as np

from allocenv.core.types import Instance, IntArray

if TYPE_CHECKING:
    from allocenv.core.solver import SolverSpec


@dataclass(frozen=True)
class Solution:
    """Plan of legal actions, with its objective and bound."""

    actions: IntArray  # [n, 2]  (slot, placement), each legal at its turn
    objective: float  # at the end, as the environment computes it (minimised)
    bound: float = -np.inf  # lower bound on the objective of any plan; -inf: unknown
    found_by: str = ""
    seconds: float = 0.0  # wall time until it was found
    optimal: bool = False  # proven optimal by other means than `bound`

    def __post_init__(self) -> None:
        if self.bound is None:  # type: ignore[unreachable]
            object.__setattr__(self, "bound", -np.inf)  # type: ignore[unreachable]

    @property
    def proven(self) -> bool:
        """Return whether the plan is proven optimal."""
        return self.optimal or self.objective <= self.bound + 1e-9


def never() -> bool:
    """Return False, so that a solver does not stop early."""
    return False


class SolverOptions(NamedTuple):
    """Options of one run of a solver."""

    seconds: float  # wall time
    rng: np.random.Generator
    start: Solution | None = None  # a known solution; the result is at least as good
    stop: Callable[[], bool] = never  # the solver ends early once it returns True

    def draw_seed(self) -> int:
        """Draw a seed from the generator, for code that takes one."""
        return int(self.rng.integers(2**31))


class Solver(Protocol):
    """Heuristic, search, exact solver or trained policy used to plan."""

    def __call__(self, problem: Any, instance: Instance, options: SolverOptions) -> Solution:
        """Return the best solution found. Most solvers support only one kind of problem."""


class SolverSpec(NamedTuple):
    """A solver and its role in the portfolio.

    `quick` solvers run first, once. `anytime` solvers use all the time available, on any number of threads with
    different seeds. An `exact` solver starts from the best solution so far and may prove it optimal.
    """

    solver: Solver
    role: Literal["quick", "anytime", "exact", "none"]
    learned: bool = False
    reference: bool = False  # a rule outside the portfolio that still competes for the reference line of a training


ORACLE = "oracle_"  # prefix of the names of policies and solvers that know the future
