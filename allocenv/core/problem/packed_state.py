"""The state of one episode as bytes, so that a batch can copy, compare and save it like any other array.

The bytes are a line of JSON with the dtype and shape of each value, and then the values. So each comes back at its own
size, and a checkpoint needs no pickle.
"""

import json
import math
from collections.abc import Iterator
from dataclasses import fields, is_dataclass
from functools import lru_cache
from operator import attrgetter
from typing import Any, TypeAlias

import numpy as np

from allocenv.core.types import Array
from allocenv.utils.errors import UserError

_Layout: TypeAlias = tuple[tuple[np.dtype[Any], tuple[int, ...]], ...]
_VALUE_TYPES = (np.ndarray, np.generic, int, float, str)


class StatePacker:
    """Packs and unpacks states that have the same classes and fields as an example.

    Args:
        example: a dataclass or NamedTuple of arrays, numbers, strings and further such records.
        owner: the name of the problem, for messages.

    Attributes:
        names: the dotted name of each value.
    """

    def __init__(self, example: Any, owner: str) -> None:
        if not _field_names(example.__class__):
            found = type(example).__name__
            raise UserError(f"{owner}.start: expected it to return a dataclass or NamedTuple with fields, got {found}.")

        self.example = example
        self.owner = owner
        self.names = list(_value_names(example))
        self._getters = [attrgetter(name) for name in self.names]

    def values(self, state: Any) -> list[Array]:
        """Return each value as an array. Raises UserError if the state holds anything that would be lost."""
        for name in getattr(state, "__dict__", ()):
            if name not in _field_names(state.__class__):
                advice = f"Declare it in {type(state).__name__}, with a type"
                raise UserError(f"{self.owner}: the state's `{name}` is not a field, and would be lost. {advice}.")

        arrays = []
        for name, get in zip(self.names, self._getters, strict=True):
            value = get(state)
            if not isinstance(value, _VALUE_TYPES) or (array := np.asarray(value)).dtype.kind in "OV":
                found = f"dtype {value.dtype}" if isinstance(value, np.ndarray) else type(value).__name__
                raise UserError(f"{self.owner}: expected the state's `{name}` to be an array or a number, got {found}.")
            arrays.append(array)
        return arrays

    def pack(self, state: Any) -> bytes:
        """Return a state's bytes."""
        arrays = self.values(state)
        header = _write_header(tuple((array.dtype, array.shape) for array in arrays))
        return b"".join([header, *(array.tobytes() for array in arrays)])

    def unpack(self, packed: bytes) -> Any:
        """Return a new state from the result of `pack`, which may be followed by padding."""
        offset = packed.index(b"\n") + 1

        values = []
        for dtype, shape in _read_header(packed[:offset]):
            array = np.frombuffer(packed, dtype, math.prod(shape), offset)
            values.append(array.reshape(shape).copy() if shape else array.item())
            offset += array.nbytes
        return self.build(values)

    def build(self, values: list[Any]) -> Any:
        """Return a state with these values, in the order of `names`."""
        return _build_like(self.example, iter(values))


def _build_like(example: Any, values: Iterator[Any]) -> Any:
    names = _field_names(example.__class__)
    if not names:
        return next(values)

    members = [_build_like(getattr(example, name), values) for name in names]
    if isinstance(example, tuple):
        return type(example)(*members)

    record = object.__new__(type(example))  # a `__post_init__` would start the episode again
    for name, member in zip(names, members, strict=True):
        object.__setattr__(record, name, member)
    return record


def _value_names(record: Any, prefix: str = "") -> Iterator[str]:
    for name in _field_names(record.__class__):
        member = getattr(record, name)
        if _field_names(member.__class__):
            yield from _value_names(member, f"{prefix}{name}.")
        else:
            yield prefix + name


@lru_cache
def _field_names(cls: Any) -> tuple[str, ...]:
    return tuple(field.name for field in fields(cls)) if is_dataclass(cls) else getattr(cls, "_fields", ())


@lru_cache(maxsize=1024)
def _write_header(layout: _Layout) -> bytes:
    return json.dumps([(dtype.str, shape) for dtype, shape in layout]).encode() + b"\n"


@lru_cache(maxsize=1024)
def _read_header(header: bytes) -> _Layout:
    return tuple((np.dtype(dtype), tuple(shape)) for dtype, shape in json.loads(header))
