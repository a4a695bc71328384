"""Joining the consecutive pieces of one trace, each of which may begin a little before the last one ends."""

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise

import numpy as np

from allocenv.core import BoolArray, LongArray
from allocenv.problems.storage.readers.raw import RawRequests
from allocenv.utils.notes import Note, Weight


def join_pieces(pieces: Sequence[RawRequests]) -> tuple[RawRequests, list[Note]]:
    """Return the requests of all pieces in order of time, and a note if any overlap. The times are in nanoseconds.

    Where two pieces overlap, a request that both have with the same time was recorded twice, and is kept once.
    """
    parts = [pieces[0]]
    longest_overlap_ns = 0
    for earlier, later in pairwise(pieces):
        overlap_ns = int(_times(earlier)[-1] - _times(later)[0])
        longest_overlap_ns = max(longest_overlap_ns, overlap_ns)
        parts.append(later.select(~_is_repeated(earlier, later)) if overlap_ns > 0 else later)

    joined = RawRequests.concatenate(parts)
    if longest_overlap_ns == 0:
        return joined, []

    text = f"The files overlap by up to {longest_overlap_ns / 1e6:,g} ms, where their requests are merged by time."
    if n_repeated := sum(len(piece.position) for piece in pieces) - len(joined.position):
        text += f" Requests that are in two files ({n_repeated:,}) count once."
    return joined.select(np.argsort(_times(joined), kind="stable")), [Note(text, Weight.SETTING)]


def _is_repeated(earlier: RawRequests, later: RawRequests) -> BoolArray:
    """Return a mask of the later piece's requests that the earlier one has too."""
    unmatched = Counter(_contents(earlier.select(_times(earlier) >= _times(later)[0])))

    is_repeated = np.zeros(len(later.position), np.bool_)
    for index, request in enumerate(_contents(later.select(_times(later) <= _times(earlier)[-1]))):
        is_repeated[index] = unmatched[request] > 0
        unmatched[request] -= 1
    return is_repeated


def _contents(requests: RawRequests) -> list[tuple[object, ...]]:
    """Return each request without its position in its file."""
    columns = [requests.time, requests.offset, requests.size, requests.is_write, requests.volume]
    return list(zip(*(column.tolist() for column in columns if column is not None), strict=True))


def _times(requests: RawRequests) -> LongArray:
    assert requests.time is not None  # only files with a clock are joined
    return requests.time
