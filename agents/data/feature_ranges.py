"""The range of each of a user's features in training, by which we notice that an agent is used far outside it.

A feature that grows with the size of an instance, such as the number of periods left, can make a good agent useless on
larger instances. The values are only reported and never clipped, since some features leave their range without harm.
"""

from collections.abc import Mapping, Sequence

import numpy as np

from allocenv.checker.feature_statistics import feature_rows, named_columns
from allocenv.core import Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.instances.supply import PROBE_SEED
from allocenv.core.solving.rollout import Policy, rollout
from allocenv.problems.registry import built_in

#: The lowest and the highest value of each feature, by `GROUP/NAME`.
type FeatureRanges = Mapping[str, tuple[float, float]]

# The episodes in which the ranges are measured at the end of a run
DECISIONS = 2_000
MIN_EPISODES = 4
MAX_EPISODES = 32

MIN_DISTANCE = 1.0  # a value is far outside a range if it is this many times the range's width away from it
MAX_NAMED = 3
REMEDY = (
    "Divide such a feature by the size of the instance or cap it in your view, and train again; "
    "or train on instances like these."
)


class RangeRecorder:
    """Collects the ranges of a user's features in the batches that it is shown.

    Args:
        problem: the problem.
        reads_graph: whether the agent reads the problem's graph.

    Attributes:
        ranges: the ranges so far.
    """

    def __init__(self, problem: Problem, reads_graph: bool) -> None:
        self._reads_graph = reads_graph and problem.graph_schema is not None  # a derived graph repeats the arrays
        self._names = named_columns(problem, self._reads_graph)
        self.ranges: FeatureRanges = {}

    def add(self, batch: Batch) -> None:
        """Widen the ranges to the features of the batch's running episodes."""
        ranges = {}
        for group, rows in feature_rows(batch, self._reads_graph).items():
            features = rows.features[~batch.is_idle[rows.episodes]]
            if len(features) == 0:
                continue

            for name, low, high in zip(self._names[group], features.min(axis=0), features.max(axis=0), strict=False):
                if name is not None:
                    ranges[f"{group}/{name}"] = (float(low), float(high))
        self.ranges = merge_ranges(self.ranges, ranges)


def merge_ranges(first: FeatureRanges, second: FeatureRanges) -> FeatureRanges:
    """Return the smallest ranges that contain both."""
    merged = {**first, **second}
    for key in first.keys() & second.keys():
        merged[key] = (min(first[key][0], second[key][0]), max(first[key][1], second[key][1]))
    return merged


def ranges_in_training(problem: Problem, policy: Policy, reads_graph: bool) -> FeatureRanges:
    """Return the ranges in a policy's episodes on some training instances; none if all features are built in."""
    if built_in(type(problem)) and not problem.adds_features:
        return {}

    rng = np.random.default_rng(PROBE_SEED)
    instances = [problem.sample_instance(rng)]
    n_episodes = int(np.clip(DECISIONS // max(problem.expected_steps(instances[0]), 1), MIN_EPISODES, MAX_EPISODES))
    instances += [problem.sample_instance(rng) for _ in range(n_episodes - 1)]

    recorder = RangeRecorder(problem, reads_graph)

    def recording_policy(batch: Batch) -> IntArray:
        recorder.add(batch)
        return policy(batch)

    rollout(problem.without_shaping(), instances, recording_policy)
    return recorder.ranges


def ranges_in_plans(problem: Problem, plans: Sequence[tuple[Instance, IntArray]], reads_graph: bool) -> FeatureRanges:
    """Return the ranges along some plans, each given as an instance and its actions [n, 2]."""
    recorder = RangeRecorder(problem, reads_graph)
    for instance, actions in plans:
        batch = Batch(problem, 1)
        batch.load([instance])
        for action in actions:
            recorder.add(batch)
            batch.step(action[None])
    return recorder.ranges


def describe_departures(ranges: FeatureRanges, training_ranges: FeatureRanges) -> str:
    """Return sentences that name the features which are far outside their training ranges; empty if none is."""
    departures = []
    for key in ranges.keys() & training_ranges.keys():
        low, high = training_ranges[key]
        value = max(ranges[key], key=lambda value: abs(value - (low + high) / 2))
        distance = max(value - high, low - value) / (high - low) if high > low else 0.0
        if distance >= MIN_DISTANCE:
            _, _, name = key.partition("/")
            departures.append((distance, f"`{name}` reaches {value:.3g}, but training saw {low:.3g} to {high:.3g}."))

    sentences = [sentence for _, sentence in sorted(departures, reverse=True)[:MAX_NAMED]]
    return " ".join([*sentences, REMEDY]) if sentences else ""
