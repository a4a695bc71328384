"""The examination of a user's features, which `check` and `train` share: what would keep an agent from learning.

The agents mend what they can themselves: the unit of a feature, and a few huge values; see `feature_statistics.py`.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

import numpy as np

from allocenv.checker.feature_statistics import (
    GRAPH_CONTEXT,
    FeatureRows,
    Moments,
    feature_rows,
    named_columns,
    random_play,
)
from allocenv.checker.findings import finding
from allocenv.core import Array, Problem
from allocenv.core.batch import Batch
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.graph_variants import why_no_graph
from allocenv.core.problem.view import ADDED_FEATURES, GROUPS
from allocenv.problems.registry import built_in

N_EXACT_STEPS = 50  # of one episode, in which the features are also read before they are rounded to float32
MAX_ROUNDING = 0.1  # a step of float32, as a share of the usual difference between two values
FLOAT64_NOISE = 1e-13  # relative differences below this come from rounding, and are not meant
MAX_SPREAD_RATIO = 50.0  # of a feature's whole standard deviation to that within a view

SUBTRACT_ADVICE = "Subtract what the values have in common, such as the current time"

#: The field of a `View` from which each array of the observation is made.
_VIEW_GROUPS = dict(zip(ADDED_FEATURES._fields, GROUPS, strict=True))


def feature_notes(problem: Problem, holds_constants: bool = True) -> list[str]:
    """Return a note, with its remedy, for each of a user's features from which an agent can learn little or nothing.

    Args:
        problem: the problem, of which random episodes are played.
        holds_constants: whether the agent will keep a constant feature at its value, as it does by default.
    """
    if built_in(type(problem)) and not problem.adds_features:
        return []

    survey = _Survey(problem)
    for batch, weight in random_play(problem):
        survey.add(batch, weight)

    notes = {}
    for group, column, label in survey.own_features():
        if fault := survey.fault_of(group, column, label, holds_constants):
            notes[label] = finding(problem, "observe", *fault)
    return list(notes.values())


class _Survey:
    """The statistics of the features, over all views and within each."""

    def __init__(self, problem: Problem) -> None:
        self.problem = problem
        self.reads_graph = (
            problem.graph_schema is not None and not built_in(type(problem)) and not why_no_graph(problem)
        )
        self.names = named_columns(problem, self.reads_graph)

        self.moments = {group: Moments(len(names)) for group, names in self.names.items()}
        self.within_views = {group: Moments(len(names)) for group, names in self.names.items()}
        self.exact_values: dict[str, list[Array]] = defaultdict(list)  # by label, for each step
        self.n_steps = 0

    def add(self, batch: Batch, weight: float) -> None:
        """Count the views of a batch."""
        for group, rows in feature_rows(batch, self.reads_graph).items():
            self.moments[group].add(rows.features, weight=weight)
            self.within_views[group].add(_deviations_within_views(rows), weight=weight)

        self.n_steps += 1
        if isinstance(self.problem, EpisodeProblem) and self.n_steps <= N_EXACT_STEPS:
            view = self.problem.checked_view(self.problem.episode_state(batch.state, 0))
            for group in GROUPS:
                for name, values in getattr(view, group).items():
                    shown: Any = np.asarray(values)[view.legal] if group == "pairs" else values
                    self.exact_values[f"{group}[{name!r}]"].append(np.array(shown, np.float64).ravel())

    def own_features(self) -> Iterator[tuple[str, int, str]]:
        """Yield the group, the column and the label of each feature that the user has written."""
        for group, names in self.names.items():
            shown_group = "context" if group == GRAPH_CONTEXT else group
            if isinstance(self.problem, EpisodeProblem) and not self.reads_graph:
                names = names[: -len(getattr(ADDED_FEATURES, group))]
                shown_group = _VIEW_GROUPS[group]

            for column, name in enumerate(names):
                if name is not None and self.moments[group].weight > 0:
                    yield group, column, f"{shown_group}[{name!r}]"

    def fault_of(self, group: str, column: int, label: str, holds_constants: bool) -> tuple[str, str] | None:
        """Return what is wrong with a feature and the remedy; None if nothing is."""
        moments = self.moments[group]
        mean = moments.mean[column]
        if _is_lost_in_float32(self.exact_values[label]):
            return (
                f"the differences in {label} are lost in float32, since its values are near {mean:.2g}",
                SUBTRACT_ADVICE,
            )

        if not moments.varies[column]:
            if mean in (0, 1) and not isinstance(self.problem, EpisodeProblem):  # a mark of rows that are no padding
                return None
            seen = f"{label} is {mean:g} in all random episodes, so an agent may learn nothing about it"
            if holds_constants:
                seen += ", and then keeps it at that value whatever it is shown"
            return seen, "Let it vary between the training's instances, or leave it out"

        spread = np.sqrt(moments.variances[column])
        spread_within = np.sqrt(self.within_views[group].variances[column])
        if 0 < spread_within < spread / MAX_SPREAD_RATIO:
            seen = f"{label} spreads by {spread_within:.2g} within a view but by {spread:.2g} in all"
            return f"{seen}, so an agent hardly sees the differences that decide", SUBTRACT_ADVICE
        return None


def _deviations_within_views(rows: FeatureRows) -> Array:
    """Return each row's difference to the mean of its view, [n, F], for the views that have several rows."""
    _, firsts, counts = np.unique(rows.episodes, return_index=True, return_counts=True)
    if len(firsts) == 0:
        return rows.features

    features = rows.features.astype(np.float64)
    features -= features[firsts].repeat(counts, axis=0)  # so that equal values give exactly zero
    means = np.add.reduceat(features, firsts) / counts[:, None]
    deviations: Array = (features - means.repeat(counts, axis=0))[(counts > 1).repeat(counts)]
    return deviations


def _is_lost_in_float32(values_by_step: list[Array]) -> bool:
    """Return whether float32 is too coarse for the differences within most views, or else between the steps."""
    verdicts = [verdict for values in values_by_step if (verdict := _is_too_coarse(values)) is not None]
    if verdicts:
        return bool(np.mean(verdicts) > 0.5)
    return bool(values_by_step and _is_too_coarse(np.concatenate(values_by_step)))


def _is_too_coarse(values: Array) -> bool | None:
    """Return whether float32 blurs the differences between these values; None if there are none."""
    distinct = np.unique(values[np.isfinite(values)])
    distinct = distinct[np.diff(distinct, prepend=-np.inf) > FLOAT64_NOISE * np.abs(distinct)]
    if len(distinct) < 2:
        return None

    # The smaller half decides, since the other may be a huge stand-in for "none".
    smaller_half = distinct[np.argsort(np.abs(distinct))[: max(len(distinct) // 2, 2)]]
    median = np.median(smaller_half)
    is_rounded = (smaller_half.astype(np.float32) != smaller_half).any()
    return bool(
        is_rounded and np.spacing(np.float32(abs(median))) > MAX_ROUNDING * np.median(abs(smaller_half - median))
    )
