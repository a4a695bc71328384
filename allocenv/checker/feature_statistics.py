"""The means and spreads of a problem's features, as random play shows them."""

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.instances.supply import PROBE_SEED
from allocenv.heuristics import random_legal

GRAPH_CONTEXT = "(context)"  # the group of a graph's context; no type of node has this name

MAX_SCORE = 10.0  # a feature's unit is so large that no measured value is further from the mean
ROUNDING = 1e-6  # values that differ by less than this share of their size are equal

# Many episodes show how instances differ, and a few suffice to show how an episode goes on.
MAX_EPISODES = 32
MIN_EPISODES = 2
DECISIONS = 2_000  # at step t, no more than this many divided by t episodes go on


class Moments:
    """The weighted mean and variance, and the range, of each of F columns."""

    def __init__(self, n_columns: int) -> None:
        self.weight = 0.0
        self.mean = np.zeros(n_columns)
        self.squares = np.zeros(n_columns)  # the sum of the squared deviations
        self.lowest = np.full(n_columns, np.inf)
        self.highest = np.full(n_columns, -np.inf)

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

    def scaling(self) -> tuple[FloatArray, FloatArray, BoolArray]:
        """Return each column's centre and unit, and whether it has varied, [F] each.

        A constant becomes 0 or ±1, so that it still tells a row from padding. A rare event does not become huge.
        """
        reach = np.maximum(self.highest - self.mean, self.mean - self.lowest)
        varies = reach > ROUNDING * np.abs(self.mean)
        spread = np.maximum(np.sqrt(self.squares / (self.weight or 1.0)), reach / MAX_SCORE)

        centres = np.where(varies, self.mean, 0.0)
        units = np.where(varies, spread, np.abs(self.mean)).astype(np.float32)
        return centres.astype(np.float32), np.where(units > 0, units, np.float32(1)), varies


def measure_random_play(problem: Problem, reads_graph: bool) -> dict[str, Moments]:
    """Return the moments of each type of node, or else of each array of the observation, over whole random episodes."""
    batch = Batch(problem, MAX_EPISODES, PROBE_SEED)
    batch.reset()
    policy = random_legal(np.random.default_rng(PROBE_SEED))

    moments: dict[str, Moments] = {}
    weight = 1.0  # the number of episodes for which one stands
    for step in range(1, problem.max_steps + 1):
        for group, features in (_graph_features if reads_graph else _array_features)(batch).items():
            has_padding = group in ("slots", "bins") and not reads_graph
            moments.setdefault(group, Moments(features.shape[-1])).add(features, has_padding, weight)

        outcome = batch.step(policy(batch))
        running = np.flatnonzero(~(outcome.terminated | outcome.truncated))
        kept = running[: max(DECISIONS // step, MIN_EPISODES)]
        if len(kept) == 0:
            break
        if len(kept) < batch.n:
            weight *= len(running) / len(kept)
            batch = batch.take(kept)
    return moments


def _graph_features(batch: Batch) -> dict[str, FloatArray]:
    graph = batch.graph()
    return {name: nodes.features for name, nodes in graph.nodes.items()} | {GRAPH_CONTEXT: graph.context}


def _array_features(batch: Batch) -> dict[str, FloatArray]:
    obs = batch.observe()
    pairs = batch.problem.legal_pairs(batch.state, obs.slot_mask)
    return {"slots": obs.slots, "bins": obs.bins, "context": obs.context, "placements": pairs.features}
