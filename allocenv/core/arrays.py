"""TODO."""

from collections.abc import Iterator
from functools import cache
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    TypeVar,
    get_args,
    get_origin,
    get_type_hints,
)

import numpy as np

from allocenv.core.types import Array, State

if TYPE_CHECKING:
    pass


Record = TypeVar("Record")


def allocate_arrays(kind: type[Record], **sizes: int) -> Record:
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
