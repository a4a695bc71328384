"""TODO."""

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import fields
from typing import (
    TYPE_CHECKING,
    Any,
    ClassVar,
    NamedTuple,
    TypeVar,
)

import numpy as np

from allocenv.core.instance_sets import INSTANCE_SEEDS, bare_name
from allocenv.core.observation import FeatureNames, Observation, Sizes
from allocenv.core.types import Array, BoolArray, FloatArray, Instance, IntArray, State

if TYPE_CHECKING:
    from allocenv.core.solver import SolverSpec


ILLEGAL_REWARD = -1.0


class Outcome(NamedTuple):
    """Result of one step for each row, written by the kernels."""

    rewards: FloatArray  # [B]
    terminated: BoolArray  # [B]  the episode has ended by the problem's own rule
    truncated: BoolArray  # [B]  it was cut off
    illegal: BoolArray  # [B]  the action was illegal: nothing was done, a penalty was given


Self = TypeVar("Self", bound="Immutable")


class Immutable:
    """Frozen dataclass whose cached properties depend on its fields alone.

    A copy is the object itself, so copying an environment copies neither traces nor compiled code. A pickle holds only
    the fields; cached properties are recomputed on demand.
    """

    def __copy__(self: Self) -> Self:
        return self

    def __deepcopy__(self: Self, memo: dict[int, Any]) -> Self:
        return self

    def __getstate__(self) -> dict[str, Any]:
        return {field.name: getattr(self, field.name) for field in fields(self)}  # type: ignore[arg-type]


class Problem(Immutable, ABC):
    """Allocation problem: its instances, legal actions and their effects.

    A problem is a subclass that holds its parameters as fields, usually a frozen dataclass. It defines the abstract
    members and either `act` and `is_over` or, for speed, `step`. The rest has a default, or an error that says what to
    define.
    """

    sampling_params: ClassVar[tuple[str, ...]] = ()  # parameters that only `draw` uses; fixed instance sets refuse them

    @property
    def minimises(self) -> str:
        """Description of `cost`. A class attribute will do where it does not depend on parameters."""
        return "objective"

    @property
    @abstractmethod
    def sizes(self) -> Sizes:
        """Numbers of slots, bins and features."""

    @property
    @abstractmethod
    def max_steps(self) -> int:
        """Maximum length of an episode."""

    @abstractmethod
    def sample_instance(self, rng: np.random.Generator) -> Instance:
        """Draw a random instance."""

    @abstractmethod
    def allocate_state(self, n: int) -> State:
        """Return a NamedTuple of arrays for `n` instances, each [n, ...]."""

    @abstractmethod
    def reset_row(self, state: State, b: int, instance: Instance) -> None:
        """Begin an episode on the instance in row b."""

    @abstractmethod
    def placement_mask(self, state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        """Write the legal placements of the chosen slot of each row into out [B, N * V]."""

    @abstractmethod
    def observe(self, state: State, out: Observation, lo: int, hi: int) -> None:
        """Write the observation, including `slot_mask`, into arrays of zeros."""

    @abstractmethod
    def cost(self, state: State, b: int) -> float:
        """Return the current objective of row b, which is minimised."""

    def act(self, state: State, b: int, slot: int, placement: int) -> None:
        """Carry out one legal action in row b."""
        raise self._lacks("act", "an environment")

    def is_over(self, state: State, b: int) -> bool:
        """Return whether the episode of row b has ended by the problem's own rule."""
        raise self._lacks("is_over", "an environment")

    def step(self, state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
        """Carry out one action [B, 2] in each row. An illegal one does nothing and is penalised.

        By default the reward is the decrease of the objective. The state then needs a field `steps` [B], which `fill`
        sets to 0 and this method increments.
        """
        sizes = self.sizes
        mask = np.zeros((len(actions), sizes.placements), np.bool_)
        self.placement_mask(state, np.clip(actions[:, 0], 0, sizes.slots - 1), mask, lo, hi)
        for b in range(lo, hi):
            slot, placement = actions[b].tolist()
            legal = 0 <= slot < sizes.slots and 0 <= placement < sizes.placements and bool(mask[b, placement])
            out.illegal[b], out.rewards[b] = not legal, ILLEGAL_REWARD
            if legal:
                before = self.cost(state, b)
                self.act(state, b, slot, placement)
                out.rewards[b] = before - self.cost(state, b)
            state.steps[b] += 1
            out.terminated[b] = self.is_over(state, b)
            out.truncated[b] = not out.terminated[b] and state.steps[b] >= self.max_steps

    @property
    def noop_action(self) -> tuple[int, int]:
        """The action that does nothing and, where the problem has one, ends the episode."""
        return 0, 0

    @property
    def may_stop(self) -> bool:
        """Return whether a plan may end before the episode does; by default, if the problem has an action for it."""
        return type(self).noop_action is not Problem.noop_action

    @property
    def slots_persist(self) -> bool:
        """Return whether a slot stands for the same item throughout an episode."""
        return False

    @property
    def feature_names(self) -> FeatureNames:
        """Meaning of each feature, for the environment's reference page."""
        raise self._lacks("feature_names", "a reference page")

    def placement_features(self, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        """Write the features of each placement for the chosen slot into out [B, N * V, P], zeros at first."""

    def metrics(self, state: State, b: int) -> dict[str, float]:
        """Return the metrics to log for row b."""
        return {"objective": self.cost(state, b)}

    def check(self, state: State, b: int) -> None:
        """Raise ValueError where row b breaks an invariant."""

    def steps_left(self, state: State, b: int) -> int:
        """Return the maximum number of steps left in the episode of row b."""
        return 0 if self.is_over(state, b) else self.max_steps - int(state.steps[b])

    def sort_key(self, costs: Array, rewards: FloatArray) -> tuple[float, ...]:
        """Return the sort key of a plan, lower is better, from the costs [n + 1] and rewards [n] along it."""
        return (float(costs[-1]),)

    @property
    def solvers(self) -> Mapping[str, "SolverSpec"]:
        """Problem-specific solvers by name, with their role in the portfolio."""
        return {}

    def for_instances(self, instances: Sequence[Instance]) -> "Problem":
        """Return the problem with arrays large enough for these instances, from which its episodes then start."""
        return self

    def instance_set(self, name: str) -> Iterator[tuple[str, Instance]]:
        """Yield the fixed evaluation instances of the named set: pairs (label, instance).

        Raises:
            ValueError: the name is unknown.
        """
        if bare_name(name, 1) not in INSTANCE_SEEDS:
            raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SEEDS)}; got {name!r}.")
        for i in range(20):
            yield (
                f"{bare_name(name, 1)}-{i}",
                self.sample_instance(np.random.default_rng([INSTANCE_SEEDS[bare_name(name, 1)], i])),
            )

    def snapshot(self, instance: Instance, state: State, b: int) -> Instance:
        """Return the current state of row b as an instance."""
        raise self._lacks("snapshot", "imitation")

    def expert(self, instance: Instance, steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
        """Return a good plan of at most `steps` actions [n, 2] and its rewards [n]; deterministic given `rng`."""
        raise self._lacks("expert", "imitation")

    def render_text(self, state: State, b: int) -> str:
        """Return row b as text for a terminal."""
        return ", ".join(f"{name} {value:.4g}" for name, value in self.metrics(state, b).items())

    def render_figure(self, state: State, b: int) -> Any:
        """Return row b as a matplotlib Figure; by default, the observed features of the bins."""
        from matplotlib.figure import Figure

        seen = Observation.zeros(b + 1, self.sizes)
        self.observe(state, seen, b, b + 1)
        figure = Figure(figsize=(7, 3), layout="constrained")
        axes = figure.subplots()
        image = axes.imshow(seen.bins[b].T, aspect="auto", interpolation="nearest", cmap="viridis")
        axes.set(title=self.render_text(state, b), xlabel="bin", ylabel="feature as observed")
        axes.locator_params(integer=True)
        figure.colorbar(image)
        return figure

    def _lacks(self, member: str, purpose: str) -> NotImplementedError:
        kind = type(self).__name__
        return NotImplementedError(f"{purpose} needs {kind}.{member}: define it as allocenv.core.problem.Problem says.")
