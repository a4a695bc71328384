"""The arguments of the methods that change a problem's reward or add features. Each describes a single episode."""

from collections.abc import Iterator, Mapping
from functools import reduce
from typing import NamedTuple

from allocenv.core.arrays import named_arrays
from allocenv.core.types import Array, State
from allocenv.utils.display.spelling import did_you_mean

MODEL = "model"  # the field in which some states keep their dynamics, apart from caches


class EpisodeState(Mapping[str, Array]):
    """The simulator's arrays for one episode, read-only and by name. Print it to see all names and shapes.

    Every built-in problem has the arrays of a `ResourceState`, such as `alloc.used`. Others may hold the hidden future.
    The next step overwrites them.

    Attributes:
        origin: the state of the whole batch, and the episode's row in it.
    """

    def __init__(self, state: State, row: int) -> None:
        self.origin = state, row
        self._state: State = getattr(state, "built_in", state)  # without what a user's rules add
        self._row = row

    def __getitem__(self, name: str) -> Array:
        path = name.split(".")
        if path[0] not in self._state._fields:
            path.insert(0, MODEL)

        try:
            view: Array = reduce(getattr, path, self._state)[self._row, ...]
        except AttributeError, TypeError:
            raise KeyError(f"The state has no array `{name}`{did_you_mean(name, self)}.") from None

        view.flags.writeable = False
        return view

    def __iter__(self) -> Iterator[str]:
        return (name.removeprefix(f"{MODEL}.") for name, _ in named_arrays(self._state))

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __repr__(self) -> str:
        return "\n".join(f"{name}: {array.dtype} {list(array.shape)}" for name, array in self.items())


class Transition(NamedTuple):
    """One legal action in one episode, as `Problem.shape_reward` gets it.

    Args:
        reward: the problem's own reward.
        slot: the chosen slot, a row of `obs["slots"]`.
        placement: the chosen placement.
        bin: the bin of that placement, a row of `obs["bins"]`.
        done: whether the episode has terminated or was truncated.
        obs: `slots` [S, F], `bins` [N, G], `context` [C], `slot_mask` [S] and `slot_bin` [S] before the action.
        next_obs: the same after it.
        metrics: the episode's `Problem.metrics` before the action. In these, a lower `objective` is always better.
        next_metrics: the same after it.
        next_state: the simulator's arrays after the action; for an `EpisodeProblem`, its own state.
    """

    reward: float
    slot: int
    placement: int
    bin: int
    done: bool
    obs: Mapping[str, Array]
    next_obs: Mapping[str, Array]
    metrics: Mapping[str, float]
    next_metrics: Mapping[str, float]
    next_state: EpisodeState
