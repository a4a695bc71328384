"""The scales of the features that both modes share."""

import numpy as np

from allocenv.core import Array
from allocenv.jit import kernel

# The values at which the logarithmic scales reach 1
MAX_PAGES = 64.0
MAX_COUNT = 16.0
MAX_REQUESTS = 4096.0
MAX_TURNOVERS = 64.0
MIN_TURNOVERS = 1 / 64  # the resolution of the scale of turnovers


@kernel
def squash(value: float, unit: float) -> float:
    """Return value / (|value| + unit), which is between -1 and 1."""
    return value / (abs(value) + unit)


def log_scale_all(values: Array, maximum: float) -> Array:
    """Return log(1 + value) / log(1 + maximum) for each value, at most 1."""
    scaled: Array = np.minimum(np.log1p(values) / np.log1p(maximum), 1.0)
    return scaled
