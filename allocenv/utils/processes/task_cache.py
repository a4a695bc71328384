"""The cache of partial results, so that a stopped or killed run can resume, and a later one reuse them.

It lies in the user's cache folder, and never beside runs or results. Those are passed on, and could bring forged ones.
"""

import json
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from platformdirs import user_cache_path

from allocenv.utils.errors import UserError, WriteError, one_line
from allocenv.utils.files.io import write_atomically
from allocenv.utils.files.ownership import own_entries, remove_if_empty
from allocenv.utils.files.paths import APP_NAME
from allocenv.utils.hashing import checksum
from allocenv.utils.processes.pool import TaskName, TaskResult, WorkerPool, run_tasks

SHARD_FORMAT = "allocenv-shard-1"

SIZE_VARIABLE = "ALLOCENV_RESULT_CACHE_MB"  # 0 switches the cache off
FOLDER_VARIABLE = "ALLOCENV_RESULT_CACHE"
DEFAULT_MB = 200

_KEY = re.compile(r"[0-9a-f]{16}")
_SHARD_NAME = re.compile(r"[0-9a-f]{16}\.json")


class ResultCache:
    """A folder of shards. A shard is a JSON file with the results of some tasks, written atomically and never changed.

    Args:
        folder: the parent folder. Shards are written to `folder / key`.
        key: a hash of everything that determines the results. Shards with other keys are left alone.
        log: a function that shows messages to the user, such as warnings about damaged shards.
    """

    def __init__(self, folder: Path, key: str, log: Callable[[str], None]) -> None:
        self.folder = folder / key
        self.key = key
        self.log = log

    def read(self) -> dict[TaskName, TaskResult]:
        """Return the results of the finished tasks. Damaged shards are reported and skipped."""
        results: dict[TaskName, TaskResult] = {}
        for file in sorted(self.folder.glob("*.json")):
            try:
                results.update(self._read_shard(file))
            except (ValueError, OSError) as error:
                self.log(f"Ignoring {file} and repeating its work: {one_line(str(error))}.")
        return results

    def resume(self, tasks: Sequence[TaskName]) -> dict[TaskName, TaskResult]:
        """Return the results of those of these tasks that are finished, and tell the user if there are any."""
        stored_results = self.read()
        results = {task: stored_results[task] for task in tasks if task in stored_results}
        if results:
            self.log(f"Resuming from {self.folder}. Tasks already finished: {len(results)} of {len(tasks)}.")
        return results

    def write(self, results: Mapping[TaskName, TaskResult]) -> None:
        """Store the results of some tasks as a shard, unless the cache folder is full or read-only."""
        shard = {"format": SHARD_FORMAT, "key": self.key, "sum": checksum(json.dumps(results)), "results": results}
        name = checksum(json.dumps(list(results)))
        with suppress(WriteError):
            write_atomically(self.folder / f"{name}.json", json.dumps(shard) + "\n")

    def touch(self) -> None:
        """Mark the cache as recently used, for `trim_caches`."""
        with suppress(OSError):
            os.utime(self.folder)

    def remove(self) -> None:
        """Delete the cache. Call this once the run has written its results."""
        for file in own_entries(self.folder, _SHARD_NAME):
            with suppress(OSError):  # the file is open elsewhere, and does no harm if it stays
                file.unlink()

        remove_if_empty(self.folder)
        remove_if_empty(self.folder.parent)

    def _read_shard(self, file: Path) -> dict[TaskName, TaskResult]:
        """Return the results in a shard. Raises ValueError if it is damaged."""
        shard = json.loads(file.read_text(encoding="utf-8"))
        results = shard.get("results") if isinstance(shard, dict) else None

        if not isinstance(results, dict) or shard.get("format") != SHARD_FORMAT:
            raise UserError(f"expected a shard of format {SHARD_FORMAT!r}")
        if shard.get("key") != self.key:
            raise UserError(f"key: found {shard.get('key')!r}, expected {self.key!r}")
        if shard.get("sum") != checksum(json.dumps(results)):
            raise UserError("the checksum does not match the results")
        return results


def results_folder() -> Path | None:
    """Return the parent folder of all caches; None if they are switched off. Raises as `cache_bytes` does."""
    if cache_bytes() == 0:
        return None
    return Path(os.environ.get(FOLDER_VARIABLE) or user_cache_path(APP_NAME, appauthor=False) / "results").absolute()


def cache_bytes() -> int:
    """Return the room for the results of baselines. Raises UserError if `SIZE_VARIABLE` is not a whole number."""
    text = os.environ.get(SIZE_VARIABLE) or str(DEFAULT_MB)
    if not text.isdecimal():
        raise UserError(f"{SIZE_VARIABLE}: found {text!r}, expected a whole number of megabytes, or 0 for no cache.")
    return int(text) * 10**6


def trim_caches(folder: Path, max_bytes: int) -> None:
    """Delete the least recently used caches in a folder, until the others hold at most `max_bytes`."""
    total_bytes = 0
    with suppress(OSError):  # another process is doing the same
        for cache_folder in sorted(own_entries(folder, _KEY), key=os.path.getmtime, reverse=True):
            total_bytes += sum(map(os.path.getsize, own_entries(cache_folder, _SHARD_NAME)))
            if total_bytes > max_bytes:
                ResultCache(folder, cache_folder.name, log=lambda message: None).remove()


def run_resumable(
    pool: WorkerPool, tasks: Sequence[TaskName], cache: ResultCache | None
) -> Iterator[dict[TaskName, TaskResult]]:
    """Yield the results of all tasks: first those in the cache, then the others, which are cached as they finish."""
    if cache is None:
        yield from run_tasks(pool, tasks)
        return

    if cached_results := cache.resume(tasks):
        yield cached_results

    remaining_tasks = [task for task in tasks if task not in cached_results]
    for results in run_tasks(pool, remaining_tasks):
        cache.write(results)
        yield results
