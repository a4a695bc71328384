"""TODO."""

from collections.abc import Callable, Mapping
from typing import Any

import numpy as np

from allocenv.core import Array, BoolArray


class _Keys(dict[str, str]):
    """Cache of metric -> key in `info`, which is looked up in every step."""

    def __missing__(self, metric: str) -> str:
        self[metric] = key = f"metrics/{metric}"
        return key


_KEYS = _Keys()


def metric_infos(metrics: Mapping[str, float]) -> dict[str, Any]:
    """Return the metrics of one instance under their keys in `info`: `metrics/objective` and so on, float64."""
    return {_KEYS[metric]: np.float64(value) for metric, value in metrics.items()}


def vector_metric_infos(metrics: Callable[[int], Mapping[str, float]], rows: BoolArray) -> dict[str, Array]:
    """Return the metrics of these rows [B] as the `infos` of a vector environment: arrays [B], and masks `_KEY`."""
    infos: dict[str, Array] = {}
    for b in np.flatnonzero(rows).tolist():
        for key, value in metric_infos(metrics(b)).items():
            infos.setdefault(key, np.zeros(len(rows)))[b] = value
    return infos | {f"_{key}": rows.copy() for key in infos}
