"""Looking up a trace by name: a file, a real trace from the data folder, or a synthetic trace."""

import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.datasets.registry import DATASETS
from allocenv.problems.storage.instances.generator import generate
from allocenv.problems.storage.instances.paging import generate_paging
from allocenv.problems.storage.instances.phased import generate_phased
from allocenv.problems.storage.instances.workloads import PRESETS
from allocenv.problems.storage.instances.workstation import generate_workstation
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.folders import validate_distinct
from allocenv.utils.files.io import missing_file
from allocenv.utils.files.names import data_name, distinct_names
from allocenv.utils.files.paths import data_file
from allocenv.utils.hashing import fingerprint
from allocenv.utils.notes import Note, Weight

if TYPE_CHECKING:  # a reader is imported only when a file is read
    from allocenv.problems.storage.readers.registry import ReadOptions, ReadResult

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
    raise missing_file(name, f", nor a built-in trace ({', '.join(known_traces())})")


@cache
def _load_known_trace(name: str, seed: int) -> Trace:
    from allocenv.problems.storage.readers.registry import read_trace

    if name in REAL_TRACES:
        return read_trace(data_file(DATASETS[name].files[0]))
    if name in GROUP_GENERATORS:
        return GROUP_GENERATORS[name](f"{name}_{seed}", np.random.default_rng(seed))
    return generate(name, np.random.default_rng(seed))


class SourceTraces(NamedTuple):
    """The traces of the entries of a source."""

    groups: tuple[tuple[Trace, ...], ...]  # a built-in name may stand for several traces
    notes: tuple[Note, ...] = ()  # how the files were read, and which were taken for one system


@dataclass(frozen=True)
class TraceOptions:
    """The options that say how to read traces. See `read_requests`."""

    format: str | None = None
    limit: int | None = None
    skip_bad: bool = False
    sort: bool = False
    columns: str | None = None

    def read_source(self, names: Sequence[str]) -> SourceTraces:
        """Read built-in traces, files and folders, and log what was skipped. Raises as `read` does."""
        known_names = [name for name in names if name in known_traces() or not os.path.exists(name)]
        known_groups = tuple(map(self._read_known_group, known_names))

        paths = [name for name in names if name not in known_names]
        files = self._read_files(paths) if paths else SourceTraces(())
        return files._replace(groups=known_groups + files.groups)

    def read(self, name: str) -> "ReadResult":
        """Read a file, a folder with the pieces of one trace, or a name in `known_traces`.

        Raises:
            UserError: the name is neither a file nor a known trace.
            InputError: a file is invalid, or the folder holds several traces.
        """
        from allocenv.problems.storage.readers.pieces import group_files
        from allocenv.problems.storage.readers.registry import read_pieces

        if not Path(name).exists():
            return self._read_known_trace(name)

        grouping = group_files([name], self._file_options(), self.limit)
        files, *others = grouping.traces
        if others:
            found = f"the clock of {others[0][0]} does not continue that of {files[-1]}, so these are several traces"
            raise InputError.saying(name, f"{found}. Name one file, or a folder with the pieces of one trace")

        result = read_pieces(files, self._file_options(), self.limit)
        trace = result.trace if len(files) == 1 else replace(result.trace, name=data_name(name))
        return replace(result, trace=trace, notes=(*grouping.notes, *result.notes))

    def _read_files(self, paths: Sequence[str]) -> SourceTraces:
        """Return the traces in files and folders. Each gets a name that no other has."""
        from allocenv.problems.storage.readers.pieces import group_files
        from allocenv.problems.storage.readers.registry import read_pieces

        grouping = group_files(paths, self._file_options(), self.limit)
        first_files = [files[0] for files in grouping.traces]
        labels = distinct_names([data_name(file) for file in first_files], first_files)
        if len(paths) == len(labels) == 1 and len(grouping.traces[0]) > 1:
            labels = [data_name(paths[0])]

        traces = []
        notes = list(grouping.notes)
        for files, label in zip(grouping.traces, labels, strict=True):
            result = read_pieces(files, self._file_options(), self.limit)
            if result.n_skipped:
                warn_once(str(_skipping_note(result)))
                notes.append(_skipping_note(result))
            notes += result.notes
            traces.append(replace(result.trace, name=label))
        if len(traces) > 1:
            validate_distinct(first_files, (fingerprint(trace.requests) for trace in traces))

        return SourceTraces(tuple((trace,) for trace in traces), tuple(dict.fromkeys(notes)))

    def _file_options(self) -> "ReadOptions":
        from allocenv.problems.storage.readers.registry import ReadOptions

        return ReadOptions(self.format, self.skip_bad, self.sort, self.columns)

    def _read_known_group(self, name: str) -> tuple[Trace, ...]:
        n_traces = TRACES_PER_GROUP if name in GROUP_GENERATORS else 1
        return tuple(self._read_known_trace(name, seed).trace for seed in range(n_traces))

    def _read_known_trace(self, name: str, seed: int = 0) -> "ReadResult":
        from allocenv.problems.storage.readers.registry import ReadResult

        trace = find_trace(name, seed)
        for option, value in (("--format", self.format), ("--columns", self.columns)):
            if value is not None:
                raise UserError(f"{option}: not available for the built-in trace {name}, got {value!r}.")

        if self.limit is not None:
            trace = trace.head(self.limit)
        return ReadResult(trace, format=NAMED)


def reading_notes(result: "ReadResult") -> list[Note]:
    """Return notes that name a file's format and what was skipped; none for a built-in trace."""
    if result.format == NAMED:
        return []

    notes = [Note(f"Read {len(result.trace):,} requests as {result.format}.", Weight.DETAIL), *result.notes]
    if result.n_skipped:
        notes.append(_skipping_note(result))

    if result.n_non_requests:
        description = "lines or records that are neither reads nor writes"
        if result.format in ("blkparse", "blktrace"):
            description = "other lines or records: later steps of the same requests, flushes, discards"
        notes.append(Note(f"Skipped {result.n_non_requests:,} {description}.", Weight.DETAIL))
    return notes


def _skipping_note(result: "ReadResult") -> Note:
    noun = "line or record" if result.n_skipped == 1 else "lines or records"
    return Note(f"Skipped {result.n_skipped} invalid {noun}; first error: {result.first_error}", Weight.DETAIL)
