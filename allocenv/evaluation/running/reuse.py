"""Baselines' results, kept in the user's cache between evaluations. A search can take far longer than any agent.

A row is reused only for the same instance, seed, parameters, time limit and code. No hash sees a patched constant, or a
file that a solver reads. So one instance of each method is run again, and the others count only if it agrees.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import fields
from typing import Any

from platformdirs import user_cache_path

from allocenv.core.instances.supply import source_names
from allocenv.core.reporting.rows import Row
from allocenv.evaluation.running.runner import MethodRunner, Task
from allocenv.problems.registry import problem_fingerprint
from allocenv.utils.errors import UserError, WriteError
from allocenv.utils.hashing import fingerprint
from allocenv.utils.paths import APP_NAME
from allocenv.utils.provenance import is_edited_since_import, machine
from allocenv.utils.source_fingerprint import source_fingerprint
from allocenv.utils.task_cache import ResultCache, trim_caches

SIZE_VARIABLE = "ALLOCENV_RESULT_CACHE_MB"  # 0 switches the cache off
DEFAULT_MB = 200


class BaselineCache:
    """The stored rows of a runner's baselines: one `ResultCache` for each method and time limit.

    Args:
        runner: the methods and instances.
        seeds: the seeds of the evaluation.
        instance_hashes: the fingerprint of each instance, by label.

    Raises:
        UserError: the variable `SIZE_VARIABLE` is not a whole number.
    """

    def __init__(self, runner: MethodRunner, seeds: range, instance_hashes: Mapping[str, str]) -> None:
        self.runner = runner
        self.seeds = seeds
        self.folder = user_cache_path(APP_NAME, appauthor=False) / "results"
        self.max_bytes = _max_bytes()

        # An instance's position seeds the solvers.
        self._instance_keys = {
            label: f"{index}/{label}/{instance_hashes[label]}" for index, (label, _) in enumerate(runner.instances)
        }
        is_usable = (
            self.max_bytes > 0 and len(instance_hashes) == len(runner.instances) and not is_edited_since_import()
        )
        self._caches = dict(self._open_caches()) if is_usable else {}

    def read(self) -> list[Row]:
        """Return the rows that need not be computed again."""
        all_rows = []
        for (round_index, _), cache in self._caches.items():
            stored = cache.read()
            keys = [self._key(label, seed) for label in self._instance_keys for seed in self.seeds]
            rows = [Row(**stored[key]) for key in keys if key in stored]

            if rows and self._still_holds(rows[0], round_index):
                all_rows += rows
                cache.touch()
            elif rows:
                cache.remove()
        return all_rows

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
                with suppress(WriteError):  # the home folder may be full or read-only
                    cache.write(new_records)

        if self._caches:
            trim_caches(self.folder, self.max_bytes)

    def _open_caches(self) -> Iterator[tuple[tuple[int, str], ResultCache]]:
        for round_index, methods in enumerate(self.runner.rounds):
            for name, method in methods.items():
                if method.is_baseline:
                    problem_key = _problem_key(method.problem or self.runner.problem)
                    key = fingerprint((name, method.limit, problem_key, machine()))
                    yield (round_index, name), ResultCache(self.folder, key, log=lambda message: None)

    def _key(self, label: str, seed: int) -> str:
        return f"{seed}/{self._instance_keys[label]}"

    def _still_holds(self, row: Row, round_index: int) -> bool:
        index = list(self._instance_keys).index(row.instance)
        (repeated,) = self.runner.run_task(Task(round_index, index, 1, row.seed, [row.method]))
        return (repeated.objective, repeated.decisions, repeated.legal) == (row.objective, row.decisions, row.legal)


def _problem_key(problem: Any) -> str:
    """Return a hash of a problem's code and parameters."""
    params = {field.name: getattr(problem, field.name) for field in fields(problem)}
    if "source" in problem.sampling_params:
        params["source"] = source_names(params["source"])  # its instances have their own hashes

    # `repr` abridges an array and omits a function's code, whereas the other hash does not look into unknown objects.
    values = (repr(params), source_fingerprint(params, as_loaded=True))
    return fingerprint((type(problem).__name__, problem_fingerprint(problem), values, problem.sizes, problem.max_steps))


def _max_bytes() -> int:
    text = os.environ.get(SIZE_VARIABLE) or str(DEFAULT_MB)
    if not text.isdecimal():
        raise UserError(f"{SIZE_VARIABLE}: found {text!r}, expected a whole number of megabytes, or 0 for no cache.")
    return int(text) * 10**6
