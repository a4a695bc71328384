"""Simulation model of hybrid storage: state, serving of requests, cost of moves. Start reading here.

Every page lives on exactly one device (tiering, not caching). Each request is served with a target device: writes
go to the target; reads are served from the device that holds the page, which is then moved to the target if it is
not there yet. If the target is full, its least recently used pages are moved down to the next device, and so on.
Devices work in parallel; each I/O waits for the earlier ones on the same device. Moves of neighbouring pages are
merged into one I/O.

In a cache (`Rules.cached`) the last device holds every page and the first one copies of some: see `serve_cached`.

Kernels read the arrays they need out of the state in their first lines. At every later access numba copies the
whole state; the optimiser removes these copies again, which takes most of the compile time.

Sources: Sibyl (ISCA 2022, sections 2 and 5) for the model of placement and eviction. How moves are charged is a
separate rule here (`rules.ACCOUNTING_MEANS`), since it decides every ranking.
"""

import numpy as np

from allocenv.core.resource_state import (
    move_run,
    run_front,
    touch,
    touch_last,
)
from allocenv.jit import inlined, kernel, merged
from allocenv.jit.random import next_bits
from allocenv.problems.storage.devices import MEAN_SQRT_DISTANCE, READ, WRITE
from allocenv.problems.storage.endurance import may_write, next_target
from allocenv.problems.storage.state import current_time
from allocenv.problems.storage.system import BACKGROUND, CHARGED, FREE, WEAR_CREDIT_US

STAY = -1  # target: leave every page on its device
UNLIMITED = 2.0**62  # pages


@inlined
def service_us(rules, s, b, device, op, address, n):
    """Return the time of one I/O of n pages on an idle device; updates its head and busy time."""
    timing, span, head, noise, busy = rules.timing, rules.span, s.head, s.noise, s.busy
    us = timing.first_page_us[op, device] + (n - 1) * timing.next_page_us[op, device]
    if timing.full_seek_us[device] > 0.0 or timing.sigma[op, device] > 0.0:
        us = _with_seek_and_spread(timing, span, head, noise, b, device, op, address, n, us)
    busy[b, device] += us
    return us


@kernel
def _with_seek_and_spread(timing, span, head, noise, b, device, op, address, n, us):
    """Add seek and rotation to the time of an I/O and apply the random variation of the device."""
    if timing.full_seek_us[device] > 0.0:
        if head[b, device] != address:
            far = min(abs(address - head[b, device]) / span, 1.0)
            us += timing.track_us[device] + (timing.full_seek_us[device] - timing.track_us[device]) * np.sqrt(far)
            us += timing.rotation_us[device]
        head[b, device] = address + n
    if timing.sigma[op, device] > 0.0:
        us *= _spread(noise, b, timing.sigma[op, device])
    return us


@kernel
def _spread(noise, b, sigma):
    """Return a lognormal factor of mean 1 (Box and Muller 1958)."""
    one = ((next_bits(noise[b]) >> 10) + 1) * (1.0 / (1 << 53))
    two = (next_bits(noise[b]) >> 10) * (1.0 / (1 << 53))
    normal = np.sqrt(-2.0 * np.log(one)) * np.cos(2.0 * np.pi * two)
    return np.exp(sigma * normal - sigma * sigma / 2.0)


@merged
def serve(x, rules, s, b, target, spare=0):
    """Serve the next request with a target device (or STAY), on tiers or a cache; return its latency."""
    if rules.is_cache:
        return serve_cached(x, rules, s, b, target)
    return serve_on_tiers(x, rules, s, b, target, spare)


@inlined
def serve_on_tiers(x, rules, s, b, target, spare):
    """Serve the next request of trace `x` with a target device (or STAY); return its latency.

    A target that cannot take the request is replaced by the next slower one that can. If pages move to the target,
    enough pages are evicted from it to leave room for `spare` more.
    """
    t, last, bin_of = s.next_request[b], rules.capacity.size - 1, s.alloc.bin_of
    first, n, op = x.first_page[t], x.n_pages[t], WRITE if x.is_write[t] else READ
    _come(x, rules, s, b, t)
    if target != STAY:
        target = next_target(rules.capacity, rules.max_write_rate, s.clock, s.written, b, target, n)
    elif op == WRITE and not _may_write_in_place(rules.max_write_rate, s.clock, s.written, bin_of, b, first, n):
        target = last
    _touch(s, b, first, n, t)
    redirected = op == WRITE and target != STAY
    if redirected:
        finish = _queue(x, rules, s, b, target, WRITE, first, n)
    else:
        finish = _serve_in_place(x, rules, s, b, first, n, op)
    moving, missing = 0.0, _missing(bin_of, b, first, n, target)
    if missing > 0:
        moving = _make_room(x, rules, s, b, target, missing + spare, finish)
        moving += _bring(x, rules, s, b, first, n, target, t, finish, redirected)
    return _leave(rules, s, b, t, n, op, finish, moving)


@kernel
def serve_cached(x, rules, s, b, target):
    """Serve the next request of a cache that admits it (target 0) or bypasses it (any other); return its latency.

    Cached pages are read from the cache either way. A write that bypasses the cache invalidates the copies. The pages
    of an admitted request enter the cache; those of a read do so after the reply, while the device is idle, unless
    moves are charged. Least recently used pages make room, and only dirty ones are written back. A request that needs
    their room waits for the slower device where this is behind by more than a cache full of dirty pages.
    """
    t = s.next_request[b]
    first, n, op = x.first_page[t], x.n_pages[t], WRITE if x.is_write[t] else READ
    _come(x, rules, s, b, t)
    admitted = target == 0 and next_target(rules.capacity, rules.max_write_rate, s.clock, s.written, b, 0, n) == 0
    _touch(s, b, first, n, t)
    if op == READ:
        finish = _serve_in_place(x, rules, s, b, first, n, READ)
    else:
        finish = s.clock[b]
        if admitted:
            finish = _queue(x, rules, s, b, 0, WRITE, first, n)
        if rules.write_through or not admitted:
            finish = max(finish, _queue(x, rules, s, b, 1, WRITE, first, n))
    moving = 0.0
    missing = _missing(s.alloc.bin_of, b, first, n, 0) if admitted else 0
    if missing > 0:
        moving = _make_room_in_cache(x, rules, s, b, missing, finish)
        free_at = s.free_at[b, 0]
        moving += _bring(x, rules, s, b, first, n, 0, t, finish, op == WRITE)
        if rules.accounting == BACKGROUND:
            s.free_at[b, 0] = free_at
        if s.last_eviction_us[b] > 0.0:  # pages were written back
            if rules.accounting == CHARGED:
                moving = max(moving, s.free_at[b, 1] - finish)
            else:
                finish = max(finish, s.free_at[b, 1] - rules.capacity[0] * _random_write_us(rules.timing, 1))
    if op == WRITE:
        for page in range(first, first + n):
            if admitted:
                s.dirty[b, page] = not rules.write_through
            elif s.alloc.bin_of[b, page] == 0:
                _void(s, b, page, t)
    return _leave(rules, s, b, t, n, op, finish, moving)


@merged
def _random_write_us(timing, device):
    """Return the mean time to write a page anywhere on the device."""
    seek = timing.track_us[device] + (timing.full_seek_us[device] - timing.track_us[device]) * MEAN_SQRT_DISTANCE
    return timing.first_page_us[WRITE, device] + seek + timing.rotation_us[device]


@merged
def _void(s, b, page, t):
    """Drop a page from the cache."""
    move_run(s.alloc, b, page, page, 1, 1)
    s.last_move[b, page] = t
    s.dirty[b, page] = False


@merged
def _make_room_in_cache(x, rules, s, b, n, now):
    """Drop the least recently used pages until n more fit; return the time taken.

    Dirty pages are written back, neighbours by one I/O.
    """
    moving = 0.0
    run = length = 0
    leaving = n - (rules.capacity[0] - s.alloc.used[b, 0, 0])
    for _ in range(leaving):
        page = s.alloc.last_held[b, 0]
        if s.dirty[b, page]:
            if length > 0 and x.address[page] != x.address[run] + length:
                moving += _move_run(x, rules, s, b, 0, 1, run, length, now)
                length = 0
            if length == 0:
                run = page
            length += 1
            s.written[b, 1] += 1
            s.demoted[b] += 1
        _void(s, b, page, s.next_request[b])
        s.last_evictions[b] += 1
    if length > 0:
        moving += _move_run(x, rules, s, b, 0, 1, run, length, now)
    s.last_eviction_us[b] = moving
    return moving


@inlined
def serve_by_page(x, rules, s, b, target, leaving, n_leaving):
    """Serve the next request with a target device (or STAY) for each of its pages; return its latency.

    Like `serve`, with one I/O for every run of pages that share a target.

    Args:
        x, rules, s, b: trace, rules, state and its row.
        target: [>= pages of the request]  target of each page. STAY is replaced by the page's device, and a target that
            may not be written by the next slower one that can take the request. No device may get more pages than its
            capacity.
        leaving: pages to evict first if room is needed, in this order; none of the request itself.
        n_leaving: number of pages in `leaving`.
    """
    capacity, wear, clock, written, bin_of = rules.capacity, rules.max_write_rate, s.clock, s.written, s.alloc.bin_of
    t = s.next_request[b]
    first, n, op = x.first_page[t], x.n_pages[t], WRITE if x.is_write[t] else READ
    _come(x, rules, s, b, t)
    for k in range(n):
        here = bin_of[b, first + k]
        if target[k] == STAY:
            target[k] = here
        if (op == WRITE or target[k] != here) and not may_write(wear, clock, written, b, target[k], n):
            target[k] = next_target(capacity, wear, clock, written, b, target[k] + 1, n)
    _touch(s, b, first, n, t)
    for k in range(n_leaving - 1, -1, -1):
        touch_last(s.alloc, b, leaving[k])
    if op == WRITE:
        finish = _write_by_page(x, rules, s, b, target, first, n)
    else:
        finish = _serve_in_place(x, rules, s, b, first, n, op)
    moving, evicting = 0.0, 0.0
    for device in range(rules.capacity.size - 1, -1, -1):  # pages that move down free room on faster devices
        missing = 0
        for k in range(n):
            missing += target[k] == device and bin_of[b, first + k] != device
        if missing > 0:
            evicting += _make_room(x, rules, s, b, device, missing, finish)
            moving += _bring_by_page(x, rules, s, b, target, first, n, op, device, t, finish)
    s.last_eviction_us[b] = evicting
    return _leave(rules, s, b, t, n, op, finish, moving + evicting)


@inlined
def _come(x, rules, s, b, t):
    """Start the next request: set the clock to its arrival."""
    time, open_loop, us_per_tick, clock, done = x.time, rules.open_loop, rules.us_per_tick, s.clock, s.finish_time
    s.last_evictions[b], s.last_eviction_us[b] = 0, 0.0
    clock[b] = time[t] * us_per_tick if open_loop else done[b]


@inlined
def _touch(s, b, first, n, t):
    """Record the request's access to its pages."""
    accesses, last_access, bin_of, fast_pages = s.accesses, s.last_access, s.alloc.bin_of, s.fast_pages
    s.pages_served[b] += n
    touch(s.alloc, b, first, n)
    fast = 0
    for page in range(first, first + n):
        accesses[b, page] += 1
        last_access[b, page] = t
        fast += bin_of[b, page] == 0
    fast_pages[b] += fast


@inlined
def _leave(rules, s, b, t, n, op, finish, moving):
    """Finish the request: update clocks and totals, and return its latency."""
    finish += moving * (rules.accounting == CHARGED)
    latency = finish - s.clock[b]
    s.finish_time[b] = finish
    s.next_request[b] = t + 1
    s.served[b] += 1
    s.latency[b] += latency
    s.fast_only_latency[b] += rules.timing.first_page_us[op, 0] + (n - 1) * rules.timing.next_page_us[op, 0]
    s.last_latency[b] = latency
    return latency


@inlined
def _write_by_page(x, rules, s, b, target, first, n):
    """Write every run of pages with the same target by one I/O; return when the last one is done."""
    finish = s.clock[b]
    run = 0
    for k in range(1, n + 1):
        if k == n or target[k] != target[run]:
            finish = max(finish, _queue(x, rules, s, b, target[run], WRITE, first + run, k - run))
            run = k
    return finish


@inlined
def _bring_by_page(x, rules, s, b, target, first, n, op, device, t, now):
    """Move the pages with target `device` there; return the time taken.

    After a read they have to be written there first; after a write they already were.
    """
    moving = 0.0
    length = 0
    for k in range(n + 1):
        if k < n and target[k] == device and s.alloc.bin_of[b, first + k] != device:
            _relocate(s, b, first + k, first + k, 1, device, t)
            length += 1
        elif length > 0:
            if op == READ:
                s.written[b, device] += length
                moving += _move_io(x, rules, s, b, device, WRITE, first + k - length, length, now)
            length = 0
    return moving


@kernel
def _may_write_in_place(wear, clock, written, bin_of, b, first, n):
    """Return whether all devices that hold some of the pages have the endurance left to write all of them."""
    allowed = True
    for page in range(first, first + n):
        device = bin_of[b, page]
        allowed &= may_write(wear, clock, written, b, device, n)
    return allowed


@inlined
def _missing(bin_of, b, first, n, target):
    """Return how many of the pages are not on the target; 0 without a target."""
    missing = 0
    for page in range(first, first + n):
        missing += bin_of[b, page] != target and target != STAY
    return missing


@inlined
def _queue(x, rules, s, b, device, op, first, n):
    """Queue one I/O of the request itself on a device; return when it is done."""
    free_at = s.free_at
    s.written[b, device] += n * (op == WRITE)
    start = max(s.clock[b], free_at[b, device])
    free_at[b, device] = start + service_us(rules, s, b, device, op, x.address[first], n)
    return free_at[b, device]


@inlined
def _serve_in_place(x, rules, s, b, first, n, op):
    """Access every run of pages on the same device by one I/O; return when the last one is done."""
    finish, bin_of = s.clock[b], s.alloc.bin_of
    run = first
    while run < first + n:
        device, end = bin_of[b, run], run + 1
        while end < first + n and bin_of[b, end] == device:
            end += 1
        finish = max(finish, _queue(x, rules, s, b, device, op, run, end - run))
        run = end
    return finish


@inlined
def _relocate(s, b, front, back, n, target, t):
    """Move n pages that are consecutive in a device's list, from `front` to `back`, to the target and count them."""
    last_move, next_held, up = s.last_move, s.alloc.next_held, target < s.alloc.bin_of[b, front]
    s.promoted[b] += n * up
    s.demoted[b] += n * (not up)
    move_run(s.alloc, b, front, back, n, target)
    page = front
    for _ in range(n):
        last_move[b, page] = t
        page = next_held[b, page]


@inlined
def _settle(s, b, page, end, target, t):
    """Move pages `page` to `end` - 1, none of them on the target, to the target."""
    while page < end:
        front = run_front(s.alloc, b, page, end)
        _relocate(s, b, front, page, front - page + 1, target, t)
        page = front + 1


@inlined
def _bring(x, rules, s, b, first, n, target, t, now, written):
    """Move the missing pages to the target; return the time taken.

    Unless they were `written` there by the request, write each run of them.
    """
    moving, page, bin_of = 0.0, first, s.alloc.bin_of
    while page < first + n:
        end = _run_elsewhere(bin_of, b, page, first + n, target)
        if end > page:
            _settle(s, b, page, end, target, t)
            if not written:
                s.written[b, target] += end - page
                moving += _move_io(x, rules, s, b, target, WRITE, page, end - page, now)
        page = max(end, page + 1)
    return moving


@inlined
def _run_elsewhere(bin_of, b, page, end, target):
    """Return the end of the run of pages, starting at `page`, that are not on the target."""
    while page < end and bin_of[b, page] != target:
        page += 1
    return page


@inlined
def _move_io(x, rules, s, b, device, op, page, n, now):
    """Move pages by an I/O that starts at `now` or later; return its time under the accounting rule."""
    if rules.accounting == FREE:
        return 0.0
    us = service_us(rules, s, b, device, op, x.address[page], n)
    s.free_at[b, device] = max(s.free_at[b, device], now) + us
    return us


@kernel
def _make_room(x, rules, s, b, device, n, now):
    """Move the least recently used pages down until n more fit; return the time taken.

    The slowest full device is handled first, so that pages from faster devices find room. If a device is too small
    for all of them, all its pages leave, and the rest bypasses it to the next one.
    """
    capacity, wear, used, written, clock = rules.capacity, rules.max_write_rate, s.alloc.used, s.written, s.clock
    last_eviction_us = s.last_eviction_us
    moving = 0.0
    for level in range(capacity.size - 2, device - 1, -1):
        short = n
        for d in range(device, level + 1):
            short = max(short - (capacity[d] - used[b, 0, d]), 0)
        short = min(short, used[b, 0, level])
        down = 0.0
        while short > 0:
            below, room = level, 0
            while room < 1:
                below += 1
                room = _takes(capacity, wear, used, written, clock, b, below)
            many = min(short, room)
            down += _move_last(x, rules, s, b, level, below, many, now)
            short -= many
        moving += down
    last_eviction_us[b] = moving
    return moving


@inlined
def _takes(capacity, wear, used, written, clock, b, device):
    """Return how many more pages fit on the device within its endurance; the last device takes all."""
    room = capacity[device] - used[b, 0, device]
    if device < capacity.size - 1:
        allowed = min(wear[device] * (clock[b] + WEAR_CREDIT_US), UNLIMITED)
        room = min(room, int(allowed) - written[b, device])
    return room


@inlined
def _move_last(x, rules, s, b, device, below, n, now):
    """Move the n least recently used pages of a device to `below`, neighbours by one I/O; return the time taken."""
    address, prev_held, back = x.address, s.alloc.prev_held, s.alloc.last_held[b, device]
    s.written[b, below] += n
    s.last_evictions[b] += n
    moving, run, front, length = 0.0, back, back, 1
    for _ in range(n - 1):
        front = prev_held[b, front]
        if address[front] == address[run] + length:
            length += 1
        else:
            moving += _move_run(x, rules, s, b, device, below, run, length, now)
            run, length = front, 1
    moving += _move_run(x, rules, s, b, device, below, run, length, now)
    _relocate(s, b, front, back, n, below, s.next_request[b])
    return moving


@kernel
def _move_run(x, rules, s, b, source, dest, page, n, now):
    """Read n neighbouring pages and write them to another device; return the time of both."""
    read = _move_io(x, rules, s, b, source, READ, page, n, now)
    return read + _move_io(x, rules, s, b, dest, WRITE, page, n, now + read)


@inlined
def may_migrate(rules, s, b, page, target):
    """Return whether endurance and the migration bandwidth allow migrating the page to the target now.

    A migration moves at most one page per device: its own, and one from each full device down.
    """
    beyond = s.migrated[b] + rules.capacity.size > rules.max_migration_rate * current_time(
        rules, s, b
    )  # always false with an infinite budget
    return (
        not beyond
        and s.alloc.bin_of[b, page] != target
        and may_write(rules.max_write_rate, s.clock, s.written, b, target, 1)
    )


@kernel
def migrate(x, rules, s, b, page, target):
    """Move one page in the background; requests do not wait for it unless moves are charged.

    The caller must have checked `may_migrate`. If the target is full, its least recently used page moves down.
    """
    began = current_time(rules, s, b)
    s.last_evictions[b] = 0
    moving = _make_room(x, rules, s, b, target, 1, began)
    source = s.alloc.bin_of[b, page]  # making room may have moved it down
    moving += _move_run(x, rules, s, b, source, target, page, 1, began)
    _relocate(s, b, page, page, 1, target, s.next_request[b])
    s.written[b, target] += 1
    s.migrated[b] += 1 + s.last_evictions[b]
    if rules.accounting == CHARGED:
        s.finish_time[b] += moving
        s.latency[b] += moving
