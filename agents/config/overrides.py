"""Changes to a config: `--set key=value` on the command line, or a dictionary in Python.

A dotted key such as `train.learning_rate` names an entry of a nested table.
"""

import os
import re
from collections.abc import Iterable, Mapping
from typing import Any

import numpy as np

from allocenv.agents.config.errors import ConfigError
from allocenv.agents.config.toml import format_value, parse_value
from allocenv.utils.imports import import_path


def parse_assignments(assignments: Iterable[str]) -> dict[str, Any]:
    """Parse `key=value` strings into a dictionary. A value that is not a TOML literal is kept as a string.

    Raises:
        ConfigError: an assignment has no key or no equals sign.
    """
    values = {}
    for assignment in assignments:
        key, equals_sign, literal = assignment.partition("=")
        key = key.strip()
        if not equals_sign or not key:
            raise ConfigError.saying(
                "--set", f"expected key=value, such as train.learning_rate=1e-4; got {assignment!r}"
            )

        try:
            values[key] = parse_value(literal)
        except (ValueError, RecursionError):
            values[key] = literal.strip()
    return values


def format_assignments(values: Mapping[str, Any]) -> tuple[str, ...]:
    """Return a `key=value` string for each entry; the inverse of `parse_assignments`."""
    return tuple(f"{key}={format_value(value)}" for key, value in values.items())


def apply_override(tables: dict[str, Any], dotted_key: str, value: object) -> None:
    """Set one entry of a config in place. A dictionary for a whole table, such as `train`, is merged into it.

    Raises:
        ConfigError: a parent of the key is not a table.
    """
    *parent_keys, key = dotted_key.split(".")

    table = tables
    for parent_key in parent_keys:
        table = table.setdefault(parent_key, {})
        if not isinstance(table, dict):
            raise ConfigError.saying(dotted_key, f"expected `{parent_key}` to be a table, but it is {table!r}")

    is_top_level_table = not parent_keys and isinstance(table.get(key), dict)
    if is_top_level_table and isinstance(value, dict):
        table[key] = table[key] | value
    else:
        table[key] = value


def is_overridden(field: str, overrides: Mapping[str, Any]) -> bool:
    """Return whether the overrides have set a field such as `train.n_envs` or `params.sizes[0]`, or a part of it."""
    path = re.split(r"[.\[]", field)
    key_paths = [key.split(".") for key in flatten_tables(overrides)]
    return any(path[: len(key_path)] == key_path[: len(path)] for key_path in key_paths)


def to_plain(value: object) -> Any:
    """Return a copy of a value in its config-file form: classes become `module:Class`, and paths become strings."""
    if isinstance(value, Mapping):
        return {key: to_plain(entry) for key, entry in value.items()}
    if type(value) is list:
        return [to_plain(item) for item in value]
    if type(value) is tuple:  # exact type check: NamedTuples are left unchanged
        return tuple(to_plain(item) for item in value)
    if isinstance(value, type):
        return import_path(value)
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    if isinstance(value, np.generic):
        return value.item()
    return value


def flatten_tables(tables: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Flatten nested tables into a dictionary with dotted keys, dropping None values."""
    entries = {}
    for key, value in tables.items():
        if isinstance(value, Mapping):
            entries.update(flatten_tables(value, f"{prefix}{key}."))
        elif value is not None:
            entries[f"{prefix}{key}"] = value
    return entries
