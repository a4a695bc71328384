"""Resource state, a part of every allocation problem: the bin of each item and the room left in each bin.

Axes: B instances, M items, N bins, R resources, K shapes (items of equal shape are interchangeable),
V variants (the ways in which a bin can hold a shape).
"""

from typing import Any, NamedTuple

import numpy as np

from allocenv.core.types import Array, BoolArray, IntArray, LongArray
from allocenv.jit.decorators import inlined, kernel

UNPLACED = -1
NO_ITEM = -1


class ResourceState(NamedTuple):
    """The resource state of B instances, written in place and only by `place`, `remove`, `move`, `move_run`,
    `touch`, `touch_last` and `fill_one_bin`.

    Rows may have fewer than M items, N bins and K shapes: `n_items`, `n_bins` count the real ones.
    `first_held`, `next_held`, `prev_held`, `last_held` link the items of each bin, the one placed or touched
    last in front.
    """

    capacity: IntArray  # [B, R, N]     what each bin offers
    used: IntArray  # [B, R, N]     sum of the demands it holds
    demand: IntArray  # [B, K, V, R]  what a shape takes when held as a variant
    n_variants: IntArray  # [B, K]        variants 0..n-1 of the shape exist
    shape_of: IntArray  # [B, M]
    bin_of: IntArray  # [B, M]        or UNPLACED
    variant_of: IntArray  # [B, M]        or UNPLACED
    n_held: IntArray  # [B, N]        number of items in the bin
    first_held: IntArray  # [B, N]        the item placed or touched last, or NO_ITEM
    last_held: IntArray  # [B, N]        the item at the other end, or NO_ITEM
    next_held: IntArray  # [B, M]        the next item of the same bin, or NO_ITEM
    prev_held: IntArray  # [B, M]        the one before, or NO_ITEM
    n_items: IntArray  # [B]
    n_bins: IntArray  # [B]


def empty_resource_state(n: int, items: int, bins: int, resources: int, shapes: int, variants: int) -> ResourceState:
    """Return arrays for `n` instances without any items, bins or shapes yet."""

    def zeros(*shape: int) -> IntArray:
        return np.zeros((n, *shape), np.int32)

    def nobody(*shape: int) -> IntArray:
        return np.full((n, *shape), NO_ITEM, np.int32)

    return ResourceState(
        capacity=zeros(resources, bins),
        used=zeros(resources, bins),
        demand=zeros(shapes, variants, resources),
        n_variants=zeros(shapes),
        shape_of=zeros(items),
        bin_of=nobody(items),
        variant_of=nobody(items),
        n_held=zeros(bins),
        first_held=nobody(bins),
        last_held=nobody(bins),
        next_held=nobody(items),
        prev_held=nobody(items),
        n_items=zeros(),
        n_bins=zeros(),
    )


def fill_one_bin(s: ResourceState, b: int, items: int, capacity: Array, dest: int) -> None:
    """Reset row b to `items` equal items of size 1, as if placed one after the other in the bin `dest`.

    Args:
        capacity: [bins] of the one resource.
    """
    for array in (s.used, s.n_held):
        array[b] = 0
    for array in (s.bin_of, s.variant_of, s.next_held, s.prev_held, s.first_held, s.last_held):
        array[b] = NO_ITEM
    s.n_items[b], s.n_bins[b] = items, len(capacity)
    s.n_variants[b, 0] = s.demand[b, 0, 0, 0] = 1
    s.capacity[b, 0, : len(capacity)] = capacity
    s.bin_of[b, :items], s.variant_of[b, :items] = dest, 0
    s.used[b, 0, dest] = s.n_held[b, dest] = items
    s.first_held[b, dest], s.last_held[b, dest] = items - 1, 0
    s.next_held[b, 1:items] = np.arange(items - 1)
    s.prev_held[b, : items - 1] = np.arange(1, items)


@inlined
def has_room(s, b, shape, dest, variant):
    """Return whether the bin has room for one more item of the shape, held as `variant`."""
    if variant >= s.n_variants[b, shape]:
        return False
    for r in range(s.capacity.shape[1]):
        need = s.demand[b, shape, variant, r]
        if need > 0 and need > s.capacity[b, r, dest] - s.used[b, r, dest]:
            return False
    return True


def room_mask(demand: IntArray | LongArray, free: IntArray | LongArray) -> BoolArray:
    """Return whether each demand [..., R] fits into what each bin has free [R, n]: `has_room` on arrays, [..., n]."""
    room = np.ones((*demand.shape[:-1], free.shape[1]), np.bool_)
    for r, spare in enumerate(np.maximum(free, 0)):  # a bin over its capacity still has room for a demand of 0
        room &= demand[..., r, None] <= spare
    return room


@kernel
def has_room_in(free, demand, dest, shape, minus, plus):
    """Return whether a bin has room for an item of the shape, held as `plus`, after one has left as `minus` (-1: none).

    Like `has_room`, on a table of free amounts [N, R] and demands [K, V, R] in any unit.
    """
    for r in range(demand.shape[2]):
        need = demand[shape, plus, r]
        if need > 0:
            if minus >= 0:
                need -= demand[shape, minus, r]
            if need > free[dest, r]:
                return False
    return True


@inlined
def fits(s, b, item, dest, variant):
    """Return whether the bin has room for the item, not counting what the item itself takes there now."""
    shape = s.shape_of[b, item]
    if s.bin_of[b, item] != dest:
        return has_room(s, b, shape, dest, variant)
    if variant >= s.n_variants[b, shape]:
        return False
    now = s.variant_of[b, item]
    for r in range(s.capacity.shape[1]):
        need = s.demand[b, shape, variant, r]
        if need > 0 and need > s.capacity[b, r, dest] - s.used[b, r, dest] + s.demand[b, shape, now, r]:
            return False
    return True


@inlined
def place(s, b, item, dest, variant):
    """Put an unplaced item into a bin. The caller must have checked `fits`."""
    shape = s.shape_of[b, item]
    for r in range(s.capacity.shape[1]):
        s.used[b, r, dest] += s.demand[b, shape, variant, r]
    s.bin_of[b, item] = dest
    s.variant_of[b, item] = variant
    _link_run(s, b, item, item, dest)
    s.n_held[b, dest] += 1


@inlined
def remove(s, b, item):
    """Take a placed item out of its bin."""
    dest = s.bin_of[b, item]
    shape = s.shape_of[b, item]
    variant = s.variant_of[b, item]
    for r in range(s.capacity.shape[1]):
        s.used[b, r, dest] -= s.demand[b, shape, variant, r]
    _unlink_run(s, b, item, item, dest)
    s.bin_of[b, item] = UNPLACED
    s.variant_of[b, item] = UNPLACED
    s.next_held[b, item] = NO_ITEM
    s.prev_held[b, item] = NO_ITEM
    s.n_held[b, dest] -= 1


@inlined
def move(s, b, item, dest, variant):
    """Move an item to another bin, or to another variant in the same bin."""
    remove(s, b, item)
    place(s, b, item, dest, variant)


@inlined
def move_run(s, b, front, back, n, dest):
    """Move n consecutive items of a bin's list, from `front` to `back`, to the front of another bin.

    They have one shape and are held as one variant, which they keep. The caller must ensure that they fit.
    """
    source, shape, variant = s.bin_of[b, front], s.shape_of[b, front], s.variant_of[b, front]
    for r in range(s.capacity.shape[1]):
        taken = n * s.demand[b, shape, variant, r]
        s.used[b, r, source] -= taken
        s.used[b, r, dest] += taken
    s.n_held[b, source] -= n
    s.n_held[b, dest] += n
    _unlink_run(s, b, front, back, source)
    _link_run(s, b, front, back, dest)
    item = front
    for _ in range(n):
        s.bin_of[b, item] = dest
        item = s.next_held[b, item]


@inlined
def touch(s, b, first, n):
    """Move placed items first .. first + n - 1, one after another, to the front of their bins' lists.

    Items that are already consecutive there, such as those last touched together, are moved as one piece.
    """
    item = first
    while item < first + n:
        front = run_front(s, b, item, first + n)
        dest = s.bin_of[b, front]
        if s.first_held[b, dest] != front:
            _unlink_run(s, b, front, item, dest)
            _link_run(s, b, front, item, dest)
        item = front + 1


@inlined
def run_front(s, b, item, end):
    """Return the last item of the run `item`, `item` + 1, ... below `end` that is consecutive in a bin's list."""
    while item + 1 < end and s.next_held[b, item + 1] == item:
        item += 1
    return item


@inlined
def touch_last(s, b, item):
    """Move a placed item to the end of its bin's list."""
    dest = s.bin_of[b, item]
    tail = s.last_held[b, dest]
    if tail != item:
        _unlink_run(s, b, item, item, dest)
        s.next_held[b, tail] = item
        s.prev_held[b, item] = tail
        s.next_held[b, item] = NO_ITEM
        s.last_held[b, dest] = item


@inlined
def _link_run(s, b, front, back, dest):
    """Insert linked items, from `front` to `back`, at the front of a bin's list."""
    head = s.first_held[b, dest]
    s.next_held[b, back] = head
    s.prev_held[b, front] = NO_ITEM
    if head != NO_ITEM:
        s.prev_held[b, head] = back
    else:
        s.last_held[b, dest] = back
    s.first_held[b, dest] = front


@inlined
def _unlink_run(s, b, front, back, dest):
    """Remove linked items, from `front` to `back`, from a bin's list."""
    before, after = s.prev_held[b, front], s.next_held[b, back]
    if before == NO_ITEM:
        s.first_held[b, dest] = after
    else:
        s.next_held[b, before] = after
    if after != NO_ITEM:
        s.prev_held[b, after] = before
    else:
        s.last_held[b, dest] = before


def place_all(s: ResourceState, b: int, bin_of: IntArray, variant_of: IntArray) -> None:
    """Place all items of row b at once, as `place` would one by one. The caller must ensure that they fit."""
    m = len(bin_of)
    for array in (s.used, s.n_held):
        array[b] = 0
    for array in (s.bin_of, s.variant_of, s.next_held, s.prev_held):
        array[b] = NO_ITEM
    s.bin_of[b, :m], s.variant_of[b, :m] = bin_of, variant_of
    taken = s.demand[b, s.shape_of[b, :m], variant_of]
    for r in range(taken.shape[1]):
        s.used[b, r] = np.bincount(bin_of, taken[:, r], s.used.shape[2])  # float64: exact for sums below 2^53
    s.n_held[b] = np.bincount(bin_of, minlength=s.n_held.shape[1])
    s.first_held[b], s.next_held[b, :m], s.last_held[b], s.prev_held[b, :m] = links_of(bin_of, s.n_held.shape[1])


def links_of(bin_of: IntArray | LongArray, n_bins: int) -> tuple[LongArray, LongArray, LongArray, LongArray]:
    """Return the links of the bins' lists: first of each bin, next of each item, last, previous; NO_ITEM if none.

    Each list starts with the bin's last item.
    """
    first, last = np.full(n_bins, NO_ITEM), np.full(n_bins, NO_ITEM)
    after, before = np.full(len(bin_of), NO_ITEM), np.full(len(bin_of), NO_ITEM)
    order = np.argsort(bin_of, kind="stable")
    bins = bin_of[order]
    joined = bins[1:] == bins[:-1]
    after[order[1:][joined]], before[order[:-1][joined]] = order[:-1][joined], order[1:][joined]
    first[bin_of[before == NO_ITEM]] = np.flatnonzero(before == NO_ITEM)
    last[bin_of[after == NO_ITEM]] = np.flatnonzero(after == NO_ITEM)
    return first, after, last, before


@kernel
def clear(s, b):
    """Remove every item of row b from its bin."""
    for r in range(s.used.shape[1]):
        for n in range(s.used.shape[2]):
            s.used[b, r, n] = 0
    s.bin_of[b, :] = UNPLACED
    s.variant_of[b, :] = UNPLACED
    s.next_held[b, :] = NO_ITEM
    s.prev_held[b, :] = NO_ITEM
    s.first_held[b, :] = NO_ITEM
    s.last_held[b, :] = NO_ITEM
    s.n_held[b, :] = 0


def check(s: ResourceState, b: int) -> None:
    """Raise ValueError where row b breaks an invariant; for tests and after loading a snapshot.

    Checks what `check_links` does, and that no bin is used above its capacity.
    """
    check_links(s, b)
    _expect(bool((s.used[b] <= s.capacity[b]).all()), b, "no bin is used above its capacity")


def check_links(s: ResourceState, b: int) -> None:
    """Raise ValueError unless `used` is the sum of the demands placed and every link agrees with `bin_of`.

    This is the check for covering problems, where `used` may exceed `capacity`.
    """
    used = np.zeros_like(s.used[b])
    for item in range(int(s.n_items[b])):
        dest, variant = s.bin_of[b, item], s.variant_of[b, item]
        if dest != UNPLACED:
            used[:, dest] += s.demand[b, s.shape_of[b, item], variant]
    _expect(np.array_equal(used, s.used[b]), b, "`used` is the sum of the demands placed")
    for dest in range(int(s.n_bins[b])):
        linked = _linked(s, b, dest)
        held = np.flatnonzero(s.bin_of[b, : s.n_items[b]] == dest)
        _expect(sorted(linked) == held.tolist(), b, f"the links of bin {dest} name the items it holds")
        _expect(len(linked) == s.n_held[b, dest], b, f"`n_held` counts the items of bin {dest}")
        last = linked[-1] if linked else NO_ITEM
        _expect(last == s.last_held[b, dest], b, f"`last_held` ends the list of bin {dest}")


def _linked(s: ResourceState, b: int, dest: int) -> list[int]:
    items: list[int] = []
    item = int(s.first_held[b, dest])
    while item != NO_ITEM and len(items) <= s.n_items[b]:
        items.append(item)
        item = int(s.next_held[b, item])
    return items


def _expect(holds: Any, b: int, what: str) -> None:
    if not holds:
        raise ValueError(f"Row {b} of the resource state is inconsistent: expected that {what}.")
