"""A disk that fills up at the n-th write, as in SQLite's tests of I/O errors (sqlite.org/testing.html, section 3.2).

It intercepts Python's own functions, below all of ours, so it also sees writes that bypass `write_atomically`.
"""

import builtins
import errno
import io
import math
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


class Disk:
    """Counts the writes into a folder: data, new files and folders, and renames. All from number `full_at` on fail."""

    def __init__(self, folder: Path, full_at: float) -> None:
        self.folder = folder
        self.full_at = full_at
        self.n_writes = 0
        self.written_names: set[str] = set()

    def holds(self, path: object) -> bool:
        return isinstance(path, str | os.PathLike) and Path(os.path.abspath(path)).is_relative_to(self.folder)

    def write(self, path: str | os.PathLike[str]) -> None:
        self.n_writes += 1
        self.written_names.add(Path(path).name)
        if self.n_writes >= self.full_at:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), os.fspath(path))


class _File:
    """An open file, of whose failing write one half arrives."""

    def __init__(self, file, disk: Disk) -> None:
        self._file = file
        self._disk = disk

    def __getattr__(self, name: str):
        return getattr(self._file, name)

    def __enter__(self) -> _File:
        return self

    def __exit__(self, *exception: object) -> None:
        self._file.close()

    def write(self, data):
        try:
            self._disk.write(self._file.name)
        except OSError:
            self._file.write(data[: len(data) // 2])
            raise
        return self._file.write(data)


@contextmanager
def disk(folder: Path, full_at: float = math.inf) -> Iterator[Disk]:
    """Watch the writes into a folder, and let those from number `full_at` on fail. The first has the number 1."""
    watched = Disk(folder, full_at)
    real_open = builtins.open
    real_os_open = os.open
    real_mkdir = os.mkdir
    real_replace = os.replace

    def open_file(path, mode="r", *args, **kwargs):
        file = real_open(path, mode, *args, **kwargs)
        return _File(file, watched) if watched.holds(path) and set(mode) & set("wax+") else file

    def open_descriptor(path, flags, *args, **kwargs):
        if watched.holds(path) and flags & os.O_CREAT and not os.path.exists(path):
            watched.write(path)
        return real_os_open(path, flags, *args, **kwargs)

    def mkdir(path, *args, **kwargs):
        if watched.holds(path) and Path(path).parent.is_dir() and not os.path.exists(path):
            watched.write(path)
        real_mkdir(path, *args, **kwargs)

    def replace(source, target):
        if watched.holds(target):
            watched.write(target)
        real_replace(source, target)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(builtins, "open", open_file)
        patch.setattr(io, "open", open_file)
        patch.setattr(os, "open", open_descriptor)
        patch.setattr(os, "mkdir", mkdir)
        patch.setattr(os, "replace", replace)
        patch.setattr(os, "rename", replace)
        yield watched
