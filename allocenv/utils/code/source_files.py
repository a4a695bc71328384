"""Hashes of modules and of all that they import. A file that nothing imports does not count."""

import inspect
import site
import sys
import sysconfig
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from functools import cache, partial
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec, resolve_name
from pathlib import Path
from typing import Any, NamedTuple

from allocenv.utils.code.source_code import scan
from allocenv.utils.hashing import fingerprint

LIBRARY = "allocenv"


class SourceFile(NamedTuple):
    """The file of a module, and the hash of its code."""

    path: Path
    checksum: str


def imported_files(
    names: Iterable[str], packages: Collection[str] = (), with_entry_points: bool = False
) -> dict[str, SourceFile]:
    """Return those modules that are the user's own, and all such modules that they import, by name.

    Nothing is imported, and an import inside a function counts even if it has not run yet.

    Args:
        names: the modules to start from.
        packages: top-level packages that count too, even if they are installed, such as `LIBRARY`.
        with_entry_points: whether all that allocenv's registries list counts as imported by them.
    """
    is_followed = cache(lambda package: package in packages or is_own_module(package))
    pending = set(names)
    seen = set()
    files = {}

    while pending:
        name = pending.pop()
        seen.add(name)
        if not is_followed(top_level(name)):
            continue

        parent, _, _ = name.rpartition(".")
        imports = {parent or name}
        path = _path_of(name)
        if path is not None:
            with suppress(OSError):  # the file has been deleted, or lies in an archive
                code = scan(path.read_bytes())
                files[name] = SourceFile(path, code.checksum)
                package = name if path.stem == "__init__" else parent
                imports.update(_absolute(code.imports, package), code.entry_points if with_entry_points else ())
        pending |= imports - seen

    return files


def files_fingerprint(files: Mapping[str, SourceFile]) -> str:
    """Return a hash of the code of these modules. It is the same on every system."""
    return fingerprint({name: file.checksum for name, file in files.items()})


def modules_fingerprint(names: Iterable[str], own_packages: Iterable[str] = ()) -> str:
    """Return a hash of the user's part of `imported_files`."""
    return files_fingerprint(imported_files(names, set(own_packages) - {LIBRARY, ""}))


def file_fingerprint(definition: Any) -> str | None:
    """Return a hash of the file that defines a function or class, and of the user's own modules that it imports.

    It is None if there is no such file, as in a notebook.
    """
    try:
        file = Path(inspect.getfile(definition))
    except TypeError, OSError:
        return None
    if not file.is_file():
        return None

    package = getattr(sys.modules.get(definition.__module__), "__package__", None) or ""
    code = scan(file.read_bytes())
    return fingerprint((code.checksum, modules_fingerprint(_absolute(code.imports, package), [top_level(package)])))


def is_own_module(name: str, own_packages: Iterable[str] = ()) -> bool:
    """Return whether a module belongs to neither allocenv, nor Python, nor an installed package but `own_packages`."""
    package = top_level(name)
    if package in ("", LIBRARY):
        return False
    if package == "__main__" or package in own_packages:
        return True

    spec = _find_without_importing(package)
    if spec is None:  # such as a module that was made by `exec`
        return True

    locations = [spec.origin] if spec.has_location else list(spec.submodule_search_locations or ())
    return any(location and not is_installed(location) for location in locations)


def is_library_code(value: object) -> bool:
    """Return whether allocenv defines a function, or the very class of an object. A user's subclass does not count."""
    definition = value.func if isinstance(value, partial) else value
    module = (
        definition.__globals__.get("__name__", "") if inspect.isfunction(definition) else type(definition).__module__
    )
    return top_level(module) == LIBRARY


def has_source_file(name: str) -> bool:
    """Return whether a module was imported from a file. The main script was not: it is run."""
    spec = None if name == "__main__" else _find_without_importing(name)
    return spec is not None and spec.has_location


def spec_of_imported(module: object) -> ModuleSpec | None:
    """Return the spec of an entry of `sys.modules`. Unlike `module.__spec__`, this does not run a lazy module."""
    try:
        spec = object.__getattribute__(module, "__spec__")
    except AttributeError:
        return None
    return spec if isinstance(spec, ModuleSpec) else None


def top_level(name: str) -> str:
    """Return the first part of a module's dotted name."""
    return name.partition(".")[0]


def library_folders() -> dict[str, Path]:
    """Return the folders of our two packages, which lie side by side in a checkout."""
    # In an editable installation, `allocenv.__path__` is any folder of that name beside the script, such as a cache.
    agents = f"{LIBRARY}.agents"
    return {LIBRARY: Path(__file__).parents[2], agents: Path(import_module(agents).__path__[0])}


@cache
def is_installed(location: str) -> bool:
    """Return whether a file or folder belongs to Python or to an installed package."""
    return any(map(Path(location).resolve().is_relative_to, _installation_folders()))


@cache
def _installation_folders() -> list[Path]:
    folders = [sysconfig.get_path("stdlib"), *site.getsitepackages(), site.getusersitepackages()]
    folders += [entry for entry in sys.path if Path(entry).name in ("site-packages", "dist-packages")]
    return [Path(folder).resolve() for folder in folders]


def _find_without_importing(name: str) -> ModuleSpec | None:
    if name in sys.modules:
        return spec_of_imported(sys.modules[name])

    parent_name, _, _ = name.rpartition(".")
    if not parent_name:
        return find_spec(name)

    # `find_spec` would import the parent. The last part alone is searched, so that nothing looks the parent up.
    parent = _find_without_importing(parent_name)
    folders = list(parent.submodule_search_locations or ()) if parent else []
    for folder in folders:
        file_spec = PathFinder.find_spec(name.rpartition(".")[2], [folder])
        if file_spec is not None:
            spec = ModuleSpec(name, None, origin=file_spec.origin)
            spec.has_location = file_spec.has_location
            if file_spec.submodule_search_locations is not None:
                spec.submodule_search_locations = [str(Path(folder, file_spec.name))]
            return spec
    return None


def _path_of(name: str) -> Path | None:
    # A module of ours that is imported but not among the known paths has a new file.
    if top_level(name) == LIBRARY and (name in _library_paths() or name not in sys.modules):
        return _library_paths().get(name)

    spec = _find_without_importing(name)
    return Path(spec.origin) if spec is not None and spec.has_location and spec.origin else None


@cache
def _library_paths() -> dict[str, Path]:
    """Return the file of each of our modules. Python's finders would ask the disk about thousands of names."""
    paths = {}
    for package, folder in library_folders().items():
        for file in folder.rglob("*.py"):
            name = ".".join([package, *file.relative_to(folder).with_suffix("").parts])
            paths[name.removesuffix(".__init__")] = file
    return paths


@cache
def _absolute(names: tuple[str, ...], package: str) -> list[str]:
    absolute_names = []
    for name in names:
        with suppress(ImportError):  # a relative import outside of a package
            absolute_names.append(resolve_name(name, package))
    return absolute_names
