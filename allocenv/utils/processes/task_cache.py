"""The files in which `RowStore` keeps results, and the room that they may take.

They lie in the user's cache folder, and never beside runs or results. Those are passed on, and could bring forged ones.
"""

import json
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from platformdirs import user_cache_path

from allocenv.utils.errors import UserError, WriteError
from allocenv.utils.files.io import write_atomically
from allocenv.utils.files.ownership import own_entries, remove_if_empty
from allocenv.utils.files.paths import APP_NAME
from allocenv.utils.hashing import checksum

SHARD_FORMAT = "allocenv-shard-1"
LOCK_FILE = "playing.lock"  # held by the process that fills a cache, if others would do the same work

SIZE_VARIABLE = "ALLOCENV_RESULT_CACHE_MB"  # 0 switches the cache off
FOLDER_VARIABLE = "ALLOCENV_RESULT_CACHE"
DEFAULT_MB = 200

_KEY = re.compile(r"[0-9a-f]{16}")
_OWN_FILE = re.compile(r"[0-9a-f]{16}\.json|playing\.lock")


class ResultCache:
    """A folder of shards. A shard is a JSON file with some results, written atomically and never changed.

    Args:
        folder: the parent folder. Shards are written to `folder / key`.
        key: a hash of everything that determines the results. Shards with other keys are left alone.
    """

    def __init__(self, folder: Path, key: str) -> None:
        self.folder = folder / key
        self.key = key

    def read(self) -> dict[str, Any]:
        """Return the stored results by name. A damaged shard is skipped, so that its work is done again."""
        results: dict[str, Any] = {}
        for file in sorted(self.folder.glob("*.json")):
            with suppress(ValueError, OSError):
                shard = json.loads(file.read_text(encoding="utf-8"))
                own_results = shard.get("results") if isinstance(shard, dict) else None
                if isinstance(own_results, dict) and shard == self._shard_of(own_results):
                    results.update(own_results)
        return results

    def write(self, results: Mapping[str, Any]) -> None:
        """Store some results as a shard, unless the cache folder is full or read-only."""
        name = checksum(json.dumps(list(results)))
        with suppress(WriteError):
            write_atomically(self.folder / f"{name}.json", json.dumps(self._shard_of(results)) + "\n")

    def touch(self) -> None:
        """Mark the cache as recently used, for `trim_caches`."""
        with suppress(OSError):
            os.utime(self.folder)

    def remove(self) -> None:
        """Delete the cache. Other people's files in its folder stay."""
        for file in own_entries(self.folder, _OWN_FILE):
            with suppress(OSError):  # the file is open elsewhere, and does no harm if it stays
                file.unlink()

        remove_if_empty(self.folder)
        remove_if_empty(self.folder.parent)

    def _shard_of(self, results: Mapping[str, Any]) -> dict[str, Any]:
        return {"format": SHARD_FORMAT, "key": self.key, "sum": checksum(json.dumps(results)), "results": results}


def results_folder() -> Path | None:
    """Return the parent folder of all caches; None if they are switched off. Raises as `cache_bytes` does."""
    if cache_bytes() == 0:
        return None
    return Path(os.environ.get(FOLDER_VARIABLE) or user_cache_path(APP_NAME, appauthor=False) / "results").absolute()


def cache_bytes() -> int:
    """Return the room for stored results. Raises UserError if `SIZE_VARIABLE` is not a whole number."""
    text = os.environ.get(SIZE_VARIABLE) or str(DEFAULT_MB)
    if not text.isdecimal():
        raise UserError(f"{SIZE_VARIABLE}: found {text!r}, expected a whole number of megabytes, or 0 for no cache.")
    return int(text) * 10**6


def trim_caches(folder: Path, max_bytes: int) -> None:
    """Delete the least recently used caches in a folder, until the others hold at most `max_bytes`."""
    total_bytes = 0
    with suppress(OSError):  # another process is doing the same
        for cache_folder in sorted(own_entries(folder, _KEY), key=os.path.getmtime, reverse=True):
            total_bytes += sum(map(os.path.getsize, own_entries(cache_folder, _OWN_FILE)))
            if total_bytes > max_bytes:
                ResultCache(folder, cache_folder.name).remove()
