"""Integer arrays that notice when a fraction is stored in them, which NumPy cuts off without a warning."""

from typing import Any

import numpy as np

from allocenv.checker.findings import fault
from allocenv.core import Array, Problem, State


def refusing_fractions(problem: Problem, state: State) -> State:
    """Return a state with the same memory, whose integer arrays raise ProblemError if a fraction is assigned."""
    watched_arrays = {}
    for name, array in state._asdict().items():
        if isinstance(array, np.ndarray) and array.dtype.kind in "iu":
            watched_arrays[name] = array.view(_WatchedArray)
            watched_arrays[name].origin = (problem, name, array)
    return state._replace(**watched_arrays)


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
