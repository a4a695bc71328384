"""The objectives of all instances of a test set as one short string, for JSON files."""

import base64
import zlib

import numpy as np

from allocenv.core import Array

_STORED_TYPE = "<f4"  # seven digits are enough for an interval; means are stored apart, in full


def pack(objectives: Array) -> str:
    """Return the objectives [I] as text: little-endian float32, compressed by zlib, in Base64."""
    return base64.b64encode(zlib.compress(objectives.astype(_STORED_TYPE).tobytes())).decode()


def unpack(text: str) -> Array:
    """Return the objectives [I] that `pack` was given."""
    return np.frombuffer(zlib.decompress(base64.b64decode(text)), _STORED_TYPE).astype(np.float64)
