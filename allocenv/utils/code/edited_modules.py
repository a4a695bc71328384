"""The user's modules whose files have changed since this process began.

A worker imports a module from its file, while a notebook goes on running what it once imported. After an edit, the two
would compute different things. Not even a reload cures that, since other modules keep what they took from the old one.
"""

import os
import sys
import time
from collections.abc import Collection
from functools import cache

import psutil

from allocenv.utils.code.source_files import LIBRARY, is_installed, spec_of_imported, top_level

CLOCK_TICK_SECONDS = 0.01  # Linux rounds the start of a process down to this


def own_module_files() -> dict[str, str]:
    """Return the file of each imported module of the user's, by name. Workers get the main script by value."""
    files = {}
    for name, module in list(sys.modules.items()):
        spec = spec_of_imported(module)
        if spec is None or not spec.has_location or top_level(name) == LIBRARY or module is sys.modules["__main__"]:
            continue
        if spec.origin and not is_installed(os.path.dirname(spec.origin)):
            files[name] = spec.origin
    return files


def edited_modules(since: float | None = None, among: Collection[str] | None = None) -> list[str]:
    """Return the names of the user's imported modules whose files have changed.

    Args:
        since: the time from which a change counts, as from `time.time`; by default the start of this process.
        among: the names of the modules to look at; by default all.
    """
    since = process_start_time() if since is None else since
    files = own_module_files()
    return [name for name, file in files.items() if (among is None or name in among) and _has_changed(file, since)]


@cache
def process_start_time() -> float:
    """Return when this process began, as `time.time` counts."""
    start_time: float = psutil.Process().create_time()
    if sys.platform == "linux":  # psutil counts from the time of the boot, which it knows only to a second
        exact_boot_time = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
        start_time += exact_boot_time - psutil.boot_time() + CLOCK_TICK_SECONDS
    return start_time


def _has_changed(file: str, since: float) -> bool:
    try:
        status = os.stat(file)
    except OSError:  # a worker that needs a deleted module says so itself
        return False

    # A copied or unpacked file may bring any time of modification along, but not the time of its status.
    return status.st_ctime > since or since < status.st_mtime <= time.time()
