"""Migration candidates: the pages that an agent may move in the `migration` and `joint` modes.

New candidates are chosen every `stride` requests, and each may be migrated once. The papers do not say how to choose
them, so we use this rule:

- The first half are for promotion: recently used pages on the slower devices, most frequently accessed first.
- The second half are for demotion: the least recently used pages on the faster devices.
"""

from allocenv.core import IntArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.storage.episode import Progress
from allocenv.problems.storage.state import NEVER, State

RECENT_PAGES = 64  # the number of recently used pages per slower device that are considered for promotion


@kernel
def choose_candidates(state: State, progress: Progress, row: int) -> None:
    """Replace the row's candidates. Unused slots hold NO_ITEM."""
    candidates = progress.candidates
    n_candidates = candidates.shape[1]
    n_promotions = (n_candidates + 1) // 2

    progress.candidate_age[row] = 0
    progress.moves_left[row] = n_candidates
    for i in range(n_candidates):
        candidates[row, i] = NO_ITEM

    _choose_promotions(state, candidates, row, n_promotions)
    _choose_demotions(state, candidates, row, n_promotions)

    # A page of a middle device can be chosen for both. It keeps its first slot.
    for i in range(n_promotions, n_candidates):
        for j in range(n_promotions):
            if candidates[row, i] == candidates[row, j]:
                candidates[row, i] = NO_ITEM


@merged
def _choose_promotions(state: State, candidates: IntArray, row: int, n_promotions: int) -> None:
    n_devices = state.busy_us.shape[1]
    for device in range(1, n_devices):
        page = state.alloc.first_held[row, device]
        for _ in range(RECENT_PAGES):
            if page == NO_ITEM or state.last_access[row, page] == NEVER:
                break
            _insert_by_accesses(state.accesses, candidates, row, page, n_promotions)
            page = state.alloc.next_held[row, page]


@merged
def _choose_demotions(state: State, candidates: IntArray, row: int, n_promotions: int) -> None:
    """Divide the slots after the promotions evenly among all devices but the slowest."""
    n_sources = state.busy_us.shape[1] - 1
    n_demotions = candidates.shape[1] - n_promotions

    index = n_promotions
    for device in range(n_sources):
        end_index = n_promotions + n_demotions * (device + 1) // n_sources
        page = state.alloc.last_held[row, device]
        while index < end_index and page != NO_ITEM:
            candidates[row, index] = page
            page = state.alloc.prev_held[row, page]
            index += 1


@inlined
def _insert_by_accesses(accesses: IntArray, candidates: IntArray, row: int, page: int, length: int) -> None:
    """Insert a page into the first `length` candidates, sorted by decreasing accesses. Ties keep their order."""
    index = length
    while index > 0:
        previous = candidates[row, index - 1]
        if previous != NO_ITEM and accesses[row, previous] >= accesses[row, page]:
            break
        if index < length:
            candidates[row, index] = previous
        index -= 1

    if index < length:
        candidates[row, index] = page
