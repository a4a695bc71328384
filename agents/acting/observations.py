"""The entrance for a user's observation: it gets the environment's types, and its parts are checked against each other.

Kernels check no bounds, so everything behind this module may rely on the sizes and the indices.

Shapes: B environments, S slots, N bins, L placements, A actions; F, G, C and P features of a slot, a bin, the context
and a placement.
"""

from collections.abc import Collection, Mapping
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np

from allocenv.agents.acting.shapes import validate_indices
from allocenv.core import Array
from allocenv.core.arrays import MAX_INDEX
from allocenv.core.graph.graph import GRAPH, Graph
from allocenv.core.observation import validate_finite
from allocenv.utils.errors import UserError
from allocenv.wrappers.conversion import ObsDict
from allocenv.wrappers.graphs import as_graph
from allocenv.wrappers.spaces import PLACEMENT, SLOT


class Part(NamedTuple):
    """One array of an observation."""

    dtype: type[np.generic]
    axes: str  # a letter for each axis, without B


PARTS = {
    "context": Part(np.float32, "C"),
    "slots": Part(np.float32, "SF"),
    "bins": Part(np.float32, "NG"),
    "placements": Part(np.float32, "LP"),
    "slot_bin": Part(np.int32, "S"),
    "chosen": Part(np.int32, "1"),
    "slot_mask": Part(np.int8, "S"),
    "stage": Part(np.int8, "1"),
    "action_mask": Part(np.int8, "A"),
}

_DTYPES = {key: np.dtype(part.dtype) for key, part in PARTS.items()}
_INDEXED = {"slot_bin": ("N", "bins"), "chosen": ("S", "slots")}  # the axis and the part that each one points into
_MASK_KEYS = ("slot_mask", "stage", "action_mask")


def as_observations(name: str, obs: Mapping[str, Any], required: Collection[str]) -> tuple[ObsDict, bool]:
    """Return an observation as a batch with the environment's types, and whether it was given as a batch.

    Args:
        name: the agent's name, for errors.
        obs: one observation or a batch, of arrays or nested lists. Keys that are not among `PARTS` keep their types.
        required: the keys that the agent reads. The graph is left out unless it is among them.

    Raises:
        UserError: a part is missing, does not hold numbers, or has a size or a value that does not fit the others.
    """
    if missing := [key for key in (*required, "context") if key not in obs]:
        raise UserError(f"{name}: expected an observation with `{missing[0]}`, got only {', '.join(obs) or 'nothing'}.")

    has_own_types = all(_has_own_type(key, part) for key, part in obs.items())
    arrays = {key: part if has_own_types else _as_array(name, key, part) for key, part in obs.items() if key != GRAPH}
    is_batched = arrays["context"].ndim == 2
    if not is_batched:
        arrays = {key: array[None] for key, array in arrays.items()}

    sizes = _sizes_of(name, tuple([arrays[key].shape if key in arrays else None for key in PARTS]), is_batched)
    _validate_ranges(name, arrays, sizes)

    batch: ObsDict = arrays if has_own_types else _with_own_types(arrays)
    validate_finite(batch)
    _validate_action_mask(name, batch, sizes)

    if GRAPH in required:
        batch[GRAPH] = _as_graph(name, obs[GRAPH], sizes)
    return batch, is_batched


def _has_own_type(key: str, part: Any) -> bool:
    """Return whether a part is as an environment gives it, and so needs no conversion."""
    return key == GRAPH or (type(part) is np.ndarray and part.dtype is _DTYPES.get(key) and part.flags.c_contiguous)


def _with_own_types(arrays: dict[str, Array]) -> dict[str, Array]:
    with np.errstate(over="ignore"):  # a number beyond float32 becomes infinite, and is refused as such
        return arrays | {key: np.ascontiguousarray(arrays[key], _DTYPES[key]) for key in PARTS if key in arrays}


def _as_array(name: str, key: str, part: Any) -> Array:
    try:
        array = np.asarray(part)
    except ValueError:
        raise UserError(f"{name}: expected rows of equal length in `{key}`.") from None

    if key in PARTS and array.dtype.kind not in "biuf":
        raise UserError(f"{name}: expected only numbers in `{key}`, got values of the type {array.dtype}.")
    return array


@lru_cache(maxsize=64)
def _sizes_of(name: str, shapes: tuple[tuple[int, ...] | None, ...], is_batched: bool) -> Mapping[str, int]:
    """Return the length of each axis by its letter, given the shape of each of the `PARTS` that is there.

    Raises:
        UserError: the parts disagree on a length.
    """
    sizes = {"1": 1}
    first_keys: dict[str, str] = {}  # the part that has decided each size

    for (key, part), shape in zip(PARTS.items(), shapes, strict=True):
        if shape is None:
            continue
        if key == "action_mask" and "S" in sizes and "L" in sizes:
            sizes["A"] = max(sizes["S"], sizes["L"])
            first_keys["A"] = "slots` and `placements"

        axes = "B" + part.axes
        given_shape = list(shape if is_batched else shape[1:])
        if len(shape) != len(axes):
            letters = ", ".join(axes if is_batched else part.axes)
            raise UserError(f"{name}: expected `{key}` with the shape [{letters}], got {given_shape}.")

        for axis, size in zip(axes, shape, strict=True):
            if size == 0 and axis in "BSNLA":
                raise UserError(f"{name}: expected at least one row in `{key}`, got the shape {given_shape}.")
            if sizes.setdefault(axis, size) != size:
                reason = f", to match `{first_keys[axis]}`" if axis in first_keys else ""
                raise UserError(f"{name}: expected {sizes[axis]} entries in `{key}`{reason}, got {given_shape}.")
            first_keys.setdefault(axis, key)

    if "L" in sizes and "N" in sizes and sizes["L"] % sizes["N"] != 0:
        raise UserError(f"{name}: expected a multiple of the {sizes['N']} `bins` in `placements`, got {sizes['L']}.")
    return sizes


def _validate_ranges(name: str, arrays: Mapping[str, Array], sizes: Mapping[str, int]) -> None:
    """Check the indices and the masks. This precedes their conversion, which would round and wrap around."""
    for key in _MASK_KEYS:
        if key in arrays and not _is_within(arrays[key], 0, 1):
            found = next(value for value in arrays[key].flat if value not in (0, 1))
            raise UserError(f"{name}: expected only 0 and 1 in `{key}`, got {found}.")

    for key, (axis, indexed) in _INDEXED.items():
        n_indexed = sizes.get(axis, MAX_INDEX)
        if key in arrays and not _is_within(arrays[key], -1, n_indexed - 1):
            validate_indices(name, {key: np.nan_to_num(arrays[key])})  # it has advice on fractions
            found = next(value for value in arrays[key].flat if not -1 <= value < n_indexed)
            raise UserError(f"{name}: expected -1 or an index of the {n_indexed} `{indexed}` in `{key}`, got {found}.")


def _is_within(array: Array, low: int, high: int) -> bool:
    """Return whether an array holds only whole numbers from `low` to `high`. It must not be empty."""
    if array.size == 1 and array.dtype.kind != "f":
        return bool(low <= array.item() <= high)
    if array.dtype.kind == "f" and not np.array_equal(array, np.round(array)):
        return False
    return bool(low <= array.item(array.argmin()) and array.item(array.argmax()) <= high)  # faster than `min` and `max`


def _validate_action_mask(name: str, batch: Mapping[str, Array], sizes: Mapping[str, int]) -> None:
    """Raise UserError if the mask allows a slot or a placement that the observation does not describe."""
    if not {"slots", "placements", "stage", "action_mask"} <= batch.keys():
        return

    key, stage = ("slots", SLOT) if sizes["S"] < sizes["L"] else ("placements", PLACEMENT)
    if stage not in batch["stage"].tobytes():  # no row chooses among the fewer; NumPy would take ten times as long
        return

    n_described = min(sizes["S"], sizes["L"])
    beyond = batch["action_mask"][:, n_described:]
    if np.count_nonzero(beyond) and beyond[batch["stage"][:, 0] == stage].any():
        raise UserError(f"{name}: expected `action_mask` to allow only the {n_described} `{key}` in this `stage`.")


def _as_graph(name: str, graphs: Any, sizes: Mapping[str, int]) -> Graph:
    """Return the graph of a batch, or join those of its rows. Raises UserError unless it belongs to the arrays."""
    is_sequence = isinstance(graphs, list | tuple | np.ndarray) and np.ndim(graphs) == 1 and len(graphs) > 0
    if not all(isinstance(each, Graph) for each in (graphs if is_sequence else [graphs])):
        raise UserError(f"{name}: expected the environment's Graph in `graph`, got {type(graphs).__name__}.")

    graph = as_graph(graphs)
    if graph.n_rows != sizes["B"]:
        advice = "Select rows with `graph.take(rows)`, and join them with `Graph.concatenate`"
        raise UserError(f"{name}: expected a graph of {sizes['B']} rows as in the arrays, got {graph}. {advice}.")

    for key, axis, indices in (("slots", "S", graph.picks.slots), ("placements", "L", graph.options.placements)):
        if axis in sizes and indices.max(initial=0) >= sizes[axis]:
            raise UserError(f"{name}: expected a `graph` of these {sizes[axis]} `{key}`, got one of a larger instance.")
    return graph
