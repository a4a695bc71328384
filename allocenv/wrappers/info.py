"""A problem's metrics as entries of an environment's `info`.

Infos are flat and hold NumPy values, so that every tool can stack them: Gymnasium's vector environments build an array
per key, and TorchRL builds a tensor. Flags are 0-d arrays, because Gymnasium would store other NumPy booleans
as objects.
"""

from collections.abc import Mapping
from functools import cache
from typing import Any

import numpy as np

from allocenv.core import Array, BoolArray
from allocenv.core.batch import Batch
from allocenv.core.reporting.score import ObjectiveLabel

type Info = dict[str, Any]


def metric_infos(metrics: Mapping[str, float], label: ObjectiveLabel) -> Info:
    """Return the metrics of one instance as float64 under their keys. `metrics/objective` gets its natural sign."""
    return {_info_key(name): np.float64(value) for name, value in label.convert(metrics).items()}


def vector_metric_infos(batch: Batch, row_mask: BoolArray) -> dict[str, Array]:
    """Return the metrics of the rows in `row_mask`, [B], as entries of a vector environment's `infos`.

    As Gymnasium requires, each key holds an array [B], and `_KEY` is the mask of the rows that have a value.
    """
    infos: dict[str, Array] = {}
    for row in np.flatnonzero(row_mask).tolist():
        metrics = batch.problem.metrics(batch.state, row)
        for key, value in metric_infos(metrics, ObjectiveLabel.of(batch.problem)).items():
            infos.setdefault(key, np.zeros(batch.n))[row] = value
            infos.setdefault(f"_{key}", np.zeros(batch.n, np.bool_))[row] = True
    return infos


@cache  # called for every metric in every step
def _info_key(metric_name: str) -> str:
    return f"metrics/{metric_name}"
