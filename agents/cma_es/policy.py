"""A policy that takes the legal decision with the highest sum of weighted features.

The weights themselves depend on the situation: each feature of a decision is also multiplied by some *factors*, which
are the features of the context, and those of the item if there is only one. Such features are the same for all
decisions, so they could make no difference on their own. Each feature's square has a weight too, since a linear score
would always be highest at the smallest or the largest amount.

Far outside the values that a training has met, a product or a square can reverse the sign of a feature's weight. A
policy then feeds the longest queue, which makes it longer still. So each term that the decisions change has *limits*:
a factor is clipped to them, and beyond them a square goes on as its tangent.

Shapes: B episodes, n decisions, F features, K rows of weights: the plain ones, one for each factor, and the squares.
T terms: the features, and then the factors.
"""

import math
from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from allocenv.agents.nn.live_features import refusing_non_finite
from allocenv.core import Array, BoolArray, FloatArray, IntArray, LongArray, Problem, Sizes
from allocenv.core.batch import Batch
from allocenv.core.graph.graph import NO_NODE, Graph, rows_of
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.graph_variants import column_names, observed_schema
from allocenv.core.problem.view import ADDED_FEATURES, View
from allocenv.core.solving.compiled import Chooser, LiveObservation
from allocenv.jit import by_address, direct, kernel

CONTEXT = "context"
#: The groups of a pair's features in the derived graph, in the order of its columns, and the arrays that hold them.
DERIVED_GROUPS = {"pairs": "placements", "items": "slots", "places": "bins"}
TIE = 1e-9  # scores this close count as equal, so that rounding cannot change the choice
NO_LIMIT = float(np.finfo(np.float32).max)


class Term(NamedTuple):
    """A feature of the problem."""

    group: str  # the field of a `View`; or the type of the choices, in a problem's own graph
    name: str
    column: int  # in the graph's context, or else in its choices

    def __str__(self) -> str:
        return f"{self.group}[{self.name!r}]"


class Terms(NamedTuple):
    """What a policy reads."""

    features: tuple[Term, ...]  # [F]
    factors: tuple[Term, ...]  # [K - 2]

    @classmethod
    def of(cls, problem: Problem, has_products: bool) -> Terms:
        """Return the terms of a problem that has a graph, in the order of its columns."""
        schema = observed_schema(problem)
        context = [Term(CONTEXT, name, column) for column, name in enumerate(schema.context)]
        if isinstance(problem, EpisodeProblem):
            context = context[: -len(ADDED_FEATURES.context)]

        if problem.graph_schema is None:
            own_terms = _derived_terms(problem)
        else:
            own_terms = [Term(schema.choices, name, column) for column, name in enumerate(schema.nodes[schema.choices])]

        shared = [term for term in own_terms if term.group == "items" and problem.sizes.slots == 1]
        features = [term for term in own_terms if term not in shared]
        return cls(tuple(features), (*context, *shared) if has_products else ())

    @property
    def shape(self) -> tuple[int, int]:
        """K and F."""
        return len(self.factors) + 2, len(self.features)

    def no_limits(self) -> Array:
        """Return limits [2, T] that no value exceeds."""
        return np.outer([-NO_LIMIT, NO_LIMIT], np.ones(len(self.features) + len(self.factors)))

    def empty_ranges(self, n_rows: int) -> Array:
        """Return the lowest and the highest value of each term before any has been met, [B, 2, T]."""
        return np.tile(-self.no_limits(), (n_rows, 1, 1))


class Decisions(NamedTuple):
    """The legal decisions of a graph, in the order of their episodes, with a policy's scores."""

    rows: Array  # [n]
    actions: IntArray  # [n, 2]
    scores: Array  # [n]

    def best(self, n_rows: int) -> IntArray:
        """Return the action of each episode, [B, 2]; zeros where there is none."""
        best_scores = np.full(n_rows, -np.inf)
        np.maximum.at(best_scores, self.rows, self.scores)

        candidates = np.flatnonzero(self.scores >= best_scores[self.rows] - TIE)
        rows, firsts = np.unique(self.rows[candidates], return_index=True)
        actions = np.zeros((n_rows, 2), np.int32)
        actions[rows] = self.actions[candidates[firsts]]
        return actions


class LinearPolicy(NamedTuple):
    """The policy, on the features in the problem's own units.

    Attributes:
        terms: the features and the factors.
        weights: [K, F]; or [B, K, F], to give each row of a batch its own.
        limits: the lower and the upper limit of each term, [2, T].
    """

    terms: Terms
    weights: Array
    limits: Array

    def names(self) -> list[str]:
        """Return each weight's name, in the order of [K, F], such as `pairs['time'] * clip(context['n'], 0, 9)`."""
        features, factors = self.terms
        limits = {
            term: ", ".join(str(limit).removesuffix(".0") for limit in pair.astype(np.float32))
            for term, pair in zip((*features, *factors), self.limits.T, strict=True)
            if pair[1] < NO_LIMIT
        }

        multipliers = [f"clip({term}, {limits[term]})" if term in limits else term for term in factors]
        products = [f"{feature} * {multiplier}" for multiplier in multipliers for feature in features]
        squares = [f"square({term}, {limits[term]})" if term in limits else f"{term} ** 2" for term in features]
        return [*map(str, features), *products, *squares]

    @property
    def reads_graph(self) -> bool:
        """True, so that `rollout` limits the size of a batch."""
        return True

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row, [B, 2]."""
        return self.decisions(batch.graph()).best(batch.n)

    def compiled_network(self, sizes: Sizes) -> LinearPolicy | None:
        """Return the policy itself if it can decide from the arrays of a single slot; see `compiled.py`.

        It cannot if it reads a problem's own graph, or if each row of a batch has its own weights.
        """
        n_pair_columns = sizes.placement_features + sizes.slot_features + sizes.bin_features
        n_columns = dict.fromkeys(DERIVED_GROUPS, n_pair_columns) | {CONTEXT: sizes.context}
        reads_arrays = all(term.column < n_columns.get(term.group, 0) for terms in self.terms for term in terms)
        return self if reads_arrays and sizes.slots == 1 and self.weights.ndim == 2 else None

    def chooser(self, live: LiveObservation) -> Chooser:
        """Bind the policy to an observation with the sizes that `compiled_network` has accepted."""
        features, factors = self.terms
        n_placements = live.placement_mask.shape[1]
        workspace = _Workspace(
            feature_columns=_columns(features),
            factor_columns=_columns(factors),
            is_context=np.array([term.group == CONTEXT for term in factors], np.bool_),
            features=np.empty((len(features), n_placements), np.float32),
            factors=np.empty(len(factors), np.float32),
            placements=np.empty(n_placements, np.int64),
            scores=np.empty(n_placements),
        )

        arguments = (live, self.weights, self.limits, workspace)
        return refusing_non_finite(partial(direct(_best_live_action, *arguments), *arguments), live)

    def decisions(self, graph: Graph) -> Decisions:
        """Return all legal decisions of a graph. Each scores as much as its pick and its option together."""
        scores = np.append(self._choice_scores(graph), 0.0)
        assert scores[NO_NODE] == 0.0

        picks, options = graph.pairs(np.ones(len(graph.picks.slots), np.bool_))
        actions = np.column_stack([graph.picks.slots[picks], graph.options.placements[options]])
        sums = scores[graph.picks.nodes[picks]] + scores[graph.options.nodes[options]]
        return Decisions(rows_of(graph.picks)[picks], actions, sums)

    def choose(self, view: View, rows: Sequence[int], ranges: Array) -> list[tuple[int, int]] | None:
        """Return the decisions that the view's graph would give; None if a feature or a score is not finite.

        Args:
            view: a view with a legal decision.
            rows: those of the weights [B, K, F] that decide.
            ranges: the lowest and highest values that each row has met, [B, 2, T]. They are widened to the view's.
        """
        feature_terms, factor_terms = self.terms
        factors = [view.context[name] if group == CONTEXT else view.items[name][0] for group, name, _ in factor_terms]

        features = np.empty((len(feature_terms), *view.legal.shape), np.float32)
        for index, (group, name, _) in enumerate(feature_terms):
            table = features[index].T if group == "items" else features[index]
            table[:] = getattr(view, group)[name]

        (pairs,) = view.legal.ravel().nonzero()
        best_pairs = np.empty(len(rows), np.int64)
        are_finite = _find_best_pairs(
            features.reshape(len(features), -1),
            np.array(factors, np.float32),
            pairs,
            np.array(rows, np.int64),
            self.weights,
            self.limits,
            ranges,
            np.empty(len(pairs)),
            best_pairs,
        )
        return [divmod(pair, view.legal.shape[1]) for pair in best_pairs.tolist()] if are_finite else None

    def _choice_scores(self, graph: Graph) -> Array:
        """Return the score of each of the graph's choices. Unlike `@`, `einsum` rounds alike in any batch."""
        rows = rows_of(graph.choices)
        all_features = graph.choices.features.astype(np.float64)
        features = all_features.take(_columns(self.terms.features), axis=1)
        weights = np.broadcast_to(self.weights, (graph.n_rows, *self.terms.shape))

        n_features = len(self.terms.features)
        feature_limits, factor_limits = np.split(self.limits, [n_features], axis=1)

        context_terms = [term for term in self.terms.factors if term.group == CONTEXT]
        n_context = len(context_terms)
        context = graph.context[:, _columns(context_terms)].clip(*factor_limits[:, :n_context])
        context = np.column_stack([np.ones(graph.n_rows), context])
        row_weights = np.einsum("bk,bkf->bf", context, weights[:, : 1 + n_context])

        scores: Array = np.einsum("nf,nf->n", features, row_weights[rows])
        scores += np.einsum("nf,nf->n", square(features, *feature_limits), weights[rows, -1])

        for factor, term in enumerate(self.terms.factors[n_context:], start=n_context):
            values = all_features[:, term.column].clip(*factor_limits[:, factor])
            scores += values * np.einsum("nf,nf->n", features, weights[rows, 1 + factor])
        return scores


def square(values: Any, low: Any, high: Any) -> Any:
    """Return the squares of an array or a tensor between two limits, and beyond them the values of the tangent."""
    clipped = values.clip(low, high)
    return clipped * (2 * values - clipped)


def widen_to_graph(ranges: Array, terms: Terms, graph: Graph, rows: Array) -> None:
    """Widen some rows of the ranges [B, 2, T], one for each of the graph's episodes, to the values of its choices."""
    episodes = rows_of(graph.choices)
    for index, term in enumerate((*terms.features, *terms.factors)):
        values = (
            graph.context[episodes, term.column] if term.group == CONTEXT else graph.choices.features[:, term.column]
        )
        np.minimum.at(ranges[:, 0, index], rows[episodes], values.astype(np.float64))
        np.maximum.at(ranges[:, 1, index], rows[episodes], values.astype(np.float64))


@by_address
class _Workspace(NamedTuple):
    """Where the terms are in a `LiveObservation`, and scratch space for its L placements."""

    feature_columns: LongArray  # [F]
    factor_columns: LongArray  # [K - 2]
    is_context: BoolArray  # [K - 2]  the other factors are features of the slot
    features: FloatArray  # [F, L]
    factors: FloatArray  # [K - 2]
    placements: LongArray  # [L]  the legal ones come first
    scores: Array  # [L]


@kernel
def _best_live_action(live: LiveObservation, weights: Array, limits: Array, work: _Workspace) -> tuple[int, int]:
    """Return the only slot and its first best placement; zeros if none is legal."""
    n_legal = 0
    for placement in range(len(work.placements)):
        if live.obs.slot_mask[0, 0] and live.placement_mask[0, placement]:
            work.placements[n_legal] = placement
            n_legal += 1
    if n_legal == 0:
        return 0, 0

    placements = work.placements[:n_legal]
    for feature, column in enumerate(work.feature_columns):
        for placement in placements:
            work.features[feature, placement] = _pair_feature(live, placement, column)
    for factor, column in enumerate(work.factor_columns):
        is_context = work.is_context[factor]
        work.factors[factor] = live.obs.context[0, column] if is_context else _pair_feature(live, 0, column)

    scores = work.scores[:n_legal]
    _score_pairs(work.features, work.factors, placements, weights, limits, scores)
    return 0, placements[_first_best(scores)]


@kernel
def _pair_feature(live: LiveObservation, placement: int, column: int) -> float:
    """Return a feature of the derived graph's pair of the only slot and a placement."""
    obs = live.obs
    first_of_slot = live.placement_features.shape[2]
    first_of_bin = first_of_slot + obs.slots.shape[2]
    n_variants = live.placement_mask.shape[1] // obs.bins.shape[1]

    if column < first_of_slot:
        value = live.placement_features[0, placement, column]
    elif column < first_of_bin:
        value = obs.slots[0, 0, column - first_of_slot]
    else:
        value = obs.bins[0, placement // n_variants, column - first_of_bin]
    return float(value)


@kernel
def _find_best_pairs(
    features: FloatArray,  # [F, all pairs]
    factors: FloatArray,  # [K - 2]
    pairs: LongArray,  # [n]  the legal ones
    rows: LongArray,
    weights: Array,
    limits: Array,
    ranges: Array,
    scores: Array,  # [n]  scratch space
    out: LongArray,
) -> bool:
    """Write the first best pair for each of the rows into `out`. Return whether all factors and scores are finite."""
    for factor in factors:
        if not math.isfinite(factor):
            return False

    for index, row in enumerate(rows):
        _widen(ranges[row], features, factors, pairs)
        _score_pairs(features, factors, pairs, weights[row], limits, scores)

        for score in scores:
            if not math.isfinite(score):
                return False
        out[index] = pairs[_first_best(scores)]
    return True


@kernel
def _first_best(scores: Array) -> int:
    """Return the index of the first score that ties with the highest, as `Decisions.best` does."""
    best_score = -np.inf
    for score in scores:
        best_score = max(best_score, score)

    first_best = 0
    while scores[first_best] < best_score - TIE:
        first_best += 1
    return first_best


@kernel
def _score_pairs(
    features: FloatArray, factors: FloatArray, pairs: LongArray, weights: Array, limits: Array, out: Array
) -> None:
    for index in range(len(pairs)):
        out[index] = 0.0

    for feature in range(len(features)):
        slope = weights[0, feature]
        for factor in range(len(factors)):
            term = len(features) + factor
            slope += min(max(factors[factor], limits[0, term]), limits[1, term]) * weights[1 + factor, feature]

        for index in range(len(pairs)):
            value = features[feature, pairs[index]]
            clipped = min(max(value, limits[0, feature]), limits[1, feature])
            out[index] += slope * value + weights[-1, feature] * clipped * (2.0 * value - clipped)


@kernel
def _widen(ranges: Array, features: FloatArray, factors: FloatArray, pairs: LongArray) -> None:
    for feature in range(len(features)):
        for pair in pairs:
            ranges[0, feature] = min(ranges[0, feature], features[feature, pair])
            ranges[1, feature] = max(ranges[1, feature], features[feature, pair])

    for factor in range(len(factors)):
        term = len(features) + factor
        ranges[0, term] = min(ranges[0, term], factors[factor])
        ranges[1, term] = max(ranges[1, term], factors[factor])


def _columns(terms: Sequence[Term]) -> Array:
    return np.array([term.column for term in terms], np.intp)


def _derived_terms(problem: Problem) -> list[Term]:
    """Return the features of a pair in the derived graph, apart from the constants that a view's arrays get."""
    names = column_names(problem)
    has_added = isinstance(problem, EpisodeProblem)

    terms = []
    first_column = 0
    for group, array in DERIVED_GROUPS.items():
        group_names = getattr(names, array)
        n_own = len(group_names) - has_added * len(getattr(ADDED_FEATURES, array))
        terms += [Term(group, name, column) for column, name in enumerate(group_names[:n_own], start=first_column)]
        first_column += len(group_names)
    return terms
