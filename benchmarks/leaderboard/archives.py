"""The `.npz` archives in which the package holds the objectives of single instances."""

import io
from collections.abc import Mapping

import numpy as np
from numpy.typing import ArrayLike

STORED_TYPE = "<f4"  # seven digits are enough for an interval; the means are stored in full, as JSON


def to_npz(arrays: Mapping[str, ArrayLike]) -> bytes:
    """Return an archive of the arrays. The same content gives the same bytes, so git sees only real changes."""
    archive = io.BytesIO()
    np.savez_compressed(archive, **{name: np.asarray(arrays[name], STORED_TYPE) for name in sorted(arrays)})
    return archive.getvalue()
