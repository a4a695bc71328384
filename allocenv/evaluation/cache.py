"""TODO."""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from allocenv.evaluation.pool import Pool, Task, finished
from allocenv.utils.errors import one_line
from allocenv.utils.hashing import checksum
from allocenv.utils.io import write_atomically

FORMAT = "allocenv-shard-1"
SHARDS = "shards"  # subfolder of the results


class ResultCache:
    """Results of a run so far: files FOLDER/<key>/<tasks>.json, written atomically and never changed.

    The key stands for everything that determines the results, so files of other settings are left alone. `tell`
    receives messages, such as on damaged files, whose work is done again.
    """

    def __init__(self, folder: Path, key: str, tell: Callable[[str], None]) -> None:
        self.folder, self.key, self.tell = folder / key, key, tell

    def read(self) -> dict[Task, Any]:
        """Return the finished tasks and their results."""
        found: dict[Task, Any] = {}
        for file in sorted(self.folder.glob("*.json")):
            try:
                found.update(self._results(file))
            except (ValueError, OSError) as error:
                self.tell(f"{file} is left out, its work is done again: {one_line(str(error))}.")
        return found

    def write(self, results: Mapping[Task, Any]) -> None:
        """Store the results of some tasks."""
        text = json.dumps(results)
        document = {"format": FORMAT, "key": self.key, "sum": checksum(text), "results": results}
        write_atomically(self.folder / f"{checksum(json.dumps(list(results)))}.json", json.dumps(document) + "\n")

    def remove(self) -> None:
        """Delete the cache, once the run has written its results."""
        for file in self.folder.glob("*"):  # including partial files of a killed run
            file.unlink()
        for folder in (self.folder, self.folder.parent):
            with suppress(OSError):  # missing, or not empty
                folder.rmdir()

    def _results(self, file: Path) -> dict[Task, Any]:
        """Return the results in a file. Raises ValueError if it is damaged."""
        document = json.loads(file.read_text(encoding="utf-8"))
        results = document.get("results") if isinstance(document, dict) else None
        if not isinstance(results, dict) or document.get("format") != FORMAT:
            raise ValueError(f"expected a shard of format {FORMAT!r}")
        if document.get("key") != self.key:
            raise ValueError(f"key: found {document.get('key')!r}, expected {self.key!r}")
        if document.get("sum") != checksum(json.dumps(results)):
            raise ValueError("its check sum is not that of its results")
        return results


def run_resumable(
    pool: Pool, tasks: Sequence[Task], kept: ResultCache | None, worth: Callable[[Any], bool] = lambda value: True
) -> Iterator[dict[Task, Any]]:
    """Yield the results of all tasks: first the cached ones, then new ones as they finish, which are cached too.

    `worth`: returns whether to cache a result; if not, the next run repeats the task.
    """
    before = {} if kept is None else kept.read()
    before = {task: before[task] for task in tasks if task in before}
    if kept is not None and before:
        kept.tell(f"Done before, in {kept.folder}: {len(before)} of {len(tasks)}.")
        yield before
    for results in finished(pool, [task for task in tasks if task not in before]):
        lasting = {task: value for task, value in results.items() if worth(value)}
        if kept is not None and lasting:
            kept.write(lasting)
        yield results
