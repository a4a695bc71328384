"""One integer type for all indices in kernels."""

from collections.abc import Callable
from typing import SupportsInt, cast

import numpy as np

#: Converts an int32 or a literal to the int64 that `range` yields. Numba compiles a function anew for each type of
#: argument, and each literal is a type of its own. `int` does not help, because numba lets it keep the width.
as_index = cast(Callable[[SupportsInt], int], np.int64)
