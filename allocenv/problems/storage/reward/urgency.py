"""How much a prefetch's reward shrinks because it could have waited.

In a scan, the fourth extent ahead will be offered again before it is needed. If it earned as much as the next one, an
agent would learn to fetch far ahead, and waste those pages whenever a scan ends.

Axes: T requests.
"""

import numpy as np

from allocenv.core import IntArray
from allocenv.jit import kernel
from allocenv.problems.storage.reward.prefetch_gain import AccessIndex, first_access_from
from allocenv.problems.storage.simulator.history import History
from allocenv.problems.storage.simulator.prefetch import CandidateExtents
from allocenv.problems.storage.simulator.state import NEVER, State
from allocenv.problems.storage.simulator.trace import Requests

# These two were tuned together. The discount takes from the useful prefetches only, so the costs must weigh less too.
URGENCY_WITH_SECOND_CHANCE = 0.1
COST_WEIGHT = 0.7

MAX_READS_BEFORE = 3
MIN_NOTICE_NS = 400_000  # with less, no prefetch fits between the offer and the read


def last_offers(requests: Requests, history: History) -> IntArray:
    """Return for each read the latest of the few before it that offers its pages in time, [T]; otherwise NEVER.

    That is a read which it continues, or whose first successor it repeats.
    """
    reads = np.flatnonzero(~requests.is_write)
    offers = np.full(len(requests.time), NEVER, np.int32)

    for distance in range(MAX_READS_BEFORE, 0, -1):
        earlier, later = reads[:-distance], reads[distance:]
        overlaps = requests.first_page[earlier] + requests.n_pages[earlier] - requests.first_page[later]
        continues = (overlaps == 0) | (overlaps == 1)  # on a misaligned volume, the two share a page

        successors = history.successors[earlier, 0]
        repeats = (successors != NEVER) & (requests.first_page[successors] == requests.first_page[later])

        is_offered = (continues | repeats) & (requests.time[later] - requests.time[earlier] > MIN_NOTICE_NS)
        offers[later[is_offered]] = earlier[is_offered]
    return offers


@kernel
def urgency_of(
    index: AccessIndex,
    offers: IntArray,
    state: State,
    candidates: CandidateExtents,
    row: int,
    candidate: int,
    device: int,
    horizon: int,
) -> float:
    """Return the mean urgency of the pages that a legal prefetch moves, given the `last_offers`.

    That of a page is 1, unless a read that is still to come will offer it again before its next use.
    """
    begin = candidates.first_page[row, candidate]
    next_request = state.next_request[row]

    total = 0.0
    n_pages = 0
    for page in range(begin, begin + candidates.n_pages[row, candidate]):
        if state.alloc.bin_of[row, page] <= device:
            continue

        access = first_access_from(index, page, next_request)
        is_used = access < index.begin[page + 1] and index.requests[access] < horizon
        has_second_chance = is_used and offers[index.requests[access]] >= next_request
        total += URGENCY_WITH_SECOND_CHANCE if has_second_chance else 1.0
        n_pages += 1
    return total / n_pages
