"""Building blocks shared by all problems: the `Problem` interface, resource state, batches, rollouts and results."""

from allocenv.core.observation import FeatureNames, Observation, Sizes
from allocenv.core.problem.base import Outcome, Problem
from allocenv.core.types import Array, BoolArray, FloatArray, Instance, IntArray, LongArray, State

__all__ = [
    "Array",
    "BoolArray",
    "FeatureNames",
    "FloatArray",
    "Instance",
    "IntArray",
    "LongArray",
    "Observation",
    "Outcome",
    "Problem",
    "Sizes",
    "State",
]
