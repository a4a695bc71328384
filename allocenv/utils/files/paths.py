"""The location of downloaded datasets, and the spelling of a user's paths."""

import os
from contextlib import suppress
from pathlib import Path

from platformdirs import user_data_path

APP_NAME = "allocenv"

_requested_data: set[str] = set()


class MissingData(FileNotFoundError):
    """A dataset is missing from this machine. The message says how to get it."""

    def __init__(self, path: str) -> None:
        super().__init__(f"{path}: not in {data_folder()}. Run `allocenv data get {path}`, or set ALLOCENV_DATA.")
        self._path = path

    def __reduce__(self) -> tuple[type, tuple[str], dict[str, object]]:
        return type(self), (self._path,), {"args": self.args}  # pickling lets a worker raise this error


def data_folder() -> Path:
    """Return the dataset folder, which may not exist: `$ALLOCENV_DATA`, or else the user's data directory."""
    configured = os.environ.get("ALLOCENV_DATA")
    return Path(configured) if configured else user_data_path(APP_NAME, appauthor=False)


def has_data(path: str) -> bool:
    """Return whether the data folder has this file or folder."""
    return (data_folder() / path).exists()


def data_file(path: str) -> Path:
    """Return the full path of a file or folder in the data folder. Raises MissingData.

    Args:
        path: the path within that folder, which the variable `ALLOCENV_DATA` can move.
    """
    if not has_data(path):
        raise MissingData(path)

    _requested_data.add(path)
    return data_folder() / path


def requested_data() -> list[str]:
    """Return the paths within the data folder that this process has got from `data_file`."""
    return sorted(_requested_data)


def shortest_spelling(path: str) -> str:
    """Return an existing path from the working folder if it lies in there, and otherwise as it is."""
    with suppress(ValueError, OSError):  # it is on another drive, or leads through a link
        relative = Path(os.path.relpath(path))
        if os.pardir not in relative.parts and relative.samefile(path):
            return relative.as_posix()
    return Path(path).as_posix()
