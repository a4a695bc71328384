"""TODO."""

from typing import (
    TYPE_CHECKING,
    Any,
    TypeAlias,
)

import numpy as np
from numpy.typing import NDArray

if TYPE_CHECKING:
    pass


IntArray = NDArray[np.int32]
LongArray = NDArray[np.int64]
FloatArray = NDArray[np.float32]
BoolArray = NDArray[np.bool_]
Array = NDArray[Any]

State: TypeAlias = Any  # a problem's own NamedTuple of arrays; contains a ResourceState
Instance: TypeAlias = Any  # a problem's own description of one concrete situation
