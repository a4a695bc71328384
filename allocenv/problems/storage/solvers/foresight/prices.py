"""Slot prices: the recent cost, in microseconds, of freeing one slot on each device but the last.

A slot is the room for one page. Prices are an array [D - 1, 2], whose columns are the time spent on moves and the
evicted page's remaining value.
"""

from math import exp

import numpy as np

from allocenv.core import Array
from allocenv.jit import inlined
from allocenv.problems.storage.costs import access_us, eviction_us
from allocenv.problems.storage.devices import WRITE
from allocenv.problems.storage.state import State
from allocenv.problems.storage.system import FREE, Rules

MOVE_TIME, LOST_VALUE = range(2)
UPDATE_RATE = 0.02  # the weight of the newest evicted run in the moving average


def initial_prices(rules: Rules) -> Array:
    """Return the prices before any eviction: the time to evict a single page with no value."""
    n_upper_devices = len(rules.capacity) - 1
    prices = np.zeros((n_upper_devices, 2))
    prices[:, MOVE_TIME] = [eviction_us(rules, device, 1) for device in range(n_upper_devices)]
    return prices


@inlined
def update_price(rules: Rules, prices: Array, device: int, n_pages: int, lost_us: float) -> None:
    """Update a device's price after evicting a run of pages that would have saved `lost_us` in total."""
    move_us = eviction_us(rules, device, n_pages) / n_pages
    prices[device, MOVE_TIME] += UPDATE_RATE * (move_us - prices[device, MOVE_TIME])
    prices[device, LOST_VALUE] += UPDATE_RATE * (lost_us / n_pages - prices[device, LOST_VALUE])


@inlined
def slot_move_us(rules: Rules, prices: Array, device: int, n_pages: float) -> float:
    """Return the move time to free one slot, for a request that needs `n_pages` slots."""
    recent_us: float = prices[device, MOVE_TIME]
    return min(recent_us, eviction_us(rules, device, n_pages) / n_pages)


@inlined
def promotion_us(rules: Rules, prices: Array, op: int, n_pages: int) -> float:
    """Return the time to move a request's pages to the fastest device, including evictions."""
    if rules.accounting == FREE:
        return 0.0

    time_us = access_us(rules, 0, WRITE, n_pages, False) + n_pages * slot_move_us(rules, prices, 0, n_pages)
    if op == WRITE:  # the write to the slowest device is no longer needed
        time_us -= access_us(rules, rules.capacity.size - 1, WRITE, n_pages, False)
    return time_us


@inlined
def eviction_discount(rules: Rules, state: State, row: int, device: int, horizon: float, clock: int) -> float:
    """Return the discount on an eviction that only happens once the device is full: 1 if it already is, else less.

    The device is assumed to keep filling at its average rate over the `clock` page accesses so far.
    """
    n_used = state.alloc.used[row, 0, device]
    time_until_full = (rules.capacity[device] - n_used) * clock / max(n_used, 1)
    return exp(-time_until_full / horizon)
