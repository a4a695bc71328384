"""A single integer type for all indices in kernels."""

from collections.abc import Callable
from typing import SupportsInt, cast

import numpy as np

#: Converts an int32 or a literal to the int64 that `range` yields. Numba recompiles a function for each argument type,
#: and treats each literal as a separate type. `int` does not help, because in numba it preserves the width.
as_index = cast(Callable[[SupportsInt], int], np.int64)
