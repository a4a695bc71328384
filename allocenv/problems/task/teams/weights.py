"""The weight vector used to build and score teams, and its file format.

The vector starts with one scoring weight per feature (`features.py`). The coefficients of three prices follow; each
price is a linear function of the round features (`scoring.py`).
"""

from collections.abc import Mapping
from pathlib import Path

import numpy as np
from safetensors import SafetensorError
from safetensors.numpy import load

from allocenv.core import Array
from allocenv.problems.task.columns import Columns
from allocenv.problems.task.teams.features import BIAS, EXCESS, FEATURES, N_FEATURES
from allocenv.utils.errors import InputError

_columns = Columns(FEATURES)

TRAVEL_PRICE = _columns.add("price of travelling a tenth of the horizon, in mean entity costs")
TRAVEL_PRICE_X_PRESSURE = _columns.add("the same x pressure")
TRAVEL_PRICE_X_LOAD = _columns.add("the same x load")

OPPORTUNITY_PRICE = _columns.add("price of an entity's savings for other tasks, divided by the number of open slots")
OPPORTUNITY_PRICE_X_PRESSURE = _columns.add("the same x pressure")
OPPORTUNITY_PRICE_X_LOAD = _columns.add("the same x load")

SLOT_TIME_PRICE = _columns.add("price of occupying a slot for a tenth of the horizon while tasks queue, in mean values")
SLOT_TIME_PRICE_X_PRESSURE = _columns.add("the same x pressure")
SLOT_TIME_PRICE_X_LOAD = _columns.add("the same x load")
SLOT_TIME_PRICE_X_QUEUE = _columns.add("the same x unopened tasks per slot")

N_WEIGHTS = len(_columns.descriptions)

TENSOR_SIZES = {"score": N_FEATURES, "prices": SLOT_TIME_PRICE - TRAVEL_PRICE, "slot_time": N_WEIGHTS - SLOT_TIME_PRICE}


def patience_weights(tolerance: float = 0.3, travel_weight: float = 0.0, slot_time: float = 0.0) -> Array:
    """Return the weights [N_WEIGHTS] of the patience rule, which waits until a team is cheap enough.

    Args:
        tolerance: a team is sent if it costs less than (1 + tolerance) times the cover cost of its task.
        travel_weight: the value of the TRAVEL_PRICE weight.
        slot_time: the value of the SLOT_TIME_PRICE weight.
    """
    weights = np.zeros(N_WEIGHTS)
    weights[BIAS] = tolerance
    weights[EXCESS] = -1.0
    weights[TRAVEL_PRICE] = travel_weight
    weights[SLOT_TIME_PRICE] = slot_time
    return weights


def to_tensors(weights: Array) -> dict[str, Array]:
    """Split the weights [N_WEIGHTS] into the named tensors of a file."""
    ends = np.cumsum(list(TENSOR_SIZES.values()))
    parts = np.split(weights, ends[:-1])
    return {name: part.copy() for name, part in zip(TENSOR_SIZES, parts, strict=True)}


def from_tensors(tensors: Mapping[str, Array], source: str = "weights") -> Array:
    """Join named tensors into the weights [N_WEIGHTS]; the inverse of `to_tensors`.

    Raises:
        InputError: a tensor is missing, has the wrong size or is not finite. The message names `source`.
    """
    if tensors.keys() != TENSOR_SIZES.keys():
        raise InputError(source, "tensors", sorted(tensors), ", ".join(sorted(TENSOR_SIZES)))
    for name, size in TENSOR_SIZES.items():
        if np.shape(tensors[name]) != (size,):
            raise InputError(source, f"shape of {name}", np.shape(tensors[name]), f"({size},)")
        if not np.isfinite(tensors[name]).all():
            raise InputError(source, name, "a number that is not finite", "finite numbers")

    return np.concatenate([np.asarray(tensors[name], np.float64) for name in TENSOR_SIZES])


def read_weights(path: Path) -> Array:
    """Read the weights [N_WEIGHTS] from a safetensors file. Raises InputError if it is missing or damaged."""
    if not path.is_file():
        raise InputError(str(path), "the file", None, "the weights of a linear policy (safetensors)")

    try:
        tensors = load(path.read_bytes())
    except (SafetensorError, KeyError) as error:
        raise InputError(str(path), "the file", str(error), "safetensors") from None
    return from_tensors(tensors, str(path))


def pretrained_path(preset: str) -> Path:
    """Return the file with the weights that `allocenv train task/teams_PRESET` has found."""
    return Path(__file__).with_name(f"{preset}.safetensors")


def pretrained_weights(preset: str) -> Array:
    """Return a preset's pretrained weights [N_WEIGHTS]."""
    return read_weights(pretrained_path(preset))
