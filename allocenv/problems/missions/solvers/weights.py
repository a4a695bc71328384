"""The weight tables of the linear policy: two rules, and the pretrained policy. `linear.py` explains the layout."""

from collections.abc import Mapping
from pathlib import Path

import numpy as np
from safetensors.numpy import load_file

from allocenv.core import Array
from allocenv.problems.missions.solvers.linear import AT_RISK, CONSTANT, TEAM_SIZE, WAY_HOME, WEIGHTS_SHAPE
from allocenv.utils.errors import UserError

TENSOR_NAME = "weights"
PRETRAINED_FILE = Path(__file__).with_name("linear.safetensors")

# The constants of the rule `hardest_first`, tuned by `python -m benchmarks.tune_hardest_first`.
SIZE_BONUS = 0.3
DISTANCE_BONUS = 1.0
RISK_BONUS = 3.0


def earliest_start_weights() -> Array:
    """Return the rule that serves the task that can start first."""
    return np.zeros(WEIGHTS_SHAPE)


def hardest_first_weights(
    size_bonus: float = SIZE_BONUS, distance_bonus: float = DISTANCE_BONUS, risk_bonus: float = RISK_BONUS
) -> Array:
    """Return the rule that lets large teams, remote tasks and valuable tasks with a near deadline jump the queue."""
    weights = np.zeros(WEIGHTS_SHAPE)
    weights[CONSTANT, TEAM_SIZE] = -size_bonus
    weights[CONSTANT, WAY_HOME] = -distance_bonus
    weights[CONSTANT, AT_RISK] = -risk_bonus
    return weights


def pretrained_weights() -> Array:
    """Return the weights that `allocenv train missions/linear` has found."""
    return from_tensors(load_file(PRETRAINED_FILE))


def from_tensors(tensors: Mapping[str, Array]) -> Array:
    """Return the weight table in a file's tensors. Raises UserError if there is none, or if it is not finite."""
    weights = np.array(tensors.get(TENSOR_NAME, ()), np.float64)
    if weights.shape != WEIGHTS_SHAPE or not np.isfinite(weights).all():
        raise UserError(f"Expected a tensor `{TENSOR_NAME}` of finite numbers with the shape {WEIGHTS_SHAPE}.")
    return weights
