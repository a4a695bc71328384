"""The classes and pickles that a config names. Those that came with it are refused, unless the user trusts them."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from allocenv.agents.config.errors import ConfigError
from allocenv.agents.config.overrides import flatten_tables, parse_assignments
from allocenv.agents.config.toml import read_toml
from allocenv.agents.files import formats
from allocenv.agents.files.stored_code import untrusted_file
from allocenv.utils.code.imports import is_import_path
from allocenv.utils.code.trust import is_code_trusted

_ADVICE = "If you trust it, write `allocenv --trust-code COMMAND`, or in Python `with allocenv.trust_code():`"


def read_config_file(file: Path) -> dict[str, Any]:
    """Return the tables of a config file. Raises InputError if it is not TOML, or fails `validate_imports`.

    A complete config, such as a run has stored, comes in the present format.
    """
    tables = read_toml(file)
    if tables.get("inherit") is False:
        tables = formats.CONFIG.upgraded(tables, str(file), ConfigError)

    validate_imports(tables, file)
    return tables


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
                statement = f"{key}: found {path!r}, which would run the code in {code_file}. {_ADVICE}"
                raise ConfigError.saying(str(file), statement)


def validate_init(init: str | None, source: str, overrides: Mapping[str, Any]) -> None:
    """Raise ConfigError if the config file `source`, and not one of the user's overrides, starts from a pickle."""
    if Path(init or "").suffix == ".zip" and "init" not in overrides and not is_code_trusted():
        raise ConfigError.saying(source, f"init: found {init!r}, whose pickles can run any code. {_ADVICE}")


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
