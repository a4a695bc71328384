"""What a problem's results depend on: the files that its parameters name, and the key under which they are reused."""

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any

from allocenv.problems.registry import PROBLEMS, built_in, is_user_defined, registrations
from allocenv.utils.code.imports import import_path
from allocenv.utils.code.provenance import code_fingerprint, is_edited_since_import
from allocenv.utils.hashing import checksum, fingerprint


def reuse_key(problem: Any) -> str | None:
    """Return a hash of all that a built-in method's result depends on, apart from the instance and the seed.

    It is None, and no result may be reused, if the user's code has a part in the problem. That can read anything.
    """
    problem_class = type(problem)
    if is_user_defined(problem_class) or registrations(problem_class) or is_edited_since_import():
        return None

    params = {field.name: getattr(problem, field.name) for field in fields(problem)}
    params["source"] = problem.parsed_source.names  # their content is in the instances
    files = {path: checksum(Path(path)) for path, parameter in named_paths(problem).items() if parameter != "source"}
    try:
        return fingerprint((code_fingerprint(), import_path(problem_class), params, files, problem.sizes))
    except TypeError:  # a parameter is an object of the user's
        return None


def named_paths(problem: Any) -> dict[str, str]:
    """Return the user's files and folders that a problem's parameters name, each with the name of its parameter.

    Results depend on these. A text may list several, as `H,ssd.json` does for storage's devices. Apart from `source`,
    built-in parameters name only files, whereas those of a user's class may also name folders.
    """
    params = {field.name: getattr(problem, field.name) for field in fields(problem) if field.name != "source"}
    base = built_in(type(problem))

    paths = {}
    for parameter, value in params.items():
        is_there = os.path.isfile if base and hasattr(PROBLEMS[base], parameter) else os.path.exists
        for path in filter(is_there, _names_in(value)):
            if not Path.cwd().is_relative_to(os.path.realpath(path)):  # "." or "/" is more likely a separator
                paths[path] = parameter
    return paths | dict.fromkeys(problem.parsed_source.paths, "source")


def _names_in(value: object) -> Iterator[str]:
    """Yield every part of a parameter's value that may be a path."""
    if isinstance(value, str | os.PathLike):
        yield os.fspath(value)
        yield from map(str.strip, re.split("[,&]", os.fspath(value)))
    elif isinstance(value, list | tuple | Mapping):
        for entry in value.values() if isinstance(value, Mapping) else value:
            yield from _names_in(entry)
