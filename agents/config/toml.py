"""Reading and writing TOML."""

import os
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import tomli_w

from allocenv.agents.config.errors import ConfigError
from allocenv.utils.files.io import read_text


def read_toml(path: Path) -> dict[str, Any]:
    """Return the tables of a TOML file.

    Raises:
        InputError: the file cannot be read or is not TOML.
    """
    text = read_text(path)
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise ConfigError(str(path), "the file", "lists within lists", "less deep nesting") from None
    except ValueError as error:
        raise ConfigError.saying(str(path), f"this is not valid TOML: {error}") from None


def parse_toml(text: str) -> dict[str, Any]:
    """Return the tables of a document that `format_toml` has written."""
    return tomllib.loads(text)


def format_toml(tables: Mapping[str, Any]) -> str:
    """Return nested tables as a TOML document. Entries that are None are left out, because TOML has no null."""
    return tomli_w.dumps(_without_none(tables))


def parse_value(text: str) -> Any:
    """Parse a TOML literal, such as `1e-4` or `[1, 2]`. Raises ValueError if the text is not valid TOML."""
    return tomllib.loads(f"value = {text}")["value"]


def format_value(value: object) -> str:
    """Return a value as a TOML literal on one line; the inverse of `parse_value`."""
    # tomli-w would spread lists and tables over several lines.
    if isinstance(value, list | tuple):
        items = [format_value(item) for item in value]
        return "[" + ", ".join(items) + "]"
    if isinstance(value, Mapping):
        entries = [f"{format_value(key)} = {format_value(item)}" for key, item in value.items()]
        return "{" + ", ".join(entries) + "}"

    line = tomli_w.dumps({"value": os.fspath(value) if isinstance(value, os.PathLike) else value})
    return line.removeprefix("value = ").rstrip("\n")


def _without_none(table: Mapping[str, Any]) -> dict[str, Any]:
    entries = {}
    for key, value in table.items():
        if isinstance(value, Mapping):
            entries[key] = _without_none(value)
        elif value is not None:
            entries[key] = value
    return entries
