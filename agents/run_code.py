"""The fingerprint of the code behind a run, by which `train`, `tune`, `benchmark` and `evaluate` notice an edit.

It covers the classes and functions that the config names, and those modules of allocenv's agents, core, wrappers and
problem that the run imports. Our own modules count only within one version of allocenv, where a difference is an edit
to a clone. So an upgrade never decides about stored work.
"""

import re
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from allocenv.agents.config.imports import import_paths
from allocenv.agents.config.overrides import flatten_tables
from allocenv.agents.config.run import RunConfig
from allocenv.agents.registry import agent_class
from allocenv.core.problem.base import definition_times
from allocenv.problems.registry import PROBLEMS, REGISTRY, built_in
from allocenv.utils.code.edited_modules import edited_modules
from allocenv.utils.code.imports import import_object, import_path
from allocenv.utils.code.provenance import library_version
from allocenv.utils.code.source_files import (
    LIBRARY,
    has_source_file,
    imported_files,
    is_own_module,
    modules_fingerprint,
    top_level,
)
from allocenv.utils.code.source_fingerprint import source_fingerprint
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import checksum, fingerprint

#: A hash for each part of the code, by a name such as `my_file:MyNetwork` or `allocenv.problems.vm`. Only the user's
#: parts have a colon. The entry `VERSION` is the version of allocenv; those before 0.17 did not record it.
type Code = dict[str, str]
VERSION = "version"

AGENTS_PACKAGE = "allocenv.agents"
_SHARED_PACKAGES = ("allocenv.core", "allocenv.wrappers")
_WRAPPERS = ("allocenv.wrappers.single", "allocenv.wrappers.vector", "allocenv.wrappers.sb3")

#: Classes of these packages count only if the package is the user's own copy. A run records their versions.
_LIBRARIES = ("allocenv", "torch", "stable_baselines3", "sb3_contrib")

#: The entries of a config that may name code. Any other text with a colon is only a text.
_CODE_KEY = re.compile(
    r"agent|agent_params\.(network|optimizer|algorithm|policy|policy_kwargs(\..+)?)|((train_)?params\.)?source"
)
_VARIANTS_KEY = "agent_params.ppo_variants"
_TRAINING_LOOP = "allocenv.agents.training.loop"

#: This begins the hash of a script's part. Before 0.19, such a hash was taken of bytecode, and had no mark.
_SYNTAX_MARK = "syntax-"

_first_hashes: dict[Hashable, tuple[object, str]] = {}  # holding an object keeps its id from being reused


def code_of(config: RunConfig) -> Code:
    """Return the fingerprint of all code that a config's run depends on."""
    problem_path = import_path(PROBLEMS[config.problem])  # a plugin's problem has a short name
    paths = [problem_path, *_code_paths(flatten_tables(config.to_dict()), config.problem)]
    agent_modules = [base.__module__ for base in agent_class(config.agent).__mro__]

    code = agent_code([*agent_modules, *paths]) | environment_code(config.problem)
    for path in paths:
        code |= _code_at(path)
    return code


def named_code(entries: Mapping[str, Any], problem: str) -> Code:
    """Return the fingerprint of the code that some entries of a config name, which are given by dotted key."""
    code: Code = {}
    for path in _code_paths(entries, problem):
        code |= _code_at(path)
    return code


def agent_code(paths: Iterable[str]) -> Code:
    """Return the fingerprint of that part of allocenv's agents which training and these modules or classes import."""
    return _library_code([_TRAINING_LOOP, *paths], [AGENTS_PACKAGE])


def environment_code(problem: str) -> Code:
    """Return the fingerprint of the part of allocenv that plays a problem's episodes."""
    name = built_in(PROBLEMS[problem])
    if name is None:
        return _library_code(_WRAPPERS, _SHARED_PACKAGES)
    main_problem, _, _ = name.partition("/")
    packages = [*_SHARED_PACKAGES, f"allocenv.problems.{main_problem}"]
    return _library_code([*_WRAPPERS, REGISTRY[name].spec_path], packages)


def changed_parts(recorded: Mapping[str, str], present: Mapping[str, str]) -> list[str]:
    """Return the names of the recorded parts that have been edited or have gone."""
    parts = recorded if is_same_version(recorded, present) else users_code(recorded)
    unknown = _unknown_parts(recorded, present)
    return [name for name, code_hash in parts.items() if present.get(name) != code_hash and name not in unknown]


def warn_of_unknown_edits(folder: Path, recorded: Mapping[str, str], present: Mapping[str, str]) -> None:
    """Warn if stored work goes on with a script that cannot be compared with the one that began it."""
    if parts := ", ".join(_unknown_parts(recorded, present)):
        warn_once(f"Warning: {folder} was stored before version 0.19, so an edit to {parts} cannot be noticed.")


def _unknown_parts(recorded: Mapping[str, str], present: Mapping[str, str]) -> list[str]:
    """Return the names of a script's parts whose two hashes cannot be compared, since one is that of bytecode."""
    both = [name for name in recorded if name in present]
    return [name for name in both if _is_of_syntax(recorded[name]) != _is_of_syntax(present[name])]


def is_same_version(one: Mapping[str, str], other: Mapping[str, str]) -> bool:
    """Return whether two fingerprints were taken with the same version of allocenv."""
    return one.get(VERSION) == other.get(VERSION)


def users_code(code: Mapping[str, str]) -> Code:
    """Return the parts of a fingerprint that the user has written."""
    return {name: code_hash for name, code_hash in code.items() if ":" in name}


def users_modules(code: Mapping[str, str]) -> dict[str, str]:
    """Return the file of each module behind the user's parts, by its name. It is relative to where Python finds it."""
    files = imported_files([part.partition(":")[0] for part in users_code(code)])
    return {
        name: name.replace(".", "/") + ("/__init__.py" if file.path.stem == "__init__" else file.path.suffix)
        for name, file in sorted(files.items())
        if is_own_module(name)
    }


def experiment_keys(recipes: Sequence[Hashable], codes: Sequence[Mapping[str, str]]) -> list[Hashable]:
    """Return a key for each run, which is equal for those with the same recipe and no edit of the code between them."""
    codes = [_updated(code, codes) for code in codes]
    codes_by_recipe = defaultdict(list)
    for recipe, code in zip(recipes, codes, strict=True):
        codes_by_recipe[recipe].append(code)

    def has_edited_clone(group: Sequence[Mapping[str, str]]) -> bool:
        own_parts = {fingerprint({name: code[name] for name in code if ":" not in name}) for code in group}
        return len(own_parts) > len({code.get(VERSION) for code in group})

    edited = {recipe for recipe, group in codes_by_recipe.items() if has_edited_clone(group)}
    return [
        (recipe, fingerprint(dict(code) if recipe in edited else users_code(code)))
        for recipe, code in zip(recipes, codes, strict=True)
    ]


def _is_of_syntax(code_hash: str) -> bool:
    return code_hash.startswith(_SYNTAX_MARK)


def _updated(code: Mapping[str, str], codes: Sequence[Mapping[str, str]]) -> Code:
    """Return a fingerprint with the others' hash in place of one of bytecode, if no two of the hashes show an edit."""
    updated = dict(code)
    for name in users_code(code):
        hashes = sorted({other[name] for other in codes if name in other}, key=_is_of_syntax)
        if list(map(_is_of_syntax, hashes)) == [False, True]:
            updated[name] = hashes[-1]
    return updated


def _code_paths(entries: Mapping[str, Any], problem: str) -> Iterator[str]:
    """Yield each `module:name` in those entries that name code."""
    takes_sources = "source" in PROBLEMS[problem].sampling_params  # otherwise, that name may mean anything
    for key, value in entries.items():
        if key == _VARIANTS_KEY and isinstance(value, list | tuple):
            for variant in value:
                yield from _code_paths(flatten_tables(variant), problem)
        elif _CODE_KEY.fullmatch(key) and (takes_sources or not key.endswith("source")):
            yield from import_paths(value)


def _library_code(paths: Iterable[str], packages: Iterable[str]) -> Code:
    """Return the fingerprint of each package, over those of its modules that these modules or classes import."""
    files = imported_files([path.partition(":")[0] for path in paths], [LIBRARY])

    code = {VERSION: library_version()}
    for package in packages:
        members = {name: file for name, file in files.items() if f"{name}.".startswith(f"{package}.")}
        code[package] = fingerprint({name: _as_running(name, file.checksum) for name, file in members.items()})
    return code


def _code_at(path: str) -> Code:
    """Return the fingerprint of a `module:name`; empty if it is a library's, or does not exist."""
    module = path.partition(":")[0]
    if top_level(module) in _LIBRARIES and not is_own_module(module):
        return {}

    try:
        definition = import_object(path)
    except UserError:
        return {}

    code_hash = source_fingerprint(definition)
    if not has_source_file(module):  # the hash is then that of the running code itself
        return {path: _SYNTAX_MARK + code_hash}

    if id(definition) not in _first_hashes and (edited := _edited_since_import(definition, module)):
        _first_hashes[id(definition)] = definition, "unknown"
        warn_once(f"Warning: {edited[0]} was saved while Python ran, so its old code may be running. Restart Python.")
    return {path: _as_running(definition, checksum(code_hash + modules_fingerprint([module])))}


def _edited_since_import(definition: object, module: str) -> list[str]:
    """Return the modules behind a class or function that may have changed since this process imported them."""
    defined_at = definition_times.get(definition) if isinstance(definition, type) else None
    return edited_modules(since=defined_at, among=imported_files([module]))


def _as_running(code: object, file_hash: str) -> str:
    """Return the hash of the files of an object or a named module, unless they were edited while this process ran.

    It may then run the old code, the new code or parts of both. So it gets a hash that passes for neither.
    """
    _, first_hash = _first_hashes.setdefault(code if isinstance(code, str) else id(code), (code, file_hash))
    return file_hash if file_hash == first_hash else checksum(first_hash + file_hash)
