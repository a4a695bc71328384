"""Baselines' results, kept in the user's cache between evaluations. A search can take far longer than any agent.

A row is reused only if it depends on nothing but allocenv's own code, the parameters, the instance and the seed. The
methods of a user's problem or subclass are run again.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from allocenv.core.reporting.rows import Row
from allocenv.playing.runner import MethodRunner
from allocenv.problems.dependencies import reuse_key
from allocenv.utils.code.provenance import machine
from allocenv.utils.hashing import fingerprint, ignored_fields
from allocenv.utils.processes.task_cache import ResultCache, cache_bytes, results_folder, trim_caches


class BaselineCache:
    """The stored rows of a runner's baselines: one `ResultCache` for each method and time limit.

    Args:
        runner: the methods and instances.
        seeds: the seeds of the evaluation.
        instance_hashes: the fingerprint of each instance, by label.

    Raises:
        UserError: the variable for the size of the cache is not a whole number.
    """

    def __init__(self, runner: MethodRunner, seeds: range, instance_hashes: Mapping[str, str]) -> None:
        self.runner = runner
        self.seeds = seeds
        self.folder = results_folder()

        self._instance_keys: dict[str, str] = {}
        self._caches: dict[tuple[int, str], ResultCache] = {}
        if self.folder is not None and len(instance_hashes) == len(runner.instances) and reuse_key(runner.problem):
            with suppress(TypeError):  # an instance holds an object of the user's
                self._instance_keys = {
                    label: f"{index}/{label}/{instance_hashes[label]}/{fingerprint(ignored_fields(instance))}"
                    for index, (label, instance) in enumerate(runner.instances)  # the index seeds the solvers
                }
                self._caches = dict(self._open_caches(self.folder))

    def read(self) -> list[Row]:
        """Return the rows that need not be computed again."""
        keys = [self._key(label, seed) for label in self._instance_keys for seed in self.seeds]

        rows = []
        for cache in self._caches.values():
            stored = cache.read()
            rows += [Row(**stored[key]) for key in keys if key in stored]
            cache.touch()
        return rows

    def write(self, rows: Sequence[Row]) -> None:
        """Store the baselines' new rows, and delete the least recently used ones beyond the limit."""
        for (round_index, name), cache in self._caches.items():
            limit = self.runner.rounds[round_index][name].limit
            own_rows = {
                self._key(row.instance, row.seed): row for row in rows if (row.method, row.limit) == (name, limit)
            }

            stored = cache.read()
            new_records = {key: row.to_dict() for key, row in own_rows.items() if row.legal and key not in stored}
            if new_records:
                cache.write(new_records)

        if self.folder is not None and self._caches:
            trim_caches(self.folder, cache_bytes())

    def _open_caches(self, folder: Path) -> Iterator[tuple[tuple[int, str], ResultCache]]:
        for round_index, methods in enumerate(self.runner.rounds):
            for name, method in methods.items():
                if method.is_baseline:
                    problem = method.problem or self.runner.problem
                    key = fingerprint((name, method.limit, reuse_key(problem), problem.max_steps, machine()))
                    yield (round_index, name), ResultCache(folder, key, log=lambda message: None)

    def _key(self, label: str, seed: int) -> str:
        return f"{seed}/{self._instance_keys[label]}"
