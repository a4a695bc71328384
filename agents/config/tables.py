"""Conversion of a config's tables into dataclasses. msgspec checks the types and ranges of the values."""

import dataclasses
from collections.abc import Mapping
from functools import cache
from typing import Any

from allocenv.agents.config.errors import ConfigError
from allocenv.utils.code.type_hints import hints_of
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.validation import convert


def get_table(tables: Mapping[str, Any], name: str, source: str) -> Mapping[str, Any]:
    """Return a top-level table of a config, or an empty one. Raises ConfigError if the entry is not a table."""
    table = tables.get(name, {})
    if not isinstance(table, Mapping):
        raise ConfigError(source, name, table, f"a table [{name}]")
    return table


NO_KEY = {"is_key": False}  # the metadata of a field that no file may set


def read_table[T](table: Mapping[str, Any], table_class: type[T], source: str, table_name: str) -> T:
    """Return a table as a dataclass.

    Args:
        table: the entries.
        table_class: a dataclass with a field for each allowed key.
        source: the config's file name, shown in error messages.
        table_name: the table's dotted key, shown in error messages.

    Raises:
        ConfigError: a key is unknown, or a value has the wrong type or is out of range.
    """
    validate_keys(table, table_class, source, table_name)
    checked = read_value(dict(table), _reading_class(table_class), source, table_name)
    result: T = checked.result
    return result


@cache
def _reading_class(table_class: type[Any]) -> type[Any]:
    """Return a dataclass with the same keys, which builds the table. msgspec would evaluate a user's annotations."""
    hints = hints_of(table_class)
    fields = [
        (field.name, hints[field.name], dataclasses.field(default=field.default, default_factory=field.default_factory))
        for field in dataclasses.fields(table_class)
        if field.init
    ]

    def build(checked: Any) -> None:
        checked.result = table_class(**vars(checked))

    return dataclasses.make_dataclass(table_class.__name__, fields, namespace={"__post_init__": build}, kw_only=True)


def read_value[T](value: object, value_type: type[T], source: str, dotted_key: str) -> T:
    """Return one entry as the given type. Raises ConfigError if it has another type or is out of range."""
    return convert(value, value_type, source, dotted_key, error_class=ConfigError)


def validate_keys(table: Mapping[str, Any], table_class: type[Any], source: str, table_name: str = "") -> None:
    """Raise ConfigError, with a spelling hint, if a key is not an argument of the dataclass."""
    fields = dataclasses.fields(table_class)
    known_keys = sorted(field.name for field in fields if field.init and field.metadata != NO_KEY)

    for key in table:
        if key not in known_keys:
            dotted_key = f"{table_name}.{key}" if table_name else key
            statement = f"there is no key {dotted_key}{did_you_mean(key, known_keys)}"
            raise ConfigError.saying(source, f"{statement}. Choose from {', '.join(known_keys)}", field=dotted_key)


def validate_no_lost_none(table: Mapping[str, Any], defaults: Mapping[str, Any], source: str, table_name: str) -> None:
    """Raise ConfigError if an entry is None although its default is not. TOML has no null, so a run would lose it."""
    for key, value in table.items():
        if isinstance(value, Mapping):
            validate_no_lost_none(value, {}, source, f"{table_name}.{key}")
        elif value is None and (key not in defaults or defaults[key] is not None):
            expected = (
                "another value, since a run cannot store None; leave it out, or make it the default in a subclass"
            )
            raise ConfigError(source, f"{table_name}.{key}", None, expected)
