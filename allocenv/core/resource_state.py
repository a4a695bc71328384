"""The resource state shared by the four allocation problems: each item's bin and each bin's free capacity.

Axes: B rows, M items, N bins, R resources, K shapes (items of one shape are interchangeable) and V variants (the ways
in which a bin can hold a shape, such as on one NUMA node or on two).

Each bin's items form a doubly linked list, with the most recently placed or touched item at the front. This lets
kernels iterate over one bin without scanning all items, and doubles as the LRU order of a cache.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core.arrays import copy_padded
from allocenv.core.types import Array, BoolArray, IntArray, LongArray
from allocenv.jit import by_address, inlined, interpreted, kernel

UNPLACED = -1  # sentinel for a bin or variant index
NO_ITEM = -1  # sentinel for an item index


@by_address
class ResourceState(NamedTuple):
    """The bin of each item and the used capacity of each bin, for B episodes with one row each.

    There are M items, N bins, R resources, K shapes of items, and V variants in which a bin can hold an item. A row may
    use fewer than M items, N bins and K shapes; `n_items` and `n_bins` count the real ones. All amounts are integers.

    Read the arrays freely, but change placements only through the methods, which are for problems in plain Python, or
    through the functions of `allocenv.core.resource_state`, which kernels can call.
    """

    capacity: IntArray  # [B, R, N]     each bin's capacity
    used: IntArray  # [B, R, N]     the total demand placed in each bin
    demand: IntArray  # [B, K, V, R]  the demand of each shape in each variant
    n_variants: IntArray  # [B, K]        the number of variants of each shape
    shape_of: IntArray  # [B, M]        each item's shape
    bin_of: IntArray  # [B, M]        each item's bin, or UNPLACED
    variant_of: IntArray  # [B, M]        each item's variant, or UNPLACED
    n_held: IntArray  # [B, N]        the number of items in the bin
    first_held: IntArray  # [B, N]        the front of the bin's list, or NO_ITEM
    last_held: IntArray  # [B, N]        the back of the bin's list, or NO_ITEM
    next_held: IntArray  # [B, M]        the next item in the list, or NO_ITEM
    prev_held: IntArray  # [B, M]        the previous item in the list, or NO_ITEM
    n_items: IntArray  # [B]
    n_bins: IntArray  # [B]

    @staticmethod
    def allocate(n_rows: int, items: int, bins: int, resources: int = 1, variants: int = 1) -> ResourceState:
        """Return an empty state in which each item has a shape of its own.

        Args:
            n_rows: the number of episodes, B.
            items: the most items of an episode, M.
            bins: the most bins, N.
            resources: the number of resources, R, such as cores and memory.
            variants: the number of ways in which a bin can hold an item, V.
        """
        return empty_resource_state(n_rows, items, bins, resources, shapes=items, variants=variants)

    @staticmethod
    def of(demand: ArrayLike, capacity: ArrayLike) -> ResourceState:
        """Return the state of a single episode, row 0, with all items unplaced. An `Allocation` hides the row.

        Args:
            demand: the demand of each item, in the shapes that `reset` takes.
            capacity: the capacity of each bin: [N] for one resource, or [R, N].
        """
        n_resources, n_bins = np.atleast_2d(capacity).shape
        n_items, *other_axes = np.shape(demand)
        n_variants = other_axes[0] if len(other_axes) == 2 else 1

        state = ResourceState.allocate(1, n_items, n_bins, n_resources, n_variants)
        state.reset(0, demand, capacity)
        return state

    def reset(self, row: int, demand: ArrayLike, capacity: ArrayLike) -> None:
        """Start an episode in one row of a state from `allocate`, with all items unplaced.

        Args:
            row: the row to reset.
            demand: the demand of up to M items: [items] for one resource, [items, R] for several, and
                [items, V, R] if there are variants.
            capacity: the capacity of the bins: one number for all, [N] for one resource, or [R, N].

        Raises:
            ValueError: an array has another shape, or an amount is not an integer from 0 to 2**31 - 1.
        """
        _, max_items, n_variants, n_resources = self.demand.shape
        demands = _as_amounts(demand, "demand")
        capacities = _as_amounts(capacity, "capacity")

        given_shape = demands.shape
        while demands.ndim in (1, 2):
            demands = demands[:, None]
        if demands.shape[1:] != (n_variants, n_resources) or len(demands) > max_items:
            expected = f"at most {max_items} items, {n_variants} variants and {n_resources} resources"
            raise ValueError(f"demand: expected {expected}, got the shape {given_shape}.")

        _clear_without_compiling(self, row)
        self.n_items[row] = len(demands)
        self.n_bins[row] = self.capacity.shape[2]
        self.capacity[row] = capacities

        copy_padded(self.demand[row], demands)
        self.n_variants[row] = n_variants
        self.shape_of[row] = np.arange(max_items)

    def unplaced(self, row: int) -> LongArray:
        """Return the indices of the items that are in no bin, in ascending order.

        Args:
            row: the index of the episode.
        """
        return np.flatnonzero(self.bin_of[row, : self.n_items[row]] == UNPLACED)

    def free(self, row: int) -> IntArray:
        """Return the free capacity of each bin, [R, N].

        Args:
            row: the index of the episode.
        """
        free: IntArray = self.capacity[row] - self.used[row]
        return free

    def bins_with_room(self, row: int, item: int, variant: int = 0) -> BoolArray:
        """Return a mask [N] of the bins whose free capacity can hold the item.

        Args:
            row: the index of the episode.
            item: the index of the item.
            variant: the way in which a bin holds the item, such as on which NUMA node.
        """
        return room_mask(self.demand[row, self.shape_of[row, item], variant], self.free(row))

    def assign(self, row: int, item: int, dest: int, variant: int = 0) -> None:
        """Put an item into a bin, and take it out of the one that held it. Capacities are not checked.

        Args:
            row: the index of the episode.
            item: the index of the item.
            dest: the index of its new bin.
            variant: the way in which a bin holds the item, such as on which NUMA node.
        """
        if self.bin_of[row, item] != UNPLACED:
            _remove_without_compiling(self, row, item)
        _place_without_compiling(self, row, item, dest, variant)


def empty_resource_state(n: int, items: int, bins: int, resources: int, shapes: int, variants: int) -> ResourceState:
    """Return a state of `n` rows with the given axis lengths, and with no items, bins or shapes yet."""

    def filled(value: int, *shape: int) -> IntArray:
        return np.full((n, *shape), value, np.int32)

    def zeros(*shape: int) -> IntArray:
        return np.zeros((n, *shape), np.int32)

    return ResourceState(
        capacity=zeros(resources, bins),
        used=zeros(resources, bins),
        demand=zeros(shapes, variants, resources),
        n_variants=zeros(shapes),
        shape_of=zeros(items),
        bin_of=filled(UNPLACED, items),
        variant_of=filled(UNPLACED, items),
        n_held=zeros(bins),
        first_held=filled(NO_ITEM, bins),
        last_held=filled(NO_ITEM, bins),
        next_held=filled(NO_ITEM, items),
        prev_held=filled(NO_ITEM, items),
        n_items=zeros(),
        n_bins=zeros(),
    )


# Capacity checks


@inlined
def has_room(state: ResourceState, row: int, shape: int, dest: int, variant: int) -> bool:
    """Return whether the bin `dest` has room for one more item of the shape, held as `variant`."""
    if variant >= state.n_variants[row, shape]:
        return False

    for resource in range(state.capacity.shape[1]):
        need = state.demand[row, shape, variant, resource]
        if need > 0 and need > state.capacity[row, resource, dest] - state.used[row, resource, dest]:
            return False
    return True


@inlined
def fits(state: ResourceState, row: int, item: int, dest: int, variant: int) -> bool:
    """Return whether the bin `dest` has room for the item, treating the item's own current usage as free."""
    shape = state.shape_of[row, item]
    if state.bin_of[row, item] != dest:
        return has_room(state, row, shape, dest, variant)
    if variant >= state.n_variants[row, shape]:
        return False

    current_variant = state.variant_of[row, item]
    for resource in range(state.capacity.shape[1]):
        need = state.demand[row, shape, variant, resource]
        free = state.capacity[row, resource, dest] - state.used[row, resource, dest]
        if need > 0 and need > free + state.demand[row, shape, current_variant, resource]:
            return False
    return True


@kernel
def has_room_in(free: Array, demand: Array, dest: int, shape: int, leaving: int, arriving: int) -> bool:
    """Like `has_room`, but on the plain tables that search algorithms keep.

    Args:
        free: each bin's free capacity, [N, R].
        demand: each shape's demand, in the same unit, [K, V, R].
        dest: the destination bin.
        shape: the item's shape.
        leaving: the variant of a same-shaped item that leaves the bin first, or UNPLACED.
        arriving: the variant in which the item would be placed.
    """
    for resource in range(demand.shape[2]):
        need = demand[shape, arriving, resource]
        if need > 0:
            if leaving >= 0:
                need -= demand[shape, leaving, resource]
            if need > free[dest, resource]:
                return False
    return True


def room_mask(demand: IntArray | LongArray, free: IntArray | LongArray) -> BoolArray:
    """Return a mask [..., N] of the bins whose free capacity [R, N] can hold each demand [..., R]."""
    mask = np.ones((*demand.shape[:-1], free.shape[1]), np.bool_)
    for resource, available in enumerate(np.maximum(free, 0)):  # an overfull bin still has room for a demand of 0
        mask &= demand[..., resource, None] <= available
    return mask


# Placing and moving items


@kernel
def place(state: ResourceState, row: int, item: int, dest: int, variant: int) -> None:
    """Put an unplaced item into the bin `dest`. The caller must have checked `fits`."""
    shape = state.shape_of[row, item]
    for resource in range(state.capacity.shape[1]):
        state.used[row, resource, dest] += state.demand[row, shape, variant, resource]

    state.bin_of[row, item] = dest
    state.variant_of[row, item] = variant
    _link_run(state, row, item, item, dest)
    state.n_held[row, dest] += 1


@kernel
def remove(state: ResourceState, row: int, item: int) -> None:
    """Take a placed item out of its bin."""
    source = state.bin_of[row, item]
    shape = state.shape_of[row, item]
    variant = state.variant_of[row, item]
    for resource in range(state.capacity.shape[1]):
        state.used[row, resource, source] -= state.demand[row, shape, variant, resource]

    _unlink_run(state, row, item, item, source)
    state.bin_of[row, item] = UNPLACED
    state.variant_of[row, item] = UNPLACED
    state.next_held[row, item] = NO_ITEM
    state.prev_held[row, item] = NO_ITEM
    state.n_held[row, source] -= 1


@kernel
def move(state: ResourceState, row: int, item: int, dest: int, variant: int) -> None:
    """Move an item to another bin, or to another variant in the same bin."""
    remove(state, row, item)
    place(state, row, item, dest, variant)


@kernel
def move_run(state: ResourceState, row: int, front: int, back: int, count: int, dest: int) -> None:
    """Move `count` consecutive list entries, from `front` to `back`, to the front of the bin `dest`.

    The items must share a shape and a variant, which they keep. The caller must ensure that they fit.
    """
    source = state.bin_of[row, front]
    shape = state.shape_of[row, front]
    variant = state.variant_of[row, front]

    for resource in range(state.capacity.shape[1]):
        amount = count * state.demand[row, shape, variant, resource]
        state.used[row, resource, source] -= amount
        state.used[row, resource, dest] += amount
    state.n_held[row, source] -= count
    state.n_held[row, dest] += count

    _unlink_run(state, row, front, back, source)
    _link_run(state, row, front, back, dest)

    item = front
    for _ in range(count):
        state.bin_of[row, item] = dest
        item = state.next_held[row, item]


# List order


@inlined
def touch(state: ResourceState, row: int, first: int, count: int) -> None:
    """Move the placed items `first` to `first + count - 1`, one after another, to the front of their bins' lists.

    Items that are already adjacent in the list, such as those last touched together, move as one run.
    """
    item = first
    while item < first + count:
        front = run_front(state, row, item, first + count)
        bin_index = state.bin_of[row, front]
        if state.first_held[row, bin_index] != front:
            _unlink_run(state, row, front, item, bin_index)
            _link_run(state, row, front, item, bin_index)
        item = front + 1


@kernel
def touch_last(state: ResourceState, row: int, item: int) -> None:
    """Move a placed item to the back of its bin's list."""
    bin_index = state.bin_of[row, item]
    tail = state.last_held[row, bin_index]
    if tail != item:
        _unlink_run(state, row, item, item, bin_index)
        state.next_held[row, tail] = item
        state.prev_held[row, item] = tail
        state.next_held[row, item] = NO_ITEM
        state.last_held[row, bin_index] = item


@kernel
def run_front(state: ResourceState, row: int, item: int, end: int) -> int:
    """Follow `item`, `item + 1`, ... (below `end`) while each is directly ahead of the last; return the frontmost."""
    while item + 1 < end and state.next_held[row, item + 1] == item:
        item += 1
    return item


@kernel
def _link_run(state: ResourceState, row: int, front: int, back: int, bin_index: int) -> None:
    """Insert linked items, from `front` to `back`, at the front of a bin's list."""
    head = state.first_held[row, bin_index]
    state.next_held[row, back] = head
    state.prev_held[row, front] = NO_ITEM

    if head != NO_ITEM:
        state.prev_held[row, head] = back
    else:
        state.last_held[row, bin_index] = back
    state.first_held[row, bin_index] = front


@kernel
def _unlink_run(state: ResourceState, row: int, front: int, back: int, bin_index: int) -> None:
    """Remove linked items, from `front` to `back`, from a bin's list."""
    before = state.prev_held[row, front]
    after = state.next_held[row, back]

    if before == NO_ITEM:
        state.first_held[row, bin_index] = after
    else:
        state.next_held[row, before] = after

    if after != NO_ITEM:
        state.prev_held[row, after] = before
    else:
        state.last_held[row, bin_index] = before


# Whole rows


@kernel
def clear(state: ResourceState, row: int) -> None:
    """Remove every item of the row from its bin."""
    for resource in range(state.used.shape[1]):
        for bin_index in range(state.used.shape[2]):
            state.used[row, resource, bin_index] = 0

    state.bin_of[row, :] = UNPLACED
    state.variant_of[row, :] = UNPLACED
    state.next_held[row, :] = NO_ITEM
    state.prev_held[row, :] = NO_ITEM
    state.first_held[row, :] = NO_ITEM
    state.last_held[row, :] = NO_ITEM
    state.n_held[row, :] = 0


def place_all(state: ResourceState, row: int, bin_of: IntArray, variant_of: IntArray) -> None:
    """Place all items of a row, as `place` would one by one. The caller must ensure that they fit.

    Args:
        state: the resource state, with shapes and demands already set.
        row: the row to fill, which is cleared first.
        bin_of: the bin of each item, [n_items].
        variant_of: the variant of each item, [n_items].
    """
    n_items = len(bin_of)
    _, n_resources, n_bins = state.used.shape
    _clear_without_compiling(state, row)

    state.bin_of[row, :n_items] = bin_of
    state.variant_of[row, :n_items] = variant_of
    state.n_held[row] = np.bincount(bin_of, minlength=n_bins)

    demand = state.demand[row, state.shape_of[row, :n_items], variant_of]
    for resource in range(n_resources):
        state.used[row, resource] = np.bincount(bin_of, demand[:, resource], n_bins)  # exact for sums below 2**53

    first, following, last, previous = links_of(bin_of, n_bins)
    state.first_held[row] = first
    state.last_held[row] = last
    state.next_held[row, :n_items] = following
    state.prev_held[row, :n_items] = previous


def fill_one_bin(state: ResourceState, row: int, n_items: int, capacity: Array, dest: int) -> None:
    """Reset a row to `n_items` items of size 1, as if they had been placed in the bin `dest` one after another.

    There is a single resource, and `capacity` [n_bins] gives each bin's capacity.
    """
    _clear_without_compiling(state, row)

    state.n_items[row] = n_items
    state.n_bins[row] = len(capacity)
    state.n_variants[row, 0] = 1
    state.demand[row, 0, 0, 0] = 1
    state.capacity[row, 0, : len(capacity)] = capacity

    state.bin_of[row, :n_items] = dest
    state.variant_of[row, :n_items] = 0
    state.used[row, 0, dest] = n_items
    state.n_held[row, dest] = n_items

    state.first_held[row, dest] = n_items - 1
    state.last_held[row, dest] = 0
    state.next_held[row, 1:n_items] = np.arange(n_items - 1)
    state.prev_held[row, : n_items - 1] = np.arange(1, n_items)


def links_of(bin_of: IntArray | LongArray, n_bins: int) -> tuple[LongArray, LongArray, LongArray, LongArray]:
    """Build the bins' linked lists from each item's bin, [M]. Each list starts with its highest-numbered item.

    Returns:
        Each bin's first item [N], each item's successor [M], each bin's last item [N] and each item's
        predecessor [M], with NO_ITEM where there is none.
    """
    order = np.argsort(bin_of, kind="stable")
    sorted_bins = bin_of[order]
    same_bin = sorted_bins[1:] == sorted_bins[:-1]
    lower = order[:-1][same_bin]
    higher = order[1:][same_bin]

    following = np.full(len(bin_of), NO_ITEM)
    previous = np.full(len(bin_of), NO_ITEM)
    following[higher] = lower
    previous[lower] = higher

    first = np.full(n_bins, NO_ITEM)
    last = np.full(n_bins, NO_ITEM)
    first[bin_of[previous == NO_ITEM]] = np.flatnonzero(previous == NO_ITEM)
    last[bin_of[following == NO_ITEM]] = np.flatnonzero(following == NO_ITEM)
    return first, following, last, previous


def _clear_without_compiling(state: ResourceState, row: int) -> None:
    """The NumPy equivalent of `clear`, which saves Python callers the compilation time."""
    state.used[row] = 0
    state.n_held[row] = 0
    for placement in (state.bin_of, state.variant_of):
        placement[row] = UNPLACED
    for links in (state.next_held, state.prev_held, state.first_held, state.last_held):
        links[row] = NO_ITEM


_place_without_compiling = interpreted(place)
_remove_without_compiling = interpreted(remove)


def _as_amounts(values: ArrayLike, name: str) -> IntArray:
    """Return the values as 32-bit integers. Raises ValueError for a negative one, or one that this would change."""
    given = np.asarray(values)
    is_valid = (given >= 0) & (given < 2**31) & (given == np.floor(given))
    if not is_valid.all():
        found = given[~is_valid][0]
        raise ValueError(f"{name}: expected integers from 0 to 2**31 - 1, got {found}. Choose another unit, and round.")
    return given.astype(np.int32)


# Invariants


def check(state: ResourceState, row: int) -> None:
    """Raise ValueError if the row fails `check_links`, or if a bin is used above its capacity."""
    check_links(state, row)
    _require(bool((state.used[row] <= state.capacity[row]).all()), row, "no bin is used above its capacity")


def check_links(state: ResourceState, row: int) -> None:
    """Raise ValueError unless `used` is the sum of the placed demands and every list agrees with `bin_of`.

    Covering problems use this instead of `check`, because their `used` may exceed `capacity`.
    """
    used = np.zeros_like(state.used[row])
    for item in range(int(state.n_items[row])):
        bin_index = int(state.bin_of[row, item])
        if bin_index != UNPLACED:
            used[:, bin_index] += state.demand[row, state.shape_of[row, item], state.variant_of[row, item]]
    _require(np.array_equal(used, state.used[row]), row, "`used` is the sum of the demands placed")

    for bin_index in range(int(state.n_bins[row])):
        linked = _linked_items(state, row, bin_index)
        items_in_bin = np.flatnonzero(state.bin_of[row, : state.n_items[row]] == bin_index)
        last = linked[-1] if linked else NO_ITEM

        _require(sorted(linked) == items_in_bin.tolist(), row, f"the links of bin {bin_index} name the items it holds")
        _require(len(linked) == state.n_held[row, bin_index], row, f"`n_held` counts the items of bin {bin_index}")
        _require(last == state.last_held[row, bin_index], row, f"`last_held` ends the list of bin {bin_index}")


def _linked_items(state: ResourceState, row: int, bin_index: int) -> list[int]:
    items: list[int] = []
    item = int(state.first_held[row, bin_index])
    while item != NO_ITEM and len(items) <= state.n_items[row]:  # a damaged list may be a cycle
        items.append(item)
        item = int(state.next_held[row, item])
    return items


def _require(condition: bool, row: int, invariant: str) -> None:
    if not condition:
        raise ValueError(f"Row {row} of the resource state is inconsistent: expected that {invariant}.")
