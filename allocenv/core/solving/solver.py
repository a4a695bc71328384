"""The interface of solvers, which plan for one instance within a time limit."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol

import numpy as np

from allocenv.core.types import Array, BoolArray, FloatArray, Instance, IntArray, State

if TYPE_CHECKING:
    from matplotlib.figure import Figure

ORACLE = "oracle_"  # name prefix for policies and solvers that see the future
BOUND_TOLERANCE = 1e-9  # an objective this close to a lower bound is optimal


class Moment(NamedTuple):
    """A point of an episode that is being played again."""

    time: float  # on the problem's `Clock`
    cost: float  # the objective so far
    draw: Callable[[], "Figure"]  # valid only until the episode goes on


class Measurement(NamedTuple):
    """The result of a policy that runs inside the problem's simulator. It needs no replay of actions."""

    metrics: dict[str, float]  # as `Problem.metrics`, including `objective`
    curves: Mapping[str, Sequence[float]]  # as `Report.curves`
    past: Array  # what happened before the part of the instance that `Problem.resample_future` changes
    total_reward: float | None = None  # the sum of the rewards that the environment gives for such an episode
    moments: Callable[[], Iterator[Moment]] | None = None  # plays the episode again, which has no actions to replay


class Replay(NamedTuple):
    """The objective values and rewards along a sequence of n actions."""

    costs: Array  # [n + 1]  starting with the cost before any action
    rewards: FloatArray  # [n]
    illegal: BoolArray  # [n]
    metrics: dict[str, float]  # final metrics
    refused: str = ""  # why the plan is invalid; empty if it is valid
    cut_off: bool = False  # `max_steps` ended an episode that had to be finished
    state: State = None  # the final state, with one row

    @classmethod
    def of_valid_plan(
        cls, costs: Sequence[float], rewards: FloatArray, metrics: dict[str, float], state: State
    ) -> "Replay":
        """Return the result of a whole episode without an illegal action."""
        return cls(np.array(costs), rewards, np.zeros(len(rewards), np.bool_), metrics, state=state)


@dataclass(frozen=True)
class Solution:
    """A plan of legal actions, with its objective and a lower bound.

    Args:
        actions: the slot and the placement of each action, [n, 2]. Each is legal when they are applied in order.
        objective: the final objective, as the environment computes it.
        bound: a value below which no plan's objective lies; -inf if unknown.
        found_by: the name of the solver.
        seconds: the wall time until the plan was found.
        optimal: whether the plan is proven optimal by some means other than `bound`.
        measurement: the metrics of a policy that runs inside the simulator. They take the place of a replay of
            `actions`.
        played: the costs and rewards that the environment gave while the plan was made, which save a replay.
    """

    actions: IntArray
    objective: float
    bound: float = -np.inf
    found_by: str = ""
    seconds: float = 0.0
    optimal: bool = False
    measurement: Measurement | None = None
    played: Replay | None = field(default=None, compare=False, repr=False)

    def __post_init__(self) -> None:
        # A user's solver may return NumPy's numbers, its plan as a list, and None for an unknown bound.
        plain_values = {
            "actions": np.asarray(self.actions),
            "objective": float(self.objective),
            "bound": -np.inf if self.bound is None else float(self.bound),
            "seconds": float(self.seconds),
            "optimal": bool(self.optimal),
        }
        vars(self).update(plain_values)

    @classmethod
    def without_actions(cls, objective: float, found_by: str) -> "Solution":
        """Return a result that the environment cannot replay: a published one, or that of an `external` solver."""
        measurement = Measurement({"objective": objective}, curves={}, past=np.zeros(0))
        return cls(np.zeros((0, 2), np.int32), objective, found_by=found_by, measurement=measurement)

    @property
    def proven(self) -> bool:
        """Whether the plan is proven optimal."""
        return self.optimal or self.objective <= self.bound + BOUND_TOLERANCE


def never() -> bool:
    """Return False. This is the default `stop` callback, which lets a solver run until its time limit."""
    return False


def stop_after(n_steps: int) -> Callable[[], bool]:
    """Return a `SolverOptions.stop` that ends an episode after this many steps."""
    steps = count()
    return lambda: next(steps) >= n_steps


class SolverOptions(NamedTuple):
    """The options for one solver run."""

    seconds: float  # the time limit
    rng: np.random.Generator
    start: Solution | None = None  # a warm-start solution; the result must be at least as good
    stop: Callable[[], bool] = never  # the solver ends early once this returns True
    workers: int = 1  # the cores that the solver has to itself

    def draw_seed(self) -> int:
        """Draw an integer seed from the generator, for code that cannot take a generator."""
        return int(self.rng.integers(2**31))


class Solver(Protocol):
    """A heuristic, a search, an exact solver or a trained policy that is used to plan."""

    def __call__(self, problem: Any, instance: Instance, options: SolverOptions, /) -> Solution:
        """Return the best solution found. Most solvers support only one class of problem."""


#: A solver that plays many instances of a problem side by side.
type BatchSolver = Callable[[Any, Sequence[Instance]], Sequence[Solution]]


class SolverSpec(NamedTuple):
    """A solver and its role in the planner's portfolio.

    The roles are:

    - `quick`: runs first, once.
    - `start`: gives the search a better start than the quick solvers, but takes long to compile. It runs once, unless a
      short attempt of the exact solver has already proven the optimum.
    - `anytime`: uses all the available time, on any number of threads with different seeds.
    - `exact`: starts from the best solution so far, and may prove it optimal.
    - `external`: a search whose plans the actions cannot express. It reports only their objective, so it takes part
      only in evaluations and in TensorBoard's baselines.
    - `none`: takes part only in evaluations.

    Args:
        solver: a function from a problem, an instance and `SolverOptions` to a `Solution`.
        role: one of the roles above.
        learned: whether the solver uses trained weights.
        trained_for: what those weights were trained to minimise, as `Problem.minimises`; empty if unknown.
        interface: the values that the solver needs of the problem's `interface_params`.
        batch_solver: a faster form of `solver` for many instances at once, which evaluations then use.
        training_params: the problem's parameters when the weights were trained; None if unknown.
        only_after: for an `anytime` solver, the name of a solver that is best on the same kind of instance. In the
            planner, it replaces the other searches while the best plan is from one of the two. If it is from neither,
            this search gets a short trial, in which it may take the lead.
        pretrained: the name of the pretrained agent whose weights the solver uses; empty for any other solver.
    """

    solver: Solver
    role: Literal["quick", "start", "anytime", "exact", "external", "none"]
    learned: bool = False
    trained_for: str = ""
    interface: Mapping[str, object] = {}
    batch_solver: BatchSolver | None = None
    training_params: Mapping[str, Any] | None = None
    only_after: str = ""
    pretrained: str = ""
