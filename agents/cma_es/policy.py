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
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Array, FloatArray, IntArray, LongArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.graph.graph import NO_NODE, Graph, rows_of
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.graph_variants import column_names, observed_schema
from allocenv.core.problem.view import ADDED_FEATURES, View
from allocenv.jit import kernel

CONTEXT = "context"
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
    def of(cls, problem: Problem, has_products: bool) -> "Terms":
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

        best_score = -np.inf
        for score in scores:
            if not math.isfinite(score):
                return False
            best_score = max(best_score, score)

        first_best = 0
        while scores[first_best] < best_score - TIE:
            first_best += 1
        out[index] = pairs[first_best]
    return True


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
    for group, array in (("pairs", "placements"), ("items", "slots"), ("places", "bins")):
        group_names = getattr(names, array)
        n_own = len(group_names) - has_added * len(getattr(ADDED_FEATURES, array))
        terms += [Term(group, name, column) for column, name in enumerate(group_names[:n_own], start=first_column)]
        first_column += len(group_names)
    return terms
