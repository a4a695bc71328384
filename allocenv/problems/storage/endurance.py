"""Endurance limits: how many pages may be written to a device.

A device may be written at `Rules.max_write_rate`, and may run up to `WEAR_CREDIT_US` ahead. The slowest device
accepts every write, since pages must be stored somewhere.

These kernels take the fields of `Rules` and `State` that they need instead of the whole tuples, which compiles faster.
"""

from allocenv.core import Array, IntArray, LongArray
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.storage.system import WEAR_CREDIT_US

UNLIMITED_PAGES = 2.0**62  # stands for infinity, which cannot be converted to an integer


@inlined
def may_write(
    max_write_rate: Array, clock: Array, pages_written: LongArray, row: int, device: int, n_pages: int
) -> bool:
    """Return whether the device's endurance allows writing `n_pages` more pages."""
    slowest = max_write_rate.size - 1
    return device == slowest or pages_written[row, device] + n_pages <= max_write_rate[device] * (
        clock[row] + WEAR_CREDIT_US
    )


@kernel
def may_write_in_place(
    max_write_rate: Array,
    clock: Array,
    pages_written: LongArray,
    bin_of: IntArray,
    row: int,
    first_page: int,
    n_pages: int,
) -> bool:
    """Return whether every device that holds one of the pages has the endurance left to write all of them."""
    allowed = True
    for page in range(first_page, first_page + n_pages):
        allowed &= may_write(max_write_rate, clock, pages_written, row, bin_of[row, page], n_pages)
    return allowed


@inlined
def next_target(
    capacity: LongArray,
    max_write_rate: Array,
    clock: Array,
    pages_written: LongArray,
    row: int,
    target: int,
    n_pages: int,
) -> int:
    """Return the first device, starting at `target`, that has the capacity and the endurance for a request."""
    slowest = max_write_rate.size - 1
    while target < slowest:
        if n_pages <= capacity[target] and may_write(max_write_rate, clock, pages_written, row, target, n_pages):
            break
        target += 1
    return target


@merged
def writable_room(
    capacity: LongArray,
    max_write_rate: Array,
    used: IntArray,
    pages_written: LongArray,
    clock: Array,
    row: int,
    device: int,
) -> int:
    """Return how many more pages fit on the device within its endurance."""
    room: int = capacity[device] - used[row, 0, device]
    if device < capacity.size - 1:
        max_written = min(max_write_rate[device] * (clock[row] + WEAR_CREDIT_US), UNLIMITED_PAGES)
        room = min(room, int(max_written) - pages_written[row, device])
    return room
