"""The state of one episode as bytes, so that a batch can copy, compare and save it like any other array.

The bytes are a line of JSON with the form, dtype and shape of each value, and then the values. So each comes back at
its own size, and a checkpoint needs no pickle. What would not come back exactly as it was is refused.
"""

import json
import math
from collections.abc import Iterator, Sequence
from dataclasses import fields, is_dataclass
from functools import lru_cache
from itertools import combinations
from operator import attrgetter
from typing import Any

import numpy as np

from allocenv.core.types import Array
from allocenv.utils.errors import UserError

#: A value's form, dtype and shape. The forms are letters, so that a change of form needs no more room.
type _Layout = tuple[tuple[str, np.dtype[Any], tuple[int, ...]], ...]

_PYTHON = "p"
_SCALAR = "s"  # a scalar of NumPy
_ARRAY_FORMS = {  # by whether the array is in Fortran's order, and whether it can be written
    (False, True): "C",
    (True, True): "F",
    (False, False): "c",
    (True, False): "f",
}
_PYTHON_TYPES = (bool, int, float, complex, str)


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

        members = dict(_members(example))
        self.names = [name for name, member in members.items() if not _field_names(member.__class__)]
        self._getters = [attrgetter(name) for name in self.names]
        self._inner_classes = {name: type(member) for name, member in members.items() if name not in self.names}

    def values(self, state: Any) -> list[Any]:
        """Return a state's values, in the order of `names`."""
        return [get(state) for get in self._getters]

    def pack(self, state: Any) -> bytes:
        """Return a state's bytes. Raises UserError, with the name of the field, if they would lose anything."""
        self._validate_records(state)
        values = self.values(state)

        layout = []
        chunks = []
        for name, value in zip(self.names, values, strict=True):
            form, array = self._as_array(name, value)
            layout.append((form, array.dtype, array.shape))
            chunks.append(array.tobytes("F" if form in "Ff" else "C"))

        self._validate_separate(values)
        return b"".join([_write_header(tuple(layout)), *chunks])

    def unpack(self, packed: bytes) -> Any:
        """Return a new state from the result of `pack`, which may be followed by padding."""
        values = []
        for form, dtype, shape, offset in _read_header(packed[: packed.index(b"\n") + 1]):
            array = np.ndarray(shape, dtype, packed, offset, order="F" if form in "Ff" else "C")
            if form == _PYTHON:
                values.append(array.item())
            elif form == _SCALAR:
                values.append(array[()])
            else:
                values.append(array.copy("K"))
                if form.islower():
                    values[-1].flags.writeable = False
        return self.build(values)

    def copy(self, state: Any) -> Any:
        """Return a state that shares no array with this one, apart from those that cannot be written."""
        self._validate_records(state)
        return self.build([value.copy("K") if _is_writeable(value) else value for value in self.values(state)])

    def build(self, values: list[Any]) -> Any:
        """Return a state with these values, in the order of `names`."""
        if not self._inner_classes:
            return _record_like(self.example, self.names, values)
        return _build_like(self.example, iter(values))

    def _as_array(self, name: str, value: Any) -> tuple[str, Array]:
        """Return a value's form, and the value as an array."""
        kind = type(value)
        if kind is np.ndarray and value.dtype.kind not in "OVT":
            return _ARRAY_FORMS[value.flags.fnc, value.flags.writeable], value

        if kind in _PYTHON_TYPES or isinstance(value, np.generic):
            array = np.asarray(value)
            if array.dtype.kind not in "OV" and (array.dtype.kind not in "US" or array.item() == value):
                return _PYTHON if kind in _PYTHON_TYPES else _SCALAR, array

        found = f"dtype {value.dtype}" if kind is np.ndarray else kind.__name__
        if kind in _PYTHON_TYPES:
            found += " that no array can hold"
        elif kind is not np.ndarray and isinstance(value, (np.ndarray, *_PYTHON_TYPES)):
            found += ", whose class would be lost. Store a plain one"
        raise UserError(f"{self.owner}: expected the state's `{name}` to be an array or a number, got {found}.")

    def _validate_records(self, state: Any) -> None:
        self._validate_record(state, type(self.example), "")

        names_by_id: dict[int, str] = {}
        for name, record_class in self._inner_classes.items():
            record = attrgetter(name)(state)
            self._validate_record(record, record_class, f"{name}.")
            if not isinstance(record, tuple) and names_by_id.setdefault(id(record), name) != name:
                raise self._shared(names_by_id[id(record)], name)

    def _validate_record(self, record: Any, record_class: Any, prefix: str) -> None:
        if type(record) is not record_class:
            subject = f"the state's `{prefix[:-1]}`" if prefix else "the state"
            found = f"to be a {record_class.__name__} always, got {type(record).__name__}"
            raise UserError(f"{self.owner}: expected {subject} {found}.")

        field_names = _field_names(record_class)  # type: ignore[arg-type]
        for name in (*getattr(record, "__dict__", ()), *_other_slots(record_class)):  # type: ignore[arg-type]
            if name not in field_names and hasattr(record, name):
                lost = f"the state's `{prefix}{name}` is not a field, and would be lost"
                raise UserError(f"{self.owner}: {lost}. Declare it in {record_class.__name__}, with a type.")

    def _validate_separate(self, values: list[Any]) -> None:
        """Raise UserError if writing to one array would change another, which their copies would not repeat."""
        arrays = [value for value in values if type(value) is np.ndarray]
        owners = {id(array if array.base is None else array.base) for array in arrays}
        if len(owners) == len(arrays) and all(array.base is None or _owns_data(array.base) for array in arrays):
            return

        named_arrays = [pair for pair in zip(self.names, values, strict=True) if type(pair[1]) is np.ndarray]
        for (name, array), (other_name, other) in combinations(named_arrays, 2):
            if (array.flags.writeable or other.flags.writeable) and np.shares_memory(array, other):
                raise self._shared(name, other_name)

    def _shared(self, name: str, other_name: str) -> UserError:
        found = f"the state's `{name}` and `{other_name}` share memory, but would come back as separate copies"
        return UserError(f"{self.owner}: {found}. Copy one of them, or keep only one and derive the other from it.")


def _is_writeable(value: object) -> bool:
    return type(value) is np.ndarray and value.flags.writeable


def _owns_data(base: object) -> bool:
    return isinstance(base, np.ndarray) and base.flags.owndata


def _build_like(example: Any, values: Iterator[Any]) -> Any:
    names = _field_names(example.__class__)
    if not names:
        return next(values)
    return _record_like(example, names, [_build_like(getattr(example, name), values) for name in names])


def _record_like(example: Any, names: Sequence[str], members: Sequence[Any]) -> Any:
    if isinstance(example, tuple):
        return tuple.__new__(type(example), members)

    record = object.__new__(type(example))  # a `__post_init__` would start the episode again
    for name, member in zip(names, members, strict=True):
        object.__setattr__(record, name, member)
    return record


def _members(record: Any, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the dotted name of each value and each inner record, with that member."""
    for name in _field_names(record.__class__):
        member = getattr(record, name)
        yield prefix + name, member
        yield from _members(member, f"{prefix}{name}.")


@lru_cache
def _field_names(cls: Any) -> tuple[str, ...]:
    return tuple(field.name for field in fields(cls)) if is_dataclass(cls) else getattr(cls, "_fields", ())


@lru_cache
def _other_slots(cls: type) -> tuple[str, ...]:
    slots = (slot for base in cls.__mro__ for slot in vars(base).get("__slots__", ()))
    return tuple(slot for slot in slots if slot not in (*_field_names(cls), "__dict__", "__weakref__"))


@lru_cache(maxsize=1024)
def _write_header(layout: _Layout) -> bytes:
    return json.dumps([(form, dtype.str, shape) for form, dtype, shape in layout]).encode() + b"\n"


@lru_cache(maxsize=1024)
def _read_header(header: bytes) -> list[tuple[str, np.dtype[Any], tuple[int, ...], int]]:
    """Return the form, the dtype, the shape and the offset of each value."""
    entries = []
    offset = len(header)
    for form, dtype, shape in json.loads(header):
        entries.append((form, np.dtype(dtype), tuple(shape), offset))
        offset += np.dtype(dtype).itemsize * math.prod(shape)
    return entries
