"""The centres and spreads of a user's features, as random play shows them. Agents standardise by them."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from allocenv.checker.time_limit import has_time
from allocenv.core import Array, BoolArray, FloatArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.graph.graph import rows_of
from allocenv.core.instances.supply import PROBE_SEED
from allocenv.core.problem.graph_variants import column_names, observed_schema, own_schema
from allocenv.heuristics import random_legal
from allocenv.problems.registry import built_in

GRAPH_CONTEXT = "(context)"  # the group of a graph's context; no type of node has this name

MAX_SCORE = 10.0  # a feature's unit is so large that no measured value is further from the mean
ROUNDING = 1e-6  # values that differ by less than this share of their size are equal

# Many episodes show how instances differ, and a few suffice to show how an episode goes on.
MAX_EPISODES = 32
MIN_EPISODES = 2
DECISIONS = 2_000  # at step t, no more than this many divided by t episodes go on

ROWS_PER_CALL = 64  # that `Moments.add` keeps as a sample
MAX_SAMPLES = 512  # of such calls; beyond that, every other one is dropped
MIN_GAP = 5.0  # values are distant if their gap to the ordinary ones is this many times as wide as those
MAX_SPREAD_RATIO = 10.0  # the outliers swamp the rest if the standard deviation is so many times its robust estimate
MAD_TO_SPREAD = 1.48  # of a normal distribution, whose median absolute deviation is 1 / 1.48 of its standard deviation

#: For each array of an observation, or each type of node, the name of each column. None stands for a built-in feature.
type ColumnNames = Mapping[str, Sequence[str | None]]


class FeatureRows(NamedTuple):
    """The rows of one array or type of node in a batch, without padding."""

    episodes: Array  # [n]  the row of the batch that each belongs to, in ascending order
    features: FloatArray  # [n, F]


class Clusters(NamedTuple):
    """The sampled values of a feature, in ascending order."""

    ordinary: Array  # those by which it is scaled
    distant: Array  # those that lie far from them; usually none


class Moments:
    """The weighted mean and variance, the range, and a sample of each of F columns."""

    def __init__(self, n_columns: int) -> None:
        self.weight = 0.0
        self.mean = np.zeros(n_columns)
        self.squares = np.zeros(n_columns)  # the sum of the squared deviations
        self.lowest = np.full(n_columns, np.inf)
        self.highest = np.full(n_columns, -np.inf)
        self._samples: list[Array] = []
        self._rng = np.random.default_rng(PROBE_SEED)

    def add(self, features: Array, has_padding: bool = False, weight: float = 1.0) -> None:
        """Count the rows of features [..., F], each with this weight. With `has_padding`, those of zeros do not count.

        Source: Chan, Golub and LeVeque, "Algorithms for computing the sample variance", The American Statistician 1983.
        """
        if features.size == 0:
            return

        rows = features.reshape(-1, features.shape[-1]).astype(np.float64)
        if has_padding:
            rows = rows[rows.any(axis=1)]
        if len(rows) == 0:
            return

        added_weight = weight * len(rows)
        share = added_weight / (self.weight + added_weight)
        shift = rows.mean(axis=0) - self.mean
        self.squares += added_weight * rows.var(axis=0) + self.weight * share * shift**2
        self.mean += share * shift
        self.weight += added_weight

        self.lowest = np.minimum(self.lowest, rows.min(axis=0))
        self.highest = np.maximum(self.highest, rows.max(axis=0))

        self._samples.append(rows if len(rows) <= ROWS_PER_CALL else self._rng.choice(rows, ROWS_PER_CALL))
        if len(self._samples) > MAX_SAMPLES:
            del self._samples[::2]

    @property
    def variances(self) -> Array:
        """The variance of each column, [F]."""
        return self.squares / (self.weight or 1.0)

    @property
    def varies(self) -> BoolArray:
        """Whether each column has taken values that differ by more than their rounding, [F]."""
        varies: BoolArray = self._reach > ROUNDING * np.abs(self.mean)
        return varies

    def scaling(self) -> tuple[FloatArray, FloatArray]:
        """Return each column's centre and unit, [F] each. They are usually its mean and its standard deviation.

        A constant becomes 0 or ±1, so that it still tells a row from padding. A rare event does not become huge. A few
        huge values, such as 9999 for "no due date", do not swamp the differences between the others.
        """
        varies = self.varies
        spreads = np.maximum(np.sqrt(self.variances), self._reach / MAX_SCORE)
        centres = np.where(varies, self.mean, 0.0)
        units = np.where(varies, spreads, np.abs(self.mean))

        samples = self._sample()
        for column in np.flatnonzero(varies):
            centres[column], units[column] = _without_outliers(samples[:, column], centres[column], units[column])

        units = units.astype(np.float32)
        return centres.astype(np.float32), np.where(units > 0, units, np.float32(1))

    def clusters(self, column: int) -> Clusters:
        """Return the values of a column as `scaling` divides them."""
        return _split_clusters(self._sample()[:, column])

    def _sample(self) -> Array:
        return np.vstack([*self._samples, self.lowest, self.highest])

    @property
    def _reach(self) -> Array:
        reach: Array = np.maximum(self.highest - self.mean, self.mean - self.lowest)
        return reach


def _without_outliers(sample: Array, centre: float, unit: float) -> tuple[float, float]:
    """Return the centre and the unit of a feature's ordinary values; the given ones if it has no outliers.

    A stand-in for "none" may even be the majority, so a cluster that lies far from the others is left out first. The
    median and its absolute deviation then deal with heavy tails (Rousseeuw and Croux, JASA 88, 1993).
    """
    values, distant = _split_clusters(sample)
    if len(distant):
        centre, unit = values.mean(), max(values.std(), np.ptp(values) / MAX_SCORE)

    median = np.median(values)
    robust_unit = MAD_TO_SPREAD * np.median(np.abs(values - median))
    if ROUNDING * abs(median) < robust_unit < unit / MAX_SPREAD_RATIO:
        return float(median), float(robust_unit)
    return centre, unit


def _split_clusters(sample: Array) -> Clusters:
    """Split values at their widest gap. The ordinary ones are those that differ more, relative to their size."""
    values = np.sort(sample)
    gaps = np.diff(values)
    parts = np.split(values, [gaps.argmax() + 1])
    ordinary, distant = sorted(parts, key=_relative_width, reverse=True)

    if MIN_GAP * np.ptp(ordinary) < gaps.max() and _relative_width(ordinary) > MAX_SCORE * ROUNDING:
        return Clusters(ordinary, distant)
    return Clusters(values, values[:0])


def _relative_width(values: Array) -> float:
    return float(np.ptp(values) / (np.abs(values).max() or 1.0))


def random_play(problem: Problem) -> Iterator[tuple[Batch, float]]:
    """Yield the running episodes before each step, and the number of episodes for which each of them stands."""
    batch = Batch(problem, MAX_EPISODES, PROBE_SEED)
    batch.reset()
    policy = random_legal(np.random.default_rng(PROBE_SEED))

    weight = 1.0
    for step in range(1, problem.max_steps + 1):
        yield batch, weight

        outcome = batch.step(policy(batch))
        running = np.flatnonzero(~(outcome.terminated | outcome.truncated))
        kept = running[: max(DECISIONS // step, MIN_EPISODES) if has_time() else 1]
        if len(kept) == 0:
            return
        if len(kept) < batch.n:
            weight *= len(running) / len(kept)
            batch = batch.take(kept)


def feature_rows(batch: Batch, reads_graph: bool) -> dict[str, FeatureRows]:
    """Return the features of each type of node in a batch's graph, or else of each array of its observation."""
    if reads_graph:
        graph = batch.graph()
        of_nodes = {name: FeatureRows(rows_of(nodes), nodes.features) for name, nodes in graph.nodes.items()}
        return of_nodes | {GRAPH_CONTEXT: FeatureRows(np.arange(batch.n), graph.context)}

    obs = batch.observe()
    pairs = batch.problem.legal_pairs(batch.state, obs.slot_mask)
    return {
        "slots": _without_padding(obs.slots),
        "bins": _without_padding(obs.bins),
        "context": FeatureRows(np.arange(batch.n), obs.context),
        "placements": FeatureRows(pairs.rows, pairs.features),
    }


def _without_padding(features: FloatArray) -> FeatureRows:
    episodes, indices = np.nonzero(features.any(axis=2))
    return FeatureRows(episodes, features[episodes, indices])


def named_columns(problem: Problem, reads_graph: bool) -> ColumnNames:
    """Return the names of the columns of `feature_rows`."""
    return _graph_names(problem) if reads_graph else _array_names(problem)


def _array_names(problem: Problem) -> ColumnNames:
    names = column_names(problem)._asdict()
    if not built_in(type(problem)):
        return names

    extra_names = problem.extra_feature_names._asdict()
    return {group: _with_built_in(len(names[group]), extra_names[group]) for group in names}


def _graph_names(problem: Problem) -> ColumnNames:
    if problem.graph_schema is None:
        slots, bins, context, placements = _array_names(problem).values()
        return {"slot": slots, "bin": bins, "pair": (*placements, *slots, *bins), GRAPH_CONTEXT: context}

    schema = observed_schema(problem)
    names = {**schema.nodes, GRAPH_CONTEXT: schema.context}
    if not built_in(type(problem)):
        return names

    built_in_schema = own_schema(problem)
    built_in_names = {**built_in_schema.nodes, GRAPH_CONTEXT: built_in_schema.context}
    return {group: _with_built_in(len(own), own[len(built_in_names[group]) :]) for group, own in names.items()}


def _with_built_in(n_columns: int, last_names: Sequence[str]) -> list[str | None]:
    return [*[None] * (n_columns - len(last_names)), *last_names]
