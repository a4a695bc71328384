"""The folder for compiled kernels. They are machine code, so it must be one that no stranger can write to."""

import os
import stat
import tempfile
from contextlib import suppress
from pathlib import Path

from platformdirs import user_cache_path

from allocenv.utils.display.log import warn_once as warn_once
from allocenv.utils.files.paths import APP_NAME
from allocenv.utils.pause import paused

FOLDER_MODE = 0o755  # all users may read the folder, since root compiles for them in a container image
QUIET_SECONDS = 2.0  # a message explains the delay once compiling has taken this long


def cache_folder() -> Path | None:
    """Return the folder for compiled kernels, and create it if necessary. Return None if there is no safe one.

    It is the first safe one of `$NUMBA_CACHE_DIR/allocenv`, a folder in the user's cache, and a temporary folder, which
    a hardened container needs.
    """
    configured = os.environ.get("NUMBA_CACHE_DIR")
    if configured:
        folder = Path(configured) / APP_NAME
        if not _create(folder) or _is_safe(folder):  # a folder that cannot be created is reported at the first write
            return folder

    folder = user_cache_path(APP_NAME, appauthor=False) / "kernels"
    if _create(folder) and _is_safe(folder):
        return folder

    if hasattr(os, "getuid"):
        with suppress(FileNotFoundError):  # there is no temporary folder either
            folder = Path(tempfile.gettempdir()) / f"{APP_NAME}-{os.getuid()}"
            if _create(folder, stat.S_IRWXU) and _is_safe(folder):
                return folder

    warn_once("Kernels are compiled at every start. Set NUMBA_CACHE_DIR to a folder that only you can write to.")
    return None


def is_open_to_strangers(status: os.stat_result) -> bool:
    """Return whether anyone but this user and root may change a file or folder. Windows' access lists are not read."""
    if not hasattr(os, "getuid"):
        return False

    is_writable = status.st_mode & (stat.S_IWGRP | stat.S_IWOTH) and not stat.S_ISLNK(status.st_mode)
    return bool(is_writable) or status.st_uid not in (0, os.getuid())


def announce_compiling(remark: str = "") -> None:
    """Say once that kernels are being compiled, as soon as that has taken long enough to be noticed."""
    if paused.seconds() > QUIET_SECONDS:
        folder = cache_folder()
        storage = "" if folder is None else f"Later commands reuse the compiled code from {folder}. "
        warn_once(f"Compiling for this machine, which can take a minute. {storage}{remark}".strip())


def _create(folder: Path, mode: int = FOLDER_MODE) -> bool:
    """Try to create a folder, and return whether it exists. Its parents get the same mode, whatever the umask."""
    if not os.path.isdir(folder):
        for path in (*reversed(folder.parents), folder):
            with suppress(OSError):
                path.mkdir(mode)
    return os.path.isdir(folder)


def _is_safe(folder: Path) -> bool:
    """Return whether strangers can neither write to a folder nor put another in its place. Warn if they can."""
    open_folders = [parent for parent in folder.resolve().parents if _lets_anyone_rename(parent)]
    if is_open_to_strangers(folder.lstat()) or is_open_to_strangers(folder.stat()):
        open_folders.insert(0, folder)

    if open_folders:
        warn_once(
            f"Kernels are not loaded from {folder}, since other users can write to {open_folders[0]}. "
            "Set NUMBA_CACHE_DIR to a folder of your own."
        )
    return not open_folders


def _lets_anyone_rename(folder: Path) -> bool:
    """Return whether every user may rename a folder's entries. The sticky bit of /tmp prevents that."""
    return hasattr(os, "getuid") and folder.stat().st_mode & (stat.S_IWOTH | stat.S_ISVTX) == stat.S_IWOTH
