"""A max-heap of pages that supports removing any page, for use inside kernels."""

from typing import Annotated, NamedTuple

from allocenv.core import IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel

NOT_IN_HEAP = -1


@by_address
class PageHeap(NamedTuple):
    """A heap of up to C out of M pages. `pages[0]` has the largest key."""

    pages: Annotated[IntArray, "C"]
    position: Annotated[IntArray, "M"]  # each page's index in `pages`, or NOT_IN_HEAP
    key: Annotated[LongArray, "M"]
    size: Annotated[LongArray, "1"]


def empty_heap(n_pages: int, capacity: int) -> PageHeap:
    """Return an empty heap with room for `capacity` out of `n_pages` pages."""
    heap = allocate_arrays(PageHeap, C=capacity, M=n_pages)
    heap.position[:] = NOT_IN_HEAP
    return heap


@kernel
def push(heap: PageHeap, page: int) -> None:
    """Add a page whose key is set."""
    heap.size[0] += 1
    _sift_up(heap, heap.size[0] - 1, page)


@kernel
def remove(heap: PageHeap, page: int) -> None:
    """Remove a page that is in the heap."""
    gap = heap.position[page]
    heap.position[page] = NOT_IN_HEAP
    heap.size[0] -= 1

    last_page = heap.pages[heap.size[0]]
    if last_page != page:
        _sift_up(heap, gap, last_page)
        _sift_down(heap, heap.position[last_page], last_page)


@kernel
def increase_key(heap: PageHeap, page: int, key: int) -> None:
    """Set a page's key. If the page is in the heap, the key must not decrease."""
    heap.key[page] = key
    if heap.position[page] != NOT_IN_HEAP:
        _sift_up(heap, heap.position[page], page)


@kernel
def _sift_up(heap: PageHeap, position: int, page: int) -> None:
    """Put a page at this position, or above it."""
    while position > 0:
        parent = (position - 1) // 2
        parent_page = heap.pages[parent]
        if heap.key[parent_page] >= heap.key[page]:
            break

        heap.pages[position] = parent_page
        heap.position[parent_page] = position
        position = parent

    heap.pages[position] = page
    heap.position[page] = position


@kernel
def _sift_down(heap: PageHeap, position: int, page: int) -> None:
    """Put a page at this position, or below it."""
    size = heap.size[0]
    while 2 * position + 1 < size:
        child = 2 * position + 1
        if child + 1 < size and heap.key[heap.pages[child + 1]] > heap.key[heap.pages[child]]:
            child += 1

        child_page = heap.pages[child]
        if heap.key[child_page] <= heap.key[page]:
            break

        heap.pages[position] = child_page
        heap.position[child_page] = position
        position = child

    heap.pages[position] = page
    heap.position[page] = position
