"""Victims in runs of neighbouring pages, which one I/O can move down.

A policy lines its victims up at the end of a device's LRU list, where `moves.make_room` takes them from. A page that
has been lined up, or has moved since the last request, is not chosen again until the next request is served.
"""

from allocenv.core import LongArray
from allocenv.core.resource_state import touch_last
from allocenv.jit import kernel
from allocenv.problems.storage.simulator.state import State

MAX_RUN_PAGES = 32  # the most pages that one I/O evicts


@kernel
def may_evict(state: State, row: int, device: int, page: int, spared: tuple[int, int]) -> bool:
    """Return whether a page of the device can become a victim. The pages in the range `spared` cannot."""
    is_spared = spared[0] <= page < spared[1]
    has_just_moved = state.last_move[row, page] == state.next_request[row]
    return bool(state.alloc.bin_of[row, page] == device and not has_just_moved and not is_spared)


@kernel
def _age(state: State, row: int, page: int) -> int:
    """Return the number of requests since a page was last used or moved."""
    age: int = state.next_request[row] - max(state.last_access[row, page], state.last_move[row, page])
    return age


@kernel
def run_around(
    address: LongArray, state: State, row: int, victim: int, spared: tuple[int, int], age_ratio: float, max_pages: int
) -> tuple[int, int]:
    """Return the range of pages to evict with the victim: neighbours at least `age_ratio` times as old."""
    device = state.alloc.bin_of[row, victim]
    min_age = age_ratio * _age(state, row, victim)
    begin = victim
    end = victim + 1

    while end - begin < max_pages and end < address.size and address[end] == address[end - 1] + 1:
        if not may_evict(state, row, device, end, spared) or _age(state, row, end) < min_age:
            break
        end += 1

    while end - begin < max_pages and begin > 0 and address[begin - 1] == address[begin] - 1:
        if not may_evict(state, row, device, begin - 1, spared) or _age(state, row, begin - 1) < min_age:
            break
        begin -= 1

    return begin, end


@kernel
def line_up(state: State, row: int, begin: int, end: int, dest: int) -> None:
    """Make the pages from `begin` to `end - 1` leave with the next eviction, even if fewer would make enough room.

    They go to the slower device `dest`, which must be the same for all victims of their device.
    """
    device = state.alloc.bin_of[row, begin]
    state.n_lined_up[row, device] += end - begin
    state.lined_up_for[row, device] = dest

    for page in range(end - 1, begin - 1, -1):
        touch_last(state.alloc, row, page)
        state.last_move[row, page] = state.next_request[row]
