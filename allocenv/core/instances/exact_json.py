"""Records of arrays as JSON values, from which they come back exactly: with the same types, and so the same hash.

A record is a dataclass or a named tuple. It becomes an object with its fields, and with its class's name under `$type`.
"""

from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from typing import Any, get_args

import numpy as np

from allocenv.utils.code.type_hints import alternatives, hints_of

TYPE = "$type"


def to_json(value: Any) -> Any:
    """Return the JSON value of a record, an array, a number, a text, or a collection of these."""
    if isinstance(value, np.ndarray | np.generic):
        return {TYPE: "array", "dtype": value.dtype.name, "shape": value.shape, "values": value.tolist()}
    if names := _field_names(type(value)):
        return {TYPE: type(value).__name__} | {name: to_json(getattr(value, name)) for name in names}
    if isinstance(value, Mapping):
        return {TYPE: "mapping", "values": to_json(tuple(value.items()))}
    if isinstance(value, set | frozenset):
        return {TYPE: "set", "values": to_json(sorted(value))}
    if isinstance(value, list | tuple):
        return [to_json(item) for item in value]
    return value


def from_json(value: Any, classes: Mapping[str, type]) -> Any:
    """Return what `to_json` was given, with tuples for lists. Only these classes are built, and nothing is imported.

    Raises:
        KeyError, TypeError, ValueError: the value was not written from these classes.
    """
    if isinstance(value, list):
        return tuple(from_json(item, classes) for item in value)
    if not isinstance(value, dict):
        return value

    if value[TYPE] == "array":
        array = np.array(value["values"], value["dtype"]).reshape(value["shape"])
        return array if array.ndim else array[()]
    if value[TYPE] == "mapping":
        return dict(from_json(value["values"], classes))
    if value[TYPE] == "set":
        return frozenset(from_json(value["values"], classes))
    return classes[value[TYPE]](**{name: from_json(entry, classes) for name, entry in value.items() if name != TYPE})


def record_classes(annotation: Any) -> dict[str, type]:
    """Return, by name, the classes of all records that a value of this type may hold."""
    classes = {}
    pending = [annotation]
    while pending:
        for current in alternatives(pending.pop()):
            pending += get_args(current)
            if _field_names(current) and current.__name__ not in classes:
                classes[current.__name__] = current
                pending += hints_of(current).values()
    return classes


def _field_names(annotation: Any) -> list[str]:
    """Return the arguments of a record's class; none for any other type."""
    if is_dataclass(annotation):
        return [field.name for field in fields(annotation) if field.init]
    return list(getattr(annotation, "_fields", ()))
