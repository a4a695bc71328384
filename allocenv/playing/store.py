"""The rows that need not be played again. A row is stored when it arrives, so resuming and reusing are the same.

A row is stored only if it depends on nothing but allocenv's own code, the parameters, the weights, the instance and the
seed. We cannot know what a user's code reads, so whatever involves any is played again.
"""

from collections import defaultdict
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from itertools import chain
from pathlib import Path
from typing import Any

from filelock import FileLock

from allocenv.core.reporting.rows import Row
from allocenv.playing.collecting import receive_rows
from allocenv.playing.runner import MethodRunner
from allocenv.problems.dependencies import reuse_key
from allocenv.utils.code.provenance import machine
from allocenv.utils.hashing import fingerprint, ignored_fields
from allocenv.utils.processes.pool import TaskName, local_pool, run_tasks
from allocenv.utils.processes.task_cache import LOCK_FILE, ResultCache, cache_bytes, trim_caches

type _Record = dict[str, Any]  # a `Row.to_dict()`
type _Results = dict[TaskName, list[_Record]]


class RowStore:
    """The stored rows of a runner, in one `ResultCache` for each method and time limit.

    Args:
        runner: the methods and instances.
        seeds: the seeds with which each method plays each instance.
        identities: for each method whose code is all ours, what its rows depend on besides the problem, the instance,
            the seed and the time limit: a baseline's name, or a hash of an agent's weights. No others are stored.
        folder: the parent folder of the caches; None to store nothing.
    """

    def __init__(
        self, runner: MethodRunner, seeds: range, identities: Mapping[str, object], folder: Path | None
    ) -> None:
        self.runner = runner
        self.seeds = seeds
        self.folder = folder
        self._instance_keys: dict[str, str] = {}
        self._caches: dict[tuple[str, float], ResultCache] = {}  # by the method's name and its time limit
        if folder is None or not reuse_key(runner.problem):
            return

        with suppress(TypeError):  # an instance holds an object of the user's
            self._instance_keys = {
                label: f"{index}/{label}/{fingerprint(instance)}/{fingerprint(ignored_fields(instance))}"
                for index, (label, instance) in enumerate(runner.instances)  # the index seeds the solvers
            }
            for name, method in (entry for methods in runner.rounds for entry in methods.items()):
                problem = method.problem or runner.problem
                if name in identities and (problem_key := reuse_key(problem)):
                    key = fingerprint((identities[name], method.limit, problem_key, problem.max_steps, machine()))
                    self._caches[name, method.limit] = ResultCache(folder, key)

    def read(self) -> list[Row]:
        """Return the rows that are stored, under the runner's names for their methods."""
        keys = [self._key(label, seed) for label in self._instance_keys for seed in self.seeds]

        rows = []
        for (name, _), cache in self._caches.items():
            stored = cache.read()
            rows += [Row(**record | {"method": name}) for key in keys for record in stored.get(key, ())]
            cache.touch()
        return rows

    def write(self, results: _Results) -> _Results:
        """Store the results of some tasks, and return them. An agent's runs are stored together, if all are legal."""
        by_method: dict[tuple[str, float], dict[str, list[_Record]]] = defaultdict(lambda: defaultdict(list))
        for record in chain.from_iterable(results.values()):
            if (method := (record["method"], record["limit"])) in self._caches:
                by_method[method][self._key(record["instance"], record["seed"])].append(record)

        for method, entries in by_method.items():
            if legal_entries := {key: runs for key, runs in entries.items() if all(run["legal"] for run in runs)}:
                self._caches[method].write(legal_entries)
        return results

    def trim(self) -> None:
        """Delete the least recently used rows, of any runner, that exceed the room for them."""
        if self.folder is not None and self._caches:
            trim_caches(self.folder, cache_bytes())

    def play_here(self) -> list[Row]:
        """Return all rows, and play the missing ones in this process. Of processes that start together, one plays."""
        with self._lock(), local_pool(self.runner) as pool:
            known_rows = self.read()
            tasks = self.runner.missing_tasks(self.runner.rounds[-1], self.seeds, known_rows)
            new_rows = receive_rows(map(self.write, run_tasks(pool, tasks)), tasks)

        if new_rows:
            self.trim()
        return self.runner.in_order([*known_rows, *new_rows])

    def _lock(self) -> AbstractContextManager[object]:
        if self._caches:
            with suppress(OSError):  # the home folder may be read-only
                return FileLock(min(cache.folder for cache in self._caches.values()) / LOCK_FILE).acquire()
        return nullcontext()

    def _key(self, label: str, seed: int) -> str:
        return f"{seed}/{self._instance_keys[label]}"
