"""Integer arrays that notice when a fraction is stored in them, which NumPy cuts off without a warning."""

from typing import Any

import numpy as np

from allocenv.checker.findings import fault
from allocenv.core import Array, Problem, State


def refusing_fractions(problem: Problem, state: State) -> State:
    """Return a state with the same memory, whose integer arrays raise ProblemError if a fraction is assigned."""
    return state._make(watched(problem, name, value) for name, value in state._asdict().items())


def watched(problem: Problem, name: str, value: Any) -> Any:
    """Return a view of an integer array that refuses fractions, and any other field of a state as it is."""
    if not isinstance(value, np.ndarray) or value.dtype.kind not in "iu":
        return value

    view = value.view(_WatchedArray)
    view.origin = (problem, name, value)
    return view


class _WatchedArray(np.ndarray):
    origin: tuple[Problem, str, Array] | None  # the field of the state from which the array derives

    def __array_finalize__(self, parent: object) -> None:
        self.origin = getattr(parent, "origin", None)

    def __array_wrap__(self, array: Any, context: Any = None, return_scalar: bool = False) -> Any:
        """Let arithmetic give plain arrays and scalars."""
        return np.asarray(array)[()]

    def __setitem__(self, index: Any, value: Any) -> None:
        values = np.asarray(value)
        if self.origin is not None and values.dtype.kind == "f":
            problem, name, state_array = self.origin
            fractions = values[values != np.trunc(values)]

            if fractions.size and np.may_share_memory(self, state_array):
                seen = f"`{name}` holds integers, so it cannot store {fractions[0]:.4g}"
                raise fault(problem, "allocate_state", seen, "Give it a float dtype, or round what you store in it")

        super().__setitem__(index, value)
