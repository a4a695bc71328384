"""The locations of downloaded datasets and compiled kernels."""

import os
import stat
import tempfile
from pathlib import Path

from platformdirs import user_cache_path, user_data_path

APP_NAME = "allocenv"


class MissingData(FileNotFoundError):
    """A dataset is missing from this machine. The message says how to get it."""

    def __init__(self, path: str) -> None:
        super().__init__(f"{path}: not in {data_folder()}. Run `allocenv data get {path}`, or set ALLOCENV_DATA.")
        self._path = path

    def __reduce__(self) -> tuple[type, tuple[str]]:
        return type(self), (self._path,)  # so that it can be raised in a worker process


def data_folder() -> Path:
    """Return the dataset folder, which may not exist: `$ALLOCENV_DATA`, or else the user's data directory."""
    configured = os.environ.get("ALLOCENV_DATA")
    return Path(configured) if configured else user_data_path(APP_NAME, appauthor=False)


def has_data(path: str) -> bool:
    """Return whether the data folder has this file or folder."""
    return (data_folder() / path).exists()


def data_file(path: str) -> Path:
    """Return the full path of a file or folder in the data folder. Raises MissingData."""
    if not has_data(path):
        raise MissingData(path)
    return data_folder() / path


def cache_folder() -> Path:
    """Return the folder for compiled kernels: `$NUMBA_CACHE_DIR/allocenv`, or else one in the user's cache folder.

    If the latter neither exists nor can be created, as in a hardened container, a private temporary folder is used.
    """
    configured = os.environ.get("NUMBA_CACHE_DIR")
    if configured:
        return Path(configured) / APP_NAME

    folder = user_cache_path(APP_NAME, appauthor=False) / "kernels"
    if _exists_or_can_be_created(folder):
        return folder
    return _private_temporary_folder() or folder


def _exists_or_can_be_created(folder: Path) -> bool:
    if os.path.exists(folder):
        return True
    ancestor = next(parent for parent in folder.parents if os.path.exists(parent))
    return ancestor.is_dir() and os.access(ancestor, os.W_OK)


def _private_temporary_folder() -> Path | None:
    """Return a temporary folder that only this user can write to, or None. Kernels are pickles, so this matters."""
    if not hasattr(os, "getuid"):
        return None

    folder = Path(tempfile.gettempdir()) / f"{APP_NAME}-{os.getuid()}"
    try:
        folder.mkdir(mode=stat.S_IRWXU, exist_ok=True)
        status = folder.lstat()
    except OSError:
        return None

    is_owned_folder = stat.S_ISDIR(status.st_mode) and status.st_uid == os.getuid()
    is_open_to_others = status.st_mode & (stat.S_IRWXG | stat.S_IRWXO)
    return folder if is_owned_folder and not is_open_to_others else None
