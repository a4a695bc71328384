"""Helpers for states, which are NamedTuples of arrays."""

from collections.abc import Iterator
from functools import cache
from operator import gt
from typing import Annotated, Any, NamedTuple, get_args, get_origin

import numpy as np
from numpy.typing import ArrayLike, DTypeLike

from allocenv.core.types import Array, State
from allocenv.utils.code.type_hints import alternatives, annotations_of, hints_of
from allocenv.utils.errors import UserError

MAX_INDEX = 2**31 - 1


class _ArrayField(NamedTuple):
    name: str
    axes: list[str]  # such as ["B", "M+1"]
    dtype: DTypeLike


def allocate_arrays[Record](record_class: type[Record], /, **sizes: int) -> Record:
    """Return a NamedTuple of zero-filled arrays, with shapes and dtypes taken from its annotations.

    Example:
        >>> class Queue(NamedTuple):
        ...     items: Annotated[IntArray, "B M+1"]
        ...     flags: Annotated[Array, "B M", np.uint8]
        >>> allocate_arrays(Queue, B=8, M=100).items.shape
        (8, 101)

    Args:
        record_class: the NamedTuple. `Array` means float64, unless a dtype follows the axes. Fields without axes are
            None, for the caller to set with `_replace`.
        sizes: the length of each axis.
    """

    def length(axis: str) -> int:
        return sum(int(term) if term.isdigit() else sizes[term] for term in axis.split("+"))

    array_fields = _array_fields(record_class)  # type: ignore[arg-type]
    lengths = {axis: length(axis) for axis in {axis for field in array_fields for axis in field.axes}}

    values: dict[str, Array | None] = dict.fromkeys(annotations_of(record_class))
    for field in array_fields:
        values[field.name] = np.zeros([lengths[axis] for axis in field.axes], field.dtype)
    return record_class(**values)


@cache
def _array_fields(record_class: type) -> list[_ArrayField]:
    array_fields = []
    for name, hint in hints_of(record_class).items():
        if get_origin(hint) is not Annotated:
            continue

        array_type, axes, *explicit_dtype = get_args(hint)
        if array_type is Any and not explicit_dtype:
            advice = "Import it outside `TYPE_CHECKING`, since the array's dtype is read from it"
            raise UserError(f"{record_class.__name__}.{name}: its type is not imported. {advice}.")

        dtype = explicit_dtype[0] if explicit_dtype else _scalar_type(array_type)
        array_fields.append(_ArrayField(name, axes.split(), np.float64 if dtype is Any else dtype))
    return array_fields


def _scalar_type(array_type: object) -> Any:
    """Return the scalar of `NDArray[scalar]`, or of `ndarray[shape, dtype[scalar]]`."""
    argument = get_args(*alternatives(array_type))[-1]
    return get_args(argument)[0] if get_origin(argument) is np.dtype else argument


def copy_padded(target: Array, source: Array, padding: float = 0) -> None:
    """Copy an array into the corner of a larger one, and pad the rest. Raises ValueError if it does not fit."""
    if source.ndim != target.ndim or any(map(gt, source.shape, target.shape, strict=True)):
        raise ValueError(f"Expected an array that fits into the shape {target.shape}, got {source.shape}.")

    target[...] = padding
    target[tuple(map(slice, source.shape))] = source


def named_arrays(state: State, prefix: str = "") -> Iterator[tuple[str, Array]]:
    """Yield every array of a state, which may be nested, with its dotted field name."""
    for field, value in zip(state._fields, state, strict=True):
        if isinstance(value, np.ndarray):
            yield prefix + field, value
        else:
            yield from named_arrays(value, f"{prefix}{field}.")


def take_rows(state: State, rows: Array) -> State:
    """Return a new state that holds copies of these rows."""
    return state._make(
        part.take(rows, axis=0) if isinstance(part, np.ndarray) else take_rows(part, rows) for part in state
    )


def spread_row(state: State, source: int, rows: slice) -> None:
    """Overwrite these rows with copies of one row."""
    for _, array in named_arrays(state):
        array[rows] = array[source]


def copy_arrays(state: State) -> dict[str, Array]:
    """Return a copy of every array, keyed by its dotted field name."""
    return {name: array.copy() for name, array in named_arrays(state)}


def load_arrays(state: State, saved: dict[str, Array]) -> None:
    """Load the result of `copy_arrays` into the state, in place. Raises UserError if fields or shapes differ.

    An earlier version has not stored the state's `parts_added_later`, so these may be missing, and are then zero.
    """
    arrays = dict(named_arrays(state))
    added_later = getattr(state, "parts_added_later", ())
    saved = {name: np.zeros_like(arrays[name]) for name in arrays if name.partition(".")[0] in added_later} | saved
    if arrays.keys() != saved.keys():
        differing = sorted(arrays.keys() ^ saved.keys())
        raise UserError(f"Expected the saved state to hold the fields of this problem; {differing} differ.")

    for name, array in arrays.items():
        value = np.asarray(saved[name])
        if value.shape != array.shape:
            raise UserError(f"Expected field {name} of shape {array.shape}, the saved one has {value.shape}.")
        array[...] = value


def as_indices(actions: ArrayLike) -> Array:
    """Return actions as an array that can be cast to int32. Those beyond its range become -1, which is never legal.

    Raises:
        ValueError: they are not whole numbers. A cast would silently round fractions down.
    """
    actions = np.asarray(actions)
    if actions.dtype.kind not in "biuf" or (actions.dtype.kind == "f" and (actions != np.round(actions)).any()):
        raise ValueError(f"Expected actions that are whole numbers, got {actions.tolist()!r}.")

    # On a few rows, this is faster than NumPy's own extremes.
    values = actions.ravel().tolist()
    if values and not 0 <= min(values) <= max(values) <= MAX_INDEX:
        return np.reshape([value if 0 <= value <= MAX_INDEX else -1 for value in values], actions.shape)
    return actions
