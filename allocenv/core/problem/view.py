"""What an agent sees of one episode, and the padded arrays in which a batch keeps that.

Axes: B rows; I items and P places of an episode, padded to S slots and N bins.
"""

import math
from collections.abc import Mapping, Sequence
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

# The usual types come first, since a test against an abstract class is slow.
_NUMBER_TYPES = (float, int, np.integer, np.bool_, Real)
_INTEGER_TYPES = (int, np.integer, np.bool_)
_MAPPING_TYPES = (dict, Mapping)


@dataclass(frozen=True, kw_only=True)
class View:
    """What an agent sees of an episode with I items and P places. Features may have any unit, and become float32.

    Args:
        legal: whether each item may go to each place now, [I, P]. The episode ends when nothing is legal.
        cost: the objective so far, in any unit. Lower is better, and a decision's reward is the decrease.
        items: the features of the items by name, [I] each.
        places: the features of the places, [P] each.
        pairs: the features of putting an item in a place, [I, P] each. The values of illegal pairs are ignored.
        context: the features of the whole episode, a number each.
        missing: how many more decisions a feasible plan needs. An episode that ends above 0 is a dead end.
            If a decision can wait, count all the work that is left, including arrivals that are still hidden. PPO needs
            that to judge a wait. No agent sees this number.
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
    """Raise UserError unless this is a view whose parts have the right types. `store_views` checks the features."""
    if not isinstance(view, View):
        raise UserError(f"{method}: expected it to return an allocenv.View, got {_describe(view)}.")

    legal = view.legal
    if not isinstance(legal, np.ndarray) or legal.ndim != 2 or legal.dtype != np.bool_:
        raise UserError(f"{method}: expected `legal` to be a boolean array [items, places], got {_describe(legal)}.")
    if not _is_number(view.cost, _NUMBER_TYPES) or not math.isfinite(view.cost):
        advice = "For a plan that is not feasible, set `missing`"
        raise UserError(f"{method}: expected `cost` to be a finite number, got {_describe(view.cost)}. {advice}.")
    if not _is_number(view.missing, _INTEGER_TYPES) or view.missing < 0:
        raise UserError(f"{method}: expected `missing` to be an integer from 0, got {_describe(view.missing)}.")

    for group in GROUPS:
        if not isinstance(features := getattr(view, group), _MAPPING_TYPES):
            raise UserError(f"{method}: expected `{group}` to be a dictionary by name, got {_describe(features)}.")


def store_views(views: Sequence[View], names: FeatureNames, out: Episodes, rows: Sequence[int], method: str) -> None:
    """Write views of one shape into their rows. Together, they take a fraction of the calls to NumPy.

    Raises:
        UserError: a feature has another name or shape, or is not finite.
    """
    legal = np.array([view.legal for view in views])
    _, n_items, n_places = legal.shape
    has_place: Any = legal.any(axis=2)
    is_over: Any = ~has_place.any(axis=1)
    index = np.array(rows)

    # See `ADDED_FEATURES`.
    added_columns: tuple[list[Any], ...] = ([has_place, 1.0], [legal.any(axis=1), 1.0], [~is_over], [1.0])
    shapes = ((n_items,), (n_places,), (), (n_items, n_places))
    for group, group_names, added, shape in zip(GROUPS, names, added_columns, shapes, strict=True):
        block = np.empty((len(views), *shape, len(group_names) + len(added)), np.float32)
        _write_columns([getattr(view, group) for view in views], group_names, block, method, group)
        for column, values in enumerate(added, start=len(group_names)):
            block[..., column] = values

        if group == "pairs":
            block[~legal] = 0.0
        if not math.isfinite(np.vdot(block, block)):  # several times faster than `np.isfinite`
            _mend_or_refuse(block, is_over, group_names, method, group)
        _write_padded(block, getattr(out, group), index)

    _write_padded(legal, out.legal, index)
    out.shape[index] = n_items, n_places
    out.cost[index] = [view.cost for view in views]
    out.missing[index] = [view.missing for view in views]
    out.is_over[index] = is_over


def as_observed(view: View) -> View:
    """Return a copy of a view with the features as an agent gets them. It equals that of `stored_view`."""
    legal = view.legal.copy()
    features = {
        group: {
            name: np.asarray(values, np.float32).astype(np.float64) for name, values in getattr(view, group).items()
        }
        for group in GROUPS
    }
    for array in features["pairs"].values():
        array[~legal] = 0.0
    return View(legal=legal, cost=float(view.cost), missing=int(view.missing), **features)


def has_features(view: View, names: FeatureNames) -> bool:
    """Return whether a view has exactly these features, in this order, and each in the shape that `legal` implies."""
    n_items, n_places = view.legal.shape
    shapes = ((n_items,), (n_places,), (), (n_items, n_places))

    for group, group_names, shape in zip(GROUPS, names, shapes, strict=True):
        features = getattr(view, group)
        if tuple(features) != group_names or any(np.shape(values) != shape for values in features.values()):
            return False
    return True


def is_finite(view: View) -> bool:
    """Return whether all features of a view are finite."""
    features = [values for group in GROUPS for values in getattr(view, group).values()]
    return not features or bool(np.isfinite(np.concatenate(features, axis=None)).all())


def stored_view(episodes: Episodes, row: int, names: FeatureNames) -> View:
    """Return a copy of a row's view, with the features as an agent gets them."""
    n_items, n_places = episodes.shape[row].tolist()
    features = {
        group: {name: array[..., column].astype(np.float64) for column, name in enumerate(group_names)}
        for group, group_names, array in zip(GROUPS, names, _feature_arrays(episodes, row), strict=True)
    }

    legal = episodes.legal[row, :n_items, :n_places].copy()
    return View(legal=legal, cost=episodes.cost.item(row), missing=episodes.missing.item(row), **features)


def _is_number(value: object, types: tuple[type, ...]) -> bool:
    """Return whether a value has one of the types, or is an array of no dimension with one, as `np.where` returns."""
    return isinstance(value, types) or (isinstance(value, np.ndarray) and isinstance(value[()], types))


def _feature_arrays(episodes: Episodes, row: int) -> tuple[FloatArray, ...]:
    """Return a row's arrays for the `GROUPS`, without their padding."""
    n_items, n_places = episodes.shape[row].tolist()
    pairs = episodes.pairs[row, :n_items, :n_places]
    return episodes.items[row, :n_items], episodes.places[row, :n_places], episodes.context[row], pairs


def _write_columns(
    features: Sequence[Mapping[str, Any]], names: tuple[str, ...], out: Array, method: str, group: str
) -> None:
    """Write the features of n views, by name, into the first columns of `out`, [n, ..., columns]."""
    for by_name in features:
        if len(by_name) != len(names) or (tuple(by_name) != names and set(by_name) != set(names)):
            found = f"the names {list(names)} always, got {list(by_name)}"
            raise UserError(f"{method}: expected `{group}` to have {found}.")

    for column, name in enumerate(names):
        all_values = [by_name[name] for by_name in features]
        try:
            stacked = np.array(all_values)
        except ValueError:  # the values differ in shape
            stacked = np.zeros(0)

        if stacked.shape != out.shape[:-1]:  # broadcasting could mistake items for places
            shape = out.shape[1:-1]
            wrong_shape = next(np.shape(values) for values in all_values if np.shape(values) != shape)
            expected = f"have the shape {shape}, to match `legal`" if shape else "be one number"
            raise UserError(f"{method}: expected {group}[{name!r}] to {expected}; got the shape {wrong_shape}.")
        out[..., column] = stacked


def _mend_or_refuse(block: Array, is_over: BoolArray, names: tuple[str, ...], method: str, group: str) -> None:
    """Replace what is not finite in the last view of an episode by 0, and raise UserError for it in any other."""
    block[is_over] = np.nan_to_num(block[is_over], posinf=0.0, neginf=0.0)  # nothing is decided on these features

    for position in np.argwhere(~np.isfinite(block))[:1]:
        found = f"{block[tuple(position)]} in {group}[{names[position[-1]]!r}]"
        raise UserError(f"{method}: expected finite features, got {found}. Look for a division by zero.")


def _write_padded(block: Array, out: Array, rows: Array) -> None:
    if block.shape[1:] != out.shape[1:]:
        out[rows] = 0
    index: Any = (rows, *map(slice, block.shape[1:]))
    out[index] = block


def _describe(value: object) -> str:
    if isinstance(value, np.ndarray):
        return f"an array of {value.dtype} with the shape {value.shape}"
    return str(value) if value is None or isinstance(value, Real) else f"a {type(value).__name__}"
