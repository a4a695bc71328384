"""The text that the user's modules had when this process imported them.

A worker imports a module from its file, while a notebook goes on running what it once imported. After an edit, the two
would compute different things. Python keeps no record of what it has imported, so we watch the imports.
"""

import os
import struct
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib.machinery import PathFinder
from pathlib import Path
from typing import NamedTuple

from allocenv.utils.source_code import scan
from allocenv.utils.source_files import LIBRARY, is_installed, top_level

_OUTDATED = b"the text of an earlier version"
_TIMESTAMP_HEADER = struct.Struct("<4xIII")  # a .pyc file's flags, and its source's time and size (PEP 552)


class _Source(NamedTuple):
    path: Path
    text: bytes


_sources: dict[str, _Source] = {}  # by the name of the module


class _ImportWatcher:
    """A finder that finds nothing. Python asks it before each import and each reload."""

    @staticmethod
    def find_spec(name: str, folders: Sequence[str] | None = None, target: object = None) -> None:
        is_being_loaded = name not in sys.modules or target is not None
        if not is_being_loaded or top_level(name) == LIBRARY or (folders and all(map(is_installed, folders))):
            return

        _sources.pop(name, None)
        spec = PathFinder.find_spec(name, folders)
        if spec is not None:
            _record(name, spec.origin)


def watch_imports() -> None:
    """Record the user's modules that are imported already, and from now on each one as it is imported."""
    for name, module in list(sys.modules.items()):
        spec = vars(module).get("__spec__") if hasattr(module, "__dict__") else None
        if spec is not None and name != "__main__" and top_level(name) != LIBRARY:
            _record(name, spec.origin)
            if name in _sources and _is_newer_than_bytecode(_sources[name].path, spec.cached):
                _sources[name] = _sources[name]._replace(text=_OUTDATED)

    sys.meta_path.insert(0, _ImportWatcher)


def imported_checksums() -> dict[str, str]:
    """Return the hash of the code of each of the user's modules, as it was imported. Comments do not count."""
    return {name: scan(source.text).checksum for name, source in list(_sources.items()) if name in sys.modules}


def edited_modules() -> list[str]:
    """Return the names of the user's modules whose code on disk is no longer the one that was imported."""
    on_disk = {}
    for name, source in list(_sources.items()):
        with suppress(OSError):  # a worker that needs a deleted module says so itself
            on_disk[name] = scan(source.path.read_bytes()).checksum
    return modules_that_differ_from(on_disk)


def modules_that_differ_from(checksums: Mapping[str, str]) -> list[str]:
    """Return the names of those modules that this process has imported with another hash than the given one."""
    return [name for name, checksum in imported_checksums().items() if checksums.get(name, checksum) != checksum]


def _record(name: str, origin: str | None) -> None:
    if origin is not None and origin.endswith(".py") and not is_installed(str(Path(origin).parent)):
        with suppress(OSError):
            _sources[name] = _Source(Path(origin).absolute(), Path(origin).read_bytes())


def _is_newer_than_bytecode(path: Path, bytecode_file: str | None) -> bool:
    """Return whether a file was edited after its bytecode was cached, which is the only trace of an earlier import."""
    if sys.dont_write_bytecode or bytecode_file is None:
        return False

    try:
        flags, modified, size = _TIMESTAMP_HEADER.unpack_from(Path(bytecode_file).read_bytes())
        status = path.stat()
    except (OSError, struct.error):
        return False

    is_kept_current = flags == 0 and os.access(Path(bytecode_file).parent, os.W_OK)
    return is_kept_current and (modified, size) != (int(status.st_mtime) & 0xFFFFFFFF, status.st_size)
