"""The features that show an agent the user's objective, on a problem that can estimate the gains of its moves.

Shapes: S slots, N bins, L placements.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np

from allocenv.core.graph.graph import Graph, rows_of
from allocenv.core.observation import FeatureNames
from allocenv.core.rules.ruling import RuledState, ruling_of
from allocenv.core.rules.support import Gains
from allocenv.core.types import Array, FloatArray

BEST_GAIN = "what its best move gains in your objective"
SHORTFALL = "that gain, less the highest of all"
REGRET = "what the move gains in your objective, less the best gain"


def gains_of(problem: Any, state: RuledState, row: int) -> Gains | None:
    """Return what each move would gain in the user's objective or added cost; None if that is unknown."""
    return ruling_of(problem, state, row).gains(state.built_in, row) if problem.changes_objective else None


def rule_features(problem: Any, key: str, obs: Mapping[str, Array], state: RuledState, row: int) -> dict[str, Array]:
    """Return the columns that an array of the observation gets: the gains, and the user's data on items and places."""
    gains = _shown_gains(problem, state, row)
    features: dict[str, Array] = {}

    if key == "slots":
        if gains:
            highest = gains.best.max(where=obs["slot_mask"][: len(gains.best)], initial=0.0)
            features = {BEST_GAIN: _signed_root(gains.best), SHORTFALL: _signed_root(gains.best - highest)}
        features |= _own_data(problem, state, row, key, 0)
    elif key == "bins":
        features = _own_data(problem, state, row, key, 1)
    elif key == "placements" and gains:
        slot = int(obs["chosen"][0])
        places = np.arange(gains.arriving.shape[1]).repeat(problem.sizes.variants)
        features = {REGRET: _regrets(gains, slot, places) if slot < len(gains.best) else np.zeros(0)}
    return {name: _padded(column, len(obs[key])) for name, column in features.items()}


def option_features(problem: Any, graph: Graph, state: RuledState) -> FloatArray:
    """Return the `REGRET` of each choice of a graph that is an option, and 0 for the others, [n, 1].

    All picks of a menu are of one kind, so its first stands for them.
    """
    menus, first_picks = np.unique(graph.picks.menus, return_index=True)
    slot_by_menu = np.full(len(graph.options.menus), problem.noop_action[0])
    slot_by_menu[menus] = graph.picks.slots[first_picks]
    slots = slot_by_menu[graph.options.menus]
    option_rows = rows_of(graph.options)

    column = np.full(len(graph.choices.slots), -np.inf, np.float32)
    for row in range(graph.n_rows):
        if gains := _shown_gains(problem, state, row):
            options = np.flatnonzero((option_rows == row) & (slots < len(gains.best)))
            places = graph.options.placements[options] // problem.sizes.variants
            np.maximum.at(column, graph.options.nodes[options], _regrets(gains, slots[options], places))

    features: FloatArray = np.nan_to_num(column, neginf=0.0)[:, None]
    return features


def _shown_gains(problem: Any, state: RuledState, row: int) -> Gains | None:
    """Return the gains as an agent sees them: zeros, if the estimates would leave out a part of the cost."""
    gains = gains_of(problem, state, row)
    if gains is None or gains.is_complete:
        return gains
    return gains._replace(**{name: np.zeros_like(getattr(gains, name)) for name in ("leaving", "arriving", "best")})


def _own_data(problem: Any, state: RuledState, row: int, key: str, axis: int) -> dict[str, Array]:
    """Return the user's arrays that have a number for each item (axis 0) or for each place (axis 1)."""
    ruling = ruling_of(problem, state, row)
    columns = {
        name: array
        for name, array in ruling.data.items()
        if not name.startswith("_") and array.dtype.kind != "U" and array.shape == (ruling.shape[axis],)
    }

    # Another array may have that length by chance, so the names of the first instance hold for all.
    known: FeatureNames = problem.extra_feature_names
    return {name: array for name, array in columns.items() if name in getattr(known, key) or not any(known)}


def _regrets(gains: Gains, slots: Array | int, places: Array) -> FloatArray:
    regrets = gains.leaving[slots] + gains.arriving[gains.kind_of[slots], places] - gains.best[slots]
    return _signed_root(np.minimum(regrets, 0.0)).astype(np.float32)


def _signed_root(gains: Array) -> Array:
    """Return gains on a scale on which small ones stay visible beside a rare large one."""
    roots: Array = np.sign(gains) * np.sqrt(np.abs(gains))
    return roots


def _padded(column: Array, length: int) -> Array:
    padded = np.zeros(length)
    padded[: len(column)] = column
    return padded
