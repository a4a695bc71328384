"""TODO."""

import os
import stat
import tempfile
from pathlib import Path


def cache_folder() -> Path:
    """Return the folder for compiled kernels.

    `$NUMBA_CACHE_DIR/allocenv`, else one in the user's cache folder. If that can be neither read nor written, as in a
    hardened container, a temporary folder that belongs to this user alone.
    """
    chosen = os.environ.get("NUMBA_CACHE_DIR")
    if chosen:
        return Path(chosen) / "allocenv"
    usual = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")) / "allocenv" / "kernels"
    there = next(folder for folder in (usual, *usual.parents) if os.path.exists(folder))
    if there == usual or (there.is_dir() and os.access(there, os.W_OK)) or not hasattr(os, "getuid"):
        return usual
    own = Path(tempfile.gettempdir()) / f"allocenv-{os.getuid()}"
    try:
        own.mkdir(mode=0o700, exist_ok=True)
        found = own.lstat()
    except OSError:
        return usual
    # Kernels are loaded by pickle, so no other user may write here.
    return own if stat.S_ISDIR(found.st_mode) and found.st_uid == os.getuid() and not found.st_mode & 0o077 else usual


class MissingData(FileNotFoundError):
    """Error for real data that is not on this machine: one line that names it and says how to get it."""

    def __init__(self, path: str) -> None:
        super().__init__(f"{path}: not in {data_folder()}. Run `allocenv data get {path}`, or set ALLOCENV_DATA.")
        self._path = path

    def __reduce__(self) -> tuple[type, tuple[str]]:
        return type(self), (self._path,)


def data_folder() -> Path:
    """Return the folder that real data is read from and downloaded to; it may not exist."""
    named = os.environ.get("ALLOCENV_DATA")
    if named:
        return Path(named)
    beside = Path(__file__).resolve().parents[3] / "shared" / "data"
    if beside.is_dir():
        return beside
    return Path(os.environ.get("XDG_DATA_HOME") or os.path.expanduser("~/.local/share")) / "allocenv"


def has_data(path: str) -> bool:
    """Return whether the data folder has this file or folder."""
    return (data_folder() / path).exists()


def data_file(path: str) -> Path:
    """Return the full path of a file or folder in the data folder. Raises MissingData."""
    if not has_data(path):
        raise MissingData(path)
    return data_folder() / path
