"""Finding the files that are consecutive pieces of one trace, such as those of a recorder that starts one every hour.

Played separately, each piece would begin with empty devices, which can reverse the ranking of the policies.
"""

from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.storage.readers.blktrace import one_per_recording
from allocenv.problems.storage.readers.registry import ReadOptions, read_file
from allocenv.problems.storage.readers.time_order import MIN_DATE_NS
from allocenv.utils.files.folders import list_data, validate_distinct
from allocenv.utils.files.io import FileVersion
from allocenv.utils.hashing import fingerprint

N_OPENING_REQUESTS = 100  # two files that have these in common, with their times, are copies


class Grouping(NamedTuple):
    """The traces in some files."""

    traces: list[list[str]]  # the files of each, in the order of their clocks
    are_simultaneous: bool = False  # whether all were recorded at the same date, and so on different systems


class _Outline(NamedTuple):
    """What a file's clock shows, as far as the file has been read."""

    path: str
    start_ns: int
    end_ns: int
    n_requests: int
    opening: str  # a fingerprint of the first requests
    layout: tuple[str, bool, bool]  # the format, and whether it lacks operations and volumes


def group_files(names: Sequence[str], options: ReadOptions, max_requests: int | None) -> Grouping:
    """Divide files and folders into traces. Files are joined only if all have a clock, and no two overlap in time.

    Raises:
        InputError: a file is invalid, or is a copy of another.
    """
    files = one_per_recording(list_data(names))
    separate = Grouping([[file] for file in files])
    if len(files) < 2:
        return separate

    outlines = [outline for file in files if (outline := _outline(file, options, max_requests))]
    validate_distinct((outline.path for outline in outlines), (outline.opening for outline in outlines))
    if len(outlines) < len(files):
        return separate

    # A file may be huge, so it is read beyond the limit only if that may show that another one follows it.
    outlines.sort(key=lambda outline: (outline.start_ns, outline.end_ns))
    if _are_in_sequence(outlines):
        outlines = [_completed(outline, options, max_requests) for outline in outlines]
    if _are_in_sequence(outlines):
        return Grouping(_split_at_gaps(outlines))

    latest_start_ns = outlines[-1].start_ns
    is_dated = outlines[0].start_ns >= MIN_DATE_NS
    return separate._replace(are_simultaneous=is_dated and all(latest_start_ns < each.end_ns for each in outlines))


def _are_in_sequence(outlines: Sequence[_Outline]) -> bool:
    """Return whether each file ends before the next begins. Under a coarse clock, they may share an instant."""
    return all(
        first.end_ns <= second.start_ns and first.start_ns < second.end_ns for first, second in pairwise(outlines)
    )


def _split_at_gaps(outlines: Sequence[_Outline]) -> list[list[str]]:
    """Return the runs of files in one layout. A pause that is longer than the longest file ends a run."""
    longest_ns = max(outline.end_ns - outline.start_ns for outline in outlines)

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
