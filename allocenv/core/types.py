"""Type aliases for arrays, states and instances.

Shapes are written with these axis letters: B rows of a batch, S slots, M items, N bins, V variants, R resources and
K item shapes.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

IntArray = NDArray[np.int32]
LongArray = NDArray[np.int64]
FloatArray = NDArray[np.float32]
BoolArray = NDArray[np.bool_]
Array = NDArray[Any]  # float64, unless a comment says otherwise

# For code that works on any problem. A problem names its own types: `class VM(Problem[Episode, Cluster])`.
State = Any  # a NamedTuple of arrays [B, ...], which may be nested
Instance = Any  # the description of one situation, such as a cluster or a mission
