"""Load numeric data from untrusted pickles without running their code."""

import io
import pickle
from collections.abc import Mapping
from typing import Any

import numpy as np

type AllowedGlobals = Mapping[tuple[str, str], object]  # (module, name) in the pickle -> what to use for it


class Placeholder:
    """A stand-in for a class in a pickle. It stores the object's attributes and does nothing else."""

    def __init__(self, *arguments: object) -> None:
        pass

    def __setstate__(self, state: object) -> None:
        if isinstance(state, dict):
            vars(self).update(state)


NUMPY_ARRAYS: AllowedGlobals = {
    ("numpy", "ndarray"): np.ndarray,
    ("numpy", "dtype"): np.dtype,
    ("numpy.core.multiarray", "_reconstruct"): np.empty(0).__reduce__()[0],  # its module differs between versions
}


def load_pickle(content: bytes, allowed: AllowedGlobals) -> Any:
    """Return the data in a pickle. Raises UnpicklingError if it names a class or a function that is not allowed."""
    return _RestrictedUnpickler(io.BytesIO(content), allowed).load()


class _RestrictedUnpickler(pickle.Unpickler):
    def __init__(self, file: io.BytesIO, allowed: AllowedGlobals) -> None:
        super().__init__(file)
        self.allowed = allowed

    def find_class(self, module: str, name: str) -> object:
        if (module, name) not in self.allowed:
            raise pickle.UnpicklingError(f"Expected numbers, got {module}.{name}.")
        return self.allowed[module, name]
