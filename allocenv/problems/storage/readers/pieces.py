"""Finding the files that are consecutive pieces of one trace, such as those of a recorder that starts one every hour.

Played separately, each piece would begin with empty devices, which can reverse the ranking of the policies.
"""

from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.storage.readers.blktrace import cpu_file_cautions, one_per_recording
from allocenv.problems.storage.readers.registry import ReadOptions, read_file
from allocenv.problems.storage.readers.time_order import MIN_DATE_NS
from allocenv.utils.files.folders import list_data, validate_distinct
from allocenv.utils.files.io import FileVersion
from allocenv.utils.hashing import fingerprint
from allocenv.utils.notes import Note, Weight

N_OPENING_REQUESTS = 100  # two files that have these in common, with their times, are copies
MAX_OVERLAP = 0.1  # of the shorter piece's duration; a recorder may open a file before it has closed the last
MIN_SHARED_TIME = 0.5  # of the shortest trace's duration, for traces to count as recorded side by side


class Grouping(NamedTuple):
    """The traces in some files."""

    traces: list[list[str]]  # the files of each, in the order of their clocks
    notes: tuple[Note, ...] = ()  # which files were taken for one system, and which for several


class _Outline(NamedTuple):
    """What a file's clock shows, as far as the file has been read."""

    path: str
    start_ns: int
    end_ns: int
    n_requests: int
    opening: str  # a fingerprint of the first requests
    layout: tuple[str, bool, bool]  # the format, and whether it lacks operations and volumes

    @property
    def duration_ns(self) -> int:
        return self.end_ns - self.start_ns


def group_files(names: Sequence[str], options: ReadOptions, max_requests: int | None) -> Grouping:
    """Divide files and folders into traces. Files are joined only if all have a clock, and they hardly overlap in time.

    Raises:
        InputError: a file is invalid, or is a copy of another.
    """
    paths = list_data(names)
    files = one_per_recording(paths)
    outlines = _sorted_outlines(files, options, max_requests) if len(files) > 1 else []

    is_sequence = bool(outlines) and _are_in_sequence(outlines)
    traces = _split_at_gaps(outlines) if is_sequence else [[file] for file in files]

    notes = [*cpu_file_cautions(paths), *(_joining_note(pieces) for pieces in traces if len(pieces) > 1)]
    if len(traces) > 1:
        notes.append(separate_systems_note(len(traces), _are_simultaneous(outlines)))
    return Grouping(traces, tuple(notes))


def separate_systems_note(n_traces: int, are_simultaneous: bool) -> Note:
    """Return the note on files that are not joined. It is a caution, unless they were recorded at the same time."""
    if are_simultaneous:
        text = f"These {n_traces} traces were recorded at the same time, so each counts as a system of its own."
        return Note(text, Weight.SETTING)

    text = (
        f"each of these {n_traces} traces counts as a system of its own, which starts with empty devices. If they are "
        "pieces of one recording, join them into one file whose clock keeps rising."
    )
    return Note(text, Weight.CAUTION)


def _joining_note(files: Sequence[str]) -> Note:
    names = f"{Path(files[0]).name} to {Path(files[-1]).name}"
    text = f"The {len(files)} files from {names} are joined into one trace, since their clocks follow each other."
    return Note(text, Weight.SETTING)


def _sorted_outlines(files: Sequence[str], options: ReadOptions, max_requests: int | None) -> list[_Outline]:
    """Return the files' outlines in the order of their clocks; none unless all have a clock."""
    outlines = [outline for file in files if (outline := _outline(file, options, max_requests))]
    validate_distinct((outline.path for outline in outlines), (outline.opening for outline in outlines))
    if len(outlines) < len(files):
        return []

    # A file may be huge, so it is read beyond the limit only if that may show that another one follows it.
    outlines.sort(key=lambda outline: (outline.start_ns, outline.end_ns))
    if _are_in_sequence(outlines):
        return [_completed(outline, options, max_requests) for outline in outlines]
    return outlines


def _are_in_sequence(outlines: Sequence[_Outline]) -> bool:
    """Return whether each file ends about when the next begins, or earlier."""

    def follows(first: _Outline, second: _Outline) -> bool:
        overlap_ns = first.end_ns - second.start_ns
        return overlap_ns <= MAX_OVERLAP * min(first.duration_ns, second.duration_ns) and first.start_ns < second.end_ns

    return all(follows(first, second) for first, second in pairwise(outlines))


def _are_simultaneous(outlines: Sequence[_Outline]) -> bool:
    """Return whether the files' dates show that they were recorded side by side, and so on different systems."""
    if not outlines or outlines[0].start_ns < MIN_DATE_NS:
        return False

    shared_ns = min(outline.end_ns for outline in outlines) - outlines[-1].start_ns
    return shared_ns > MIN_SHARED_TIME * min(outline.duration_ns for outline in outlines)


def _split_at_gaps(outlines: Sequence[_Outline]) -> list[list[str]]:
    """Return the runs of files in one layout. A pause that is longer than the longest file ends a run."""
    longest_ns = max(outline.duration_ns for outline in outlines)

    traces = [[outlines[0].path]]
    for previous, outline in pairwise(outlines):
        if outline.start_ns - previous.end_ns > longest_ns or outline.layout != previous.layout:
            traces.append([])
        traces[-1].append(outline.path)
    return traces


def _completed(outline: _Outline, options: ReadOptions, max_requests: int | None) -> _Outline:
    """Return the outline of the whole file."""
    is_whole = max_requests is None or (outline.n_requests < max_requests and not options.skip_bad)
    return outline if is_whole else _outline(outline.path, options, None) or outline


def _outline(path: str, options: ReadOptions, max_requests: int | None) -> _Outline | None:
    """Return the outline of a file's first requests; None if it has no clock."""
    return _outline_of_version(path, FileVersion.of(Path(path)), options, max_requests)


@lru_cache(maxsize=4096)  # a run builds its problem many times
def _outline_of_version(
    path: str, version: FileVersion, options: ReadOptions, max_requests: int | None
) -> _Outline | None:
    file = read_file(path, options, max_requests)
    requests = file.requests
    if requests.time is None or not requests.time.any():  # zeros are a placeholder
        return None

    opening = requests.select(slice(N_OPENING_REQUESTS))
    return _Outline(
        path=path,
        start_ns=file.start_ns,
        end_ns=int(requests.time[-1]) * file.units.time_ns,
        n_requests=len(requests.time),
        opening=fingerprint((opening.time, opening.offset, opening.size, opening.is_write, opening.volume)),
        layout=(file.format, requests.is_write is None, requests.volume is None),
    )
