"""Base class of problems, and the arrays that it works on. All else (rollouts, agents, evaluation, planner) is generic.

An action is a pair (slot, placement). A slot is an item as the agent sees it; a placement is `bin * n_variants +
variant`. Kernels work on rows `lo..hi` and know nothing of threads: see `core/rollout.py`.

Axis letters of arrays: B instances, S slots, M items, N bins, V variants, R resources, K shapes.

An instance set is called `t1`, or `t1-v1` where only that version will do. A problem raises VERSION in its
`instance_sets.py` whenever the content of a set changes, so that results of different versions are never confused.
"""

import re
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import fields
from functools import cache
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    ClassVar,
    NamedTuple,
    TypeAlias,
    TypeVar,
    get_args,
    get_origin,
    get_type_hints,
)

import numpy as np
from numpy.typing import NDArray

if TYPE_CHECKING:
    from allocenv.core.rollout import SolverSpec

IntArray = NDArray[np.int32]
LongArray = NDArray[np.int64]
FloatArray = NDArray[np.float32]
BoolArray = NDArray[np.bool_]
Array = NDArray[Any]

Record = TypeVar("Record")


def blank(kind: type[Record], **sizes: int) -> Record:
    """Return a NamedTuple of arrays of zeros, whose fields say their axes: `Annotated[IntArray, "B M+1"]`.

    Args:
        kind: the NamedTuple. `Array` stands for float64, unless a type follows the axes.
        sizes: length of each axis, such as B=8, M=100. Fields without axes are None, for `_replace`.
    """
    of: Any = kind
    fields, axes = _fields_and_axes(of)
    length = {axis: sum(int(n) if n.isdigit() else sizes[n] for n in axis.split("+")) for axis in axes}
    arrays = {name: np.zeros([length[axis] for axis in its], scalar) for name, its, scalar in fields}
    return kind(**{**dict.fromkeys(kind.__annotations__), **arrays})


@cache
def _fields_and_axes(kind: Any) -> tuple[list[tuple[str, list[str], Any]], set[str]]:
    """Return name, axes and type of each array of a NamedTuple, and the set of all axes."""
    found = []
    for name, hint in get_type_hints(kind, include_extras=True).items():
        if get_origin(hint) is Annotated:
            array, axes, *scalar = get_args(hint)
            of = scalar[0] if scalar else get_args(get_args(array)[1])[0]
            found.append((name, axes.split(), np.float64 if of is Any else of))
    return found, {axis for _, axes, _ in found for axis in axes}


State: TypeAlias = Any  # a problem's own NamedTuple of arrays; contains a ResourceState
Instance: TypeAlias = Any  # a problem's own description of one concrete situation

ILLEGAL_REWARD = -1.0
INSTANCE_SEEDS = {
    "default": 500_000,
    "validation": 900_000,
}  # training draws by smaller ones, and chooses by the latter
ORACLE = "oracle_"  # prefix of the names of policies and solvers that know the future


class Sizes(NamedTuple):
    """Sizes of the arrays of one observation and of the action space."""

    slots: int  # S
    bins: int  # N
    variants: int  # V: placements are N * V
    slot_features: int  # F
    bin_features: int  # G
    context: int  # C
    placement_features: int = 1  # P

    @property
    def placements(self) -> int:
        return self.bins * self.variants


class FeatureNames(NamedTuple):
    """Meaning of each column of the observed arrays."""

    slots: tuple[str, ...]
    bins: tuple[str, ...]
    context: tuple[str, ...]
    placements: tuple[str, ...]


class Observation(NamedTuple):
    """Observation of B instances: new arrays, float32 scaled to about [-1, 1]."""

    slots: FloatArray  # [B, S, F]
    bins: FloatArray  # [B, N, G]
    context: FloatArray  # [B, C]
    slot_mask: BoolArray  # [B, S]  slots with at least one legal placement
    slot_bin: IntArray  # [B, S]  the bin that holds the slot's item, or -1

    @classmethod
    def zeros(cls, n: int, sizes: Sizes) -> "Observation":
        slots, bins, _, slot_features, bin_features, context, _ = sizes
        slot_bin = np.empty((n, slots), np.int32)
        slot_bin.fill(-1)
        return cls(
            np.zeros((n, slots, slot_features), np.float32),
            np.zeros((n, bins, bin_features), np.float32),
            np.zeros((n, context), np.float32),
            np.zeros((n, slots), np.bool_),
            slot_bin,
        )

    def clear(self) -> None:
        """Reset the arrays to those of `zeros`."""
        self.slots.fill(0.0)
        self.bins.fill(0.0)
        self.context.fill(0.0)
        self.slot_mask.fill(False)
        self.slot_bin.fill(-1)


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

    draw_params: ClassVar[tuple[str, ...]] = ()  # parameters that only `draw` uses; fixed instance sets refuse them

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
    def draw(self, rng: np.random.Generator) -> Instance:
        """Draw a random instance."""

    @abstractmethod
    def empty(self, n: int) -> State:
        """Return a NamedTuple of arrays for `n` instances, each [n, ...]."""

    @abstractmethod
    def fill(self, state: State, b: int, instance: Instance) -> None:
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
            yield f"{bare_name(name, 1)}-{i}", self.draw(np.random.default_rng([INSTANCE_SEEDS[bare_name(name, 1)], i]))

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
        return NotImplementedError(f"{purpose} needs {kind}.{member}: define it as allocenv.core.Problem says.")


def copy_arrays(state: State) -> dict[str, Array]:
    """Return a copy of every array, keyed by its dotted field name."""
    return {name: array.copy() for name, array in named_arrays(state)}


def load_arrays(state: State, saved: dict[str, Array]) -> None:
    """Write saved arrays into the state, in place."""
    names = dict(named_arrays(state))
    if names.keys() != saved.keys():
        odd = sorted(names.keys() ^ saved.keys())
        raise ValueError(f"Expected the saved state to hold the fields of this problem; {odd} differ.")
    for name, array in names.items():
        value = np.asarray(saved[name])
        if value.shape != array.shape:
            raise ValueError(f"Expected field {name} of shape {array.shape}, the saved one has {value.shape}.")
        array[...] = value


def named_arrays(state: State, prefix: str = "") -> Iterator[tuple[str, Array]]:
    """Yield every array of the state with its dotted field name."""
    for field, value in zip(state._fields, state, strict=True):
        if isinstance(value, np.ndarray):
            yield prefix + field, value
        else:
            yield from named_arrays(value, f"{prefix}{field}.")


_VERSIONED = re.compile(r"(.+)-v(\d+)")  # an instance set is called `t1`, or `t1-v1` where only that version will do


def bare_name(name: str, version: int) -> str:
    """Return the name without its version.

    Raises:
        ValueError: the name asks for a version that is not installed.
    """
    found = _VERSIONED.fullmatch(name)
    if found is None:
        return name
    if int(found[2]) != version:
        raise ValueError(f"Expected {found[1]}-v{version}, the version of this installation; got {name}.")
    return found[1]


def full_name(name: str, version: int) -> str:
    """Return the name with its version. Raises ValueError as `bare_name`."""
    return f"{bare_name(name, version)}-v{version}"
