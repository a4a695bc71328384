"""The classes that a config names. Those that came with it are refused, unless the user trusts them."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from allocenv.agents.config.errors import ConfigError
from allocenv.agents.config.overrides import flatten_tables, format_assignments, parse_assignments
from allocenv.agents.config.toml import read_toml
from allocenv.agents.files import formats
from allocenv.agents.files.runs import is_run
from allocenv.agents.files.stored_code import untrusted_file
from allocenv.utils.code.imports import is_import_path
from allocenv.utils.code.trust import is_code_trusted
from allocenv.utils.display.log import warn_once

_STORED_KEYS = {"name", "seed", "train", "agent_params"}
TRUST_ADVICE = "If you trust it, write `allocenv --trust-code COMMAND`, or in Python `with allocenv.trust_code():`"


def read_config_file(file: Path) -> dict[str, Any]:
    """Return the tables of a config file. Raises InputError if it is not TOML, or fails `validate_imports`.

    A config that allocenv has stored comes in the present format. Before 0.18 that had no number, but it had all of
    `_STORED_KEYS`. Any other file is written by hand, and means what it would as a dictionary.
    """
    tables = read_toml(file)
    is_unnumbered = formats.CONFIG.key not in tables
    if tables.get("inherit") is not False or (is_unnumbered and not tables.keys() >= _STORED_KEYS):
        validate_imports(tables, file)
        return tables

    given_keys = set(flatten_tables(tables))
    tables = upgraded_config(tables, file)
    added = {key: value for key, value in flatten_tables(tables).items() if key not in given_keys}
    if added and is_unnumbered and not is_run(file.parent):
        warn_once(
            f"Note: {file} looks like a config that allocenv stored before 0.18, so it keeps "
            f"{', '.join(format_assignments(added))}. For today's defaults, begin it with "
            f"{formats.CONFIG.key} = {formats.CONFIG.number}."
        )
    return tables


def upgraded_config(tables: Mapping[str, Any], file: Path) -> dict[str, Any]:
    """Return a stored config in the present format. A migration may import its problem, so that is checked first."""
    validate_imports(tables, file)
    return formats.CONFIG.upgraded(tables, str(file), ConfigError)


def validate_imports(tables: Mapping[str, Any], file: Path) -> None:
    """Raise ConfigError if a config names a module within its run folder, or in a package around its file.

    Args:
        tables: the config. All its texts are checked now, although some classes are imported only when they are used.
        file: the config file or the model card that holds it.
    """
    if is_code_trusted():
        return

    for key, value in flatten_tables(tables).items():
        for path in import_paths(value):
            code_file = untrusted_file(path.partition(":")[0], file)
            if code_file is not None:
                statement = f"{key}: found {path!r}, which would run the code in {code_file}. {TRUST_ADVICE}"
                raise ConfigError.saying(str(file), statement)


def import_paths(value: object) -> Iterator[str]:
    """Yield each `module:Class` in a value, also within a config's name `PROBLEM/AGENT` or an override `key=value`."""
    if isinstance(value, Mapping):
        yield from import_paths(list(value.values()))
    elif isinstance(value, list | tuple):
        for item in value:
            yield from import_paths(item)
    elif isinstance(value, str):
        yield from filter(is_import_path, value.split("/"))
        if value.lstrip().find("=") > 0:
            yield from import_paths(parse_assignments([value]))
