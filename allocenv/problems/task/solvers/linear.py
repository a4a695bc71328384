"""Policies that send the proposed team with the highest linear score, until no score is positive, and then wait.

Each has one weight for each feature of `teams/features.py`. Those of `linear_cma` were trained with CMA-ES.
"""

from pathlib import Path
from typing import NamedTuple

import numpy as np
from safetensors.numpy import load_file

from allocenv.core import Array, IntArray
from allocenv.core.batch import Batch
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.teams.features import AGE, BIAS, DURATION, EXCESS, N_FEATURES, PRESSURE

PRETRAINED_FILE = Path(__file__).with_name("linear.safetensors")
PRETRAINED_PRESET = "rbf"  # on the others, the pretrained weights wait too long

UNLIMITED_TOLERANCE = 1e3  # a tolerance so high that the patience rule never waits
AGE_WEIGHT = 1e-3  # low enough only to break ties; ages above three tenths of the horizon count as equal


class BestProposal:
    """A linear policy for `action="team"`, with these weights, [N_FEATURES]."""

    def __init__(self, weights: Array) -> None:
        self.weights = weights

    def __call__(self, batch: Batch[TaskAllocation]) -> IntArray:
        """Return one action per row, [B, 2]."""
        scores = batch.state.proposals.features @ self.weights  # [B, T]; 0 where no team is proposed
        wait = scores.shape[1]
        slots = np.where(scores.max(axis=1) > 0, scores.argmax(axis=1), wait)
        return np.stack([slots, slots], axis=1, dtype=np.int32)


def patience_weights(tolerance: float = 0.3) -> Array:
    """Return the weights that send a team if it costs less than (1 + tolerance) times the cover cost of its task."""
    weights = np.zeros(N_FEATURES)
    weights[BIAS] = tolerance
    weights[EXCESS] = -1.0
    return weights


def greedy_weights(oldest_first: bool) -> Array:
    """Return the weights that send every team. Equally cheap ones leave in bin order, or the oldest task's first."""
    weights = patience_weights(UNLIMITED_TOLERANCE)
    weights[AGE] = AGE_WEIGHT if oldest_first else 0.0
    return weights


def pretrained_weights() -> Array:
    """Return the weights of `linear_cma`, which CMA-ES has found on instances of its preset."""
    return np.asarray(load_file(PRETRAINED_FILE)["score"], np.float64)


class TunedPatience(NamedTuple):
    """A rule that sends a team if its cost is less than (1 + tolerance) times the task's cover cost.

    The defaults were tuned on other instances of the `rbf` preset: `python -m benchmarks.tuning.rules task`.
    """

    tolerance: float = 0.3
    pressure_weight: float = 0.0  # raises the tolerance when many tasks remain and time is short
    busy_weight: float = 0.1  # lowers the tolerance for a team that would be busy for a long time

    def policy(self) -> BestProposal:
        """Return the rule as a policy."""
        weights = patience_weights(self.tolerance)
        weights[PRESSURE] = self.pressure_weight
        weights[DURATION] = -self.busy_weight
        return BestProposal(weights)
