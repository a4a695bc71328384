"""The integer types of indices in kernels."""

from collections.abc import Callable
from typing import SupportsInt, cast

import numpy as np

#: Converts an int32 or a literal to the int64 that `range` yields. Numba recompiles a function for each argument type,
#: and treats each literal as a separate type. `int` does not help, because in numba it preserves the width.
as_index = cast(Callable[[SupportsInt], int], np.int64)

#: Marks an index as not negative. Numba otherwise tests at each access whether it counts from the end, which matters in
#: the hottest loops. Do no arithmetic with the result: in NumPy, adding a signed integer gives a float.
unsigned = cast(Callable[[SupportsInt], int], np.uint64)
