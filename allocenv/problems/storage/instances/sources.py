"""Looking up a trace by name: a file, a real trace from the data folder, or a synthetic trace."""

from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from allocenv.datasets.registry import DATASETS
from allocenv.problems.storage.instances.generator import generate
from allocenv.problems.storage.instances.paging import generate_paging
from allocenv.problems.storage.instances.phased import generate_phased
from allocenv.problems.storage.instances.workloads import PRESETS
from allocenv.problems.storage.instances.workstation import generate_workstation
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import UserError, one_line
from allocenv.utils.files.paths import data_file

if TYPE_CHECKING:  # a reader is imported only when a file is read
    from allocenv.problems.storage.readers.registry import ReadResult

# The description of each real trace, by name
REAL_TRACES = {name: dataset.description for name, dataset in DATASETS.items() if dataset.problem == "storage"}

# As a `source` of the environment, each of these names stands for a group of synthetic traces.
GROUP_GENERATORS = {"phased": generate_phased, "workstation": generate_workstation, "paging": generate_paging}
GROUP_DESCRIPTIONS = {
    "phased": "bursts, scans and idle time",
    "workstation": "programs that read their files",
    "paging": "programs that page their files in",
}
TRACES_PER_GROUP = 48

NAMED = "named"  # the format of a built-in trace


def known_traces() -> dict[str, str]:
    """Return the description of each built-in trace by name, real traces first."""
    descriptions = dict(REAL_TRACES)
    for name, workload in PRESETS.items():
        descriptions[name] = (
            f"synthetic: {workload.write_fraction:.0%} writes, {workload.mean_kib:g} KiB, {workload.unique_pages} pages"
        )
    for name, description in GROUP_DESCRIPTIONS.items():
        descriptions[name] = f"synthetic, with {description}; as a `source`, {TRACES_PER_GROUP} such traces"
    return descriptions


def find_trace(name: str, seed: int = 0) -> Trace:
    """Load a trace from `known_traces`, or from a file. `seed` affects only synthetic traces.

    Raises:
        UserError: the name is neither known nor a file.
        MissingData: the real trace has not been downloaded.
        InputError: the file is invalid.
    """
    from allocenv.problems.storage.readers.registry import read_trace

    if name in known_traces():
        return _load_known_trace(name, seed)
    if Path(name).exists():
        return read_trace(name)
    raise UserError(f"{one_line(name)}: there is no such file, nor a built-in trace ({', '.join(known_traces())}).")


@cache
def _load_known_trace(name: str, seed: int) -> Trace:
    from allocenv.problems.storage.readers.registry import read_trace

    if name in REAL_TRACES:
        return read_trace(data_file(DATASETS[name].files[0]))
    if name in GROUP_GENERATORS:
        return GROUP_GENERATORS[name](f"{name}_{seed}", np.random.default_rng(seed))
    return generate(name, np.random.default_rng(seed))


@dataclass(frozen=True)
class TraceOptions:
    """The command-line options that select a trace and say how to read it. See `read_requests`."""

    name: str  # a file, or a name in `known_traces`
    format: str | None = None
    limit: int | None = None
    skip_bad: bool = False
    sort: bool = False
    columns: str | None = None

    def read_group(self) -> tuple[Trace, ...]:
        """Read the traces of an entry of `source`, and log what was skipped. Raises as `read` does."""
        if self.name in known_traces():
            n_traces = TRACES_PER_GROUP if self.name in GROUP_GENERATORS else 1
            return tuple(self._read_known_trace(seed).trace for seed in range(n_traces))

        result = self.read()
        if result.n_skipped:
            warn_once(_describe_skipped(result))
        return (result.trace,)

    def read(self) -> "ReadResult":
        """Read the trace. `reading_notes` describes the result.

        Raises:
            UserError: the name is neither a file nor a known trace.
            InputError: the file is invalid.
        """
        from allocenv.problems.storage.readers.registry import read_requests

        if not Path(self.name).exists():
            return self._read_known_trace()

        return read_requests(
            self.name,
            self.format,
            max_requests=self.limit,
            skip_bad=self.skip_bad,
            sort=self.sort,
            columns=self.columns,
        )

    def _read_known_trace(self, seed: int = 0) -> "ReadResult":
        from allocenv.problems.storage.readers.registry import ReadResult

        trace = find_trace(self.name, seed)
        for option, value in (("--format", self.format), ("--columns", self.columns)):
            if value is not None:
                raise UserError(f"{option}: not available for the built-in trace {self.name}, got {value!r}.")

        if self.limit is not None:
            trace = trace.head(self.limit)
        return ReadResult(trace, format=NAMED)


def reading_notes(result: "ReadResult") -> list[str]:
    """Return lines that name a file's format and what was skipped; none for a built-in trace."""
    if result.format == NAMED:
        return []

    lines = [f"Read {len(result.trace):,} requests as {result.format}."]
    if result.note:
        lines.append(result.note)
    if result.n_skipped:
        lines.append(_describe_skipped(result))

    if result.n_non_requests:
        description = "lines or records that are neither reads nor writes"
        if result.format in ("blkparse", "blktrace"):
            description = "other lines or records: later steps of the same requests, flushes, discards"
        lines.append(f"Skipped {result.n_non_requests:,} {description}.")
    return lines


def _describe_skipped(result: "ReadResult") -> str:
    noun = "line or record" if result.n_skipped == 1 else "lines or records"
    return f"Skipped {result.n_skipped} invalid {noun}; first error: {result.first_error}"
