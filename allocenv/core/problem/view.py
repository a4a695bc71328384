"""What an agent sees of one episode, and the padded arrays in which a batch keeps that.

Axes: B rows; I items and P places of an episode, padded to S slots and N bins.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from numbers import Real
from typing import Annotated, Any, NamedTuple

import numpy as np

from allocenv.core.observation import FeatureNames
from allocenv.core.types import Array, BoolArray, FloatArray, LongArray
from allocenv.utils.errors import UserError

#: The features of a view, in the order of `FeatureNames`.
GROUPS = ("items", "places", "context", "pairs")

#: The columns that follow the user's. Networks take a row of zeros for padding, so a real row always has a 1.
ADDED_FEATURES = FeatureNames(
    slots=("has a legal place", "is no padding"),
    bins=("has a legal item", "is no padding"),
    context=("the episode goes on",),
    placements=("is legal",),
)


@dataclass(frozen=True, kw_only=True)
class View:
    """What an agent sees of an episode with I items and P places. Features are best scaled to about [-1, 1].

    Args:
        legal: whether each item may go to each place now, [I, P]. The episode ends when nothing is legal.
        cost: the objective so far, in any unit. Lower is better, and a decision's reward is the decrease.
        items: the features of the items by name, [I] each.
        places: those of the places, [P] each.
        pairs: those of putting an item in a place, [I, P] each. The values of illegal pairs are ignored.
        context: those of the whole episode, a number each.
        missing: how many more decisions a feasible plan needs. An episode that ends above 0 is a dead end.
    """

    legal: BoolArray
    cost: float
    items: Mapping[str, Any] = field(default_factory=dict)
    places: Mapping[str, Any] = field(default_factory=dict)
    pairs: Mapping[str, Any] = field(default_factory=dict)
    context: Mapping[str, Any] = field(default_factory=dict)
    missing: int = 0


class Episodes(NamedTuple):
    """The batch state of an `EpisodeProblem`: each row's own state, and its latest view."""

    packed: Annotated[Array, "B bytes", np.uint8]  # see `packed_state.py`
    shape: Annotated[LongArray, "B 2"]  # I and P
    items: Annotated[FloatArray, "B S slot_features"]
    places: Annotated[FloatArray, "B N bin_features"]
    context: Annotated[FloatArray, "B context"]
    pairs: Annotated[FloatArray, "B S N placement_features"]
    legal: Annotated[BoolArray, "B S N"]
    cost: Annotated[Array, "B"]
    missing: Annotated[LongArray, "B"]
    is_over: Annotated[BoolArray, "B"]
    steps: Annotated[LongArray, "B"]
    n_illegal: Annotated[LongArray, "B"]


def validate_view(view: Any, method: str) -> None:
    """Raise UserError unless this is a view whose parts have the right types. `store_view` checks the features."""
    if not isinstance(view, View):
        raise UserError(f"{method}: expected it to return an allocenv.View, got {_describe(view)}.")

    legal = view.legal
    if not isinstance(legal, np.ndarray) or legal.ndim != 2 or legal.dtype != np.bool_:
        raise UserError(f"{method}: expected `legal` to be a boolean array [items, places], got {_describe(legal)}.")
    if not isinstance(view.cost, Real) or not math.isfinite(view.cost):
        advice = "For a plan that is not feasible, set `missing`"
        raise UserError(f"{method}: expected `cost` to be a finite number, got {_describe(view.cost)}. {advice}.")
    if not isinstance(view.missing, int | np.integer | np.bool_) or view.missing < 0:
        raise UserError(f"{method}: expected `missing` to be an integer from 0, got {_describe(view.missing)}.")

    for group in GROUPS:
        if not isinstance(features := getattr(view, group), dict | Mapping):
            raise UserError(f"{method}: expected `{group}` to be a dictionary by name, got {_describe(features)}.")


def store_view(view: View, names: FeatureNames, out: Episodes, row: int, method: str) -> None:
    """Write a view into a row. Raises UserError if a feature has another name or shape, or is not finite."""
    legal = view.legal
    n_items, n_places = legal.shape
    has_place = legal.any(axis=1)

    out.shape[row] = legal.shape
    out.cost[row] = view.cost
    out.missing[row] = view.missing
    out.is_over[row] = is_over = not has_place.any()

    for padded in (out.items, out.places, out.context, out.pairs, out.legal):
        padded[row] = 0

    items, places, context, pairs = arrays = _feature_arrays(out, row)
    for group, group_names, array in zip(GROUPS, names, arrays, strict=True):
        _write_columns(getattr(view, group), group_names, array, method, group)

    items[:, -2] = has_place
    places[:, -2] = legal.any(axis=0)
    items[:, -1] = places[:, -1] = pairs[..., -1] = 1.0
    context[-1] = not is_over
    pairs[~legal] = 0.0
    out.legal[row, :n_items, :n_places] = legal

    for group, group_names, array in zip(GROUPS, names, arrays, strict=True):
        if is_over:  # nothing is decided on these features, so they may well be 0 / 0
            array[~np.isfinite(array)] = 0.0
        elif not math.isfinite(np.vdot(array, array)) and not np.isfinite(array).all():  # the first test is faster
            position = np.argwhere(~np.isfinite(array))[0]
            found = f"{array[tuple(position)]} in {group}[{group_names[position[-1]]!r}]"
            raise UserError(f"{method}: expected finite features, got {found}. Look for a division by zero.")


def stored_view(episodes: Episodes, row: int, names: FeatureNames) -> View:
    """Return a copy of a row's view, with the features as an agent gets them."""
    n_items, n_places = episodes.shape[row].tolist()
    features = {
        group: {name: array[..., column].astype(np.float64) for column, name in enumerate(group_names)}
        for group, group_names, array in zip(GROUPS, names, _feature_arrays(episodes, row), strict=True)
    }

    legal = episodes.legal[row, :n_items, :n_places].copy()
    return View(legal=legal, cost=episodes.cost.item(row), missing=episodes.missing.item(row), **features)


def _feature_arrays(episodes: Episodes, row: int) -> tuple[FloatArray, ...]:
    """Return a row's arrays for the `GROUPS`, without their padding."""
    n_items, n_places = episodes.shape[row].tolist()
    pairs = episodes.pairs[row, :n_items, :n_places]
    return episodes.items[row, :n_items], episodes.places[row, :n_places], episodes.context[row], pairs


def _write_columns(features: Mapping[str, Any], names: tuple[str, ...], out: Array, method: str, group: str) -> None:
    if tuple(features) != names:
        raise UserError(f"{method}: expected `{group}` to have the names {list(names)} always, got {list(features)}.")

    shape = out.shape[:-1]
    for column, (name, values) in enumerate(features.items()):
        if np.shape(values) != shape:  # broadcasting could mistake items for places
            expected = f"have the shape {shape}, to match `legal`" if shape else "be one number"
            raise UserError(f"{method}: expected {group}[{name!r}] to {expected}; got the shape {np.shape(values)}.")
        out[..., column] = values


def _describe(value: object) -> str:
    if isinstance(value, np.ndarray):
        return f"an array of {value.dtype} with the shape {value.shape}"
    return str(value) if value is None or isinstance(value, Real) else f"a {type(value).__name__}"
