"""Observations: the request and the candidates (slots), the devices (bins), the context, and placements.

The features of a slot are those of the papers (Sibyl, ISCA 2022, section 5; Harmonia, arXiv 2503.20507, table 1),
scaled to [0, 1]: sizes in 8 bins (1, 2-3, 4-7, .. 128 pages and above), intervals and counts in 64 bins of a quarter
octave, shares in 8 bins. The papers give the numbers of bins but not their edges.

In mode `admission` the request has the features of `admission.FEATURES` instead, and placements have none.

Intervals are counted in requests of the trace; 1 stands for "never". The migration interval is the time since the
page was last moved.
"""

import math
from typing import Any

import numpy as np

from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.storage.admission import FEATURES as ADMISSION_FEATURES
from allocenv.problems.storage.admission import write_admission_features
from allocenv.problems.storage.devices import READ, WRITE
from allocenv.problems.storage.episode import (
    ADMISSION,
    JOINT,
    MIGRATION,
    PLACEMENT,
    Episode,
    Form,
    Seen,
    act,
    find_moves,
    find_targets,
)
from allocenv.problems.storage.state import NEVER, current_time
from allocenv.problems.storage.system import WEAR_CREDIT_US

SLOT_FEATURES = (
    "the request writes",
    "size",
    "access interval of the (first) page",
    "its accesses",
    "its device / (D - 1)",
    "its migration interval",
    "free share of the fastest device",
    "share of the pages that are on the fastest device",
    "the request begins where the last one ended",
    "is a candidate for migration",
)
BIN_FEATURES = (
    "free share",
    "wait until its queue is empty, w / (1 + w) of reads anywhere on the slowest device",
    "read of a page, t / (1 + t) of the same",
    "write of a page, t / (1 + t)",
    "busy share of the time so far",
    "access interval of its least recently used page",
    "used share of the writes that its endurance allows (0: no limit)",
)
CONTEXT = (
    "requests left / those of the window",
    "migrations left / candidates",
    "last latency, l / (1 + l) of reads of the slowest device",
    "pages that the last request drove out, n / (8 + n)",
    "used share of the bandwidth of migration (0: no limit)",
)
PLACEMENT_FEATURES = (
    "share of the pages that are there",
    "pages that would have to leave it, n / (8 + n)",
    "time of the request there at rest, t / (1 + t) of reads of the slowest device",
    "wait until its queue is empty, as in the features of bins",
    "1: faster than where the (first) page is, -1: slower",
)
COUNT_BINS, SIZE_BINS, SHARE_BINS = 64, 8, 8


def slot_features(mode: int) -> tuple[str, ...]:
    """Return the features of a slot."""
    return ADMISSION_FEATURES if mode == ADMISSION else SLOT_FEATURES


def empty_seen(n: int, slots: int, devices: int, mode: int) -> Seen:
    """Allocate the observations of `n` windows."""
    features = {"F": len(slot_features(mode)), "G": len(BIN_FEATURES), "C": len(CONTEXT), "P": len(PLACEMENT_FEATURES)}
    seen = allocate_arrays(Seen, B=n, S=slots, D=devices, **features)
    seen.slot_bin[:] = -1
    return seen


def _step(migrates: bool, admits: bool) -> Any:
    """Return the kernel that steps episodes; without migrations and admission it compiles faster."""

    @kernel
    def step(x, rules, form, e, actions, out, lo, hi, warm):
        """Carry out one action in each of the rows lo..hi and update their observations; for `warm` see `act`."""
        s, w, seen, r = e.model, e.progress, e.obs, e.reuse
        for b in range(lo, hi):
            act(x, rules, form, s, w, r, seen.legal, b, actions[b, 0], actions[b, 1], out, warm, migrates, admits)
            describe(x, rules, form, s, w, seen, r, b, migrates, admits)

    return step


STEPS = {
    PLACEMENT: _step(migrates=False, admits=False),
    MIGRATION: (_with_migrations := _step(migrates=True, admits=False)),
    JOINT: _with_migrations,
    ADMISSION: _step(migrates=False, admits=True),
}


@merged
def describe(x, rules, form, s, w, seen, r, b, migrates, admits):
    """Write the observation of row b."""
    _describe_devices(x, rules, form, s, w.began, seen.bins, b)
    _describe_whole(rules, form, s, w, seen.context, b)
    find_targets(x, rules, form, s, w, seen.legal, b)
    if admits:
        _describe_admission(x, rules, s, w, seen, r, b)
    else:
        if migrates:
            find_moves(rules, s, w, seen.legal, b)
        for slot in range(seen.legal.shape[1]):
            _describe_slot(x, rules, form, s, w, seen, b, slot)


@kernel
def _describe_admission(x, rules, s, w, seen, r, b):
    """Write the features of the next request; all zero after the end."""
    seen.slot_mask[b, 0], seen.slot_bin[b, 0] = True, -1
    for f in range(seen.slots.shape[2]):
        seen.slots[b, 0, f] = 0.0
    if w.steps_left[b] > 0:
        seen.slot_bin[b, 0] = s.alloc.bin_of[b, x.first_page[s.next_request[b]]]
        if seen.legal[b, 0, 0]:
            write_admission_features(x, rules, s, r, b, seen.slots[b, 0])


@inlined
def _count(v):
    """Return a number of requests (or -1: never) as a feature."""
    if v < 0:
        return 1.0
    return min(int(4.0 * math.log2(1.0 + v)), COUNT_BINS - 1) / (COUNT_BINS - 1)


@inlined
def _size(pages):
    """Return a number of pages as a feature."""
    return min(int(math.log2(pages)), SIZE_BINS - 1) / (SIZE_BINS - 1)


@inlined
def _share(share):
    """Return a share as a feature."""
    return min(int(share * SHARE_BINS), SHARE_BINS - 1) / (SHARE_BINS - 1)


@inlined
def _since(now, when):
    """Return the number of requests since `when` as a feature."""
    return _count(-1 if when == NEVER else now - when)


@inlined
def _wait(x, rules, slow_us, at, free_at, now):
    """Return the time that the next request would wait for a device that is free at `free_at`, as a feature."""
    if rules.open_loop and at < x.time.size:
        now = x.time[at] * rules.us_per_tick
    wait = max(free_at - now, 0.0) / slow_us
    return wait / (1.0 + wait)


@kernel
def _describe_devices(x, rules, form, s, began, bins, b):
    busy, free_at, written, last_access, alloc = s.busy, s.free_at, s.written, s.last_access, s.alloc
    at, clock, come, elapsed = s.next_request[b], s.clock[b], current_time(rules, s, b), s.finish_time[b] - began[b]
    timing, slow_us = rules.timing, form.slow_us
    for d in range(rules.capacity.size):
        row, tail = bins[b, d], alloc.last_held[b, d]
        row[0] = _share((rules.capacity[d] - alloc.used[b, 0, d]) / rules.capacity[d])
        row[1] = _wait(x, rules, slow_us, at, free_at[b, d], come)
        for op in (READ, WRITE):
            row[2 + op] = timing.first_page_us[op, d] / (timing.first_page_us[op, d] + slow_us)
        row[4] = min(busy[b, d] / elapsed, 1.0) if elapsed > 0.0 else 0.0
        row[5] = 1.0 if tail == NO_ITEM else _since(at, last_access[b, tail])
        row[6] = min(written[b, d] / (rules.max_write_rate[d] * (clock + WEAR_CREDIT_US)), 1.0)


@inlined
def _describe_whole(rules, form, s, w, context, b):
    row, latency, evictions, migrated = context[b], s.last_latency[b] / form.slow_us, s.last_evictions[b], s.migrated[b]
    row[0] = (w.end[b] - s.next_request[b]) / (w.end[b] - w.begin[b])
    row[1] = w.moves_left[b] / max(w.candidates.shape[1], 1)
    row[2] = latency / (1.0 + latency)
    row[3] = evictions / (8.0 + evictions)
    allowed = rules.max_migration_rate * current_time(rules, s, b)
    row[4] = min(migrated / allowed, 1.0) if rules.max_migration_rate < np.inf and migrated > 0 else 0.0


@kernel
def _describe_slot(x, rules, form, s, w, seen, b, slot):
    """Write features and placements of one slot, whose `legal` is already set; all zero for an empty slot."""
    row, placements, allowed, slot_mask = seen.slots[b, slot], seen.placements[b, slot], seen.legal, seen.slot_mask
    slot_bin, free_share, begin = seen.slot_bin, seen.bins[b, 0, 0], w.begin[b]
    last_access, last_move, accesses, bin_of = s.last_access, s.last_move, s.accesses, s.alloc.bin_of
    used, free_at, come = s.alloc.used, s.free_at, current_time(rules, s, b)
    devices, t = rules.capacity.size, s.next_request[b]
    page, n, op = -1, 1, READ
    if slot > 0:
        page = w.candidates[b, slot - 1]
    elif form.mode != MIGRATION and w.steps_left[b] > 0:
        page, n, op = x.first_page[t], x.n_pages[t], WRITE if x.is_write[t] else READ
    for f in range(row.size):
        row[f] = 0.0
    slot_mask[b, slot], slot_bin[b, slot] = False, -1
    for d in range(devices):
        slot_mask[b, slot] |= allowed[b, slot, d]
        for f in range(placements.shape[1]):
            placements[d, f] = 0.0
        if allowed[b, slot, d] and page >= 0:
            wait = _wait(x, rules, form.slow_us, t, free_at[b, d], come)
            free = rules.capacity[d] - used[b, 0, d]
            _describe_placement(rules.timing, form.slow_us, bin_of, b, page, n, op, d, free, wait, placements[d])
    if page < 0:
        return
    device = bin_of[b, page]
    slot_bin[b, slot] = device
    row[0] = op
    row[1] = _size(n)
    row[2] = _since(t, last_access[b, page])
    row[3] = _count(accesses[b, page])
    row[4] = device / (devices - 1)
    row[5] = _since(t, last_move[b, page])
    row[6] = free_share
    row[7] = _share(_n_on(bin_of, b, page, n, 0) / n)
    if slot == 0 and t > begin:
        row[8] = x.address[page] == x.address[x.first_page[t - 1]] + x.n_pages[t - 1]
    row[9] = slot > 0


@inlined
def _n_on(bin_of, b, page, n, device):
    """Return how many of n pages are on the device."""
    count = 0
    for p in range(page, page + n):
        count += bin_of[b, p] == device
    return count


@inlined
def _describe_placement(timing, slow_us, bin_of, b, page, n, op, d, free, wait, row):
    there, here = _n_on(bin_of, b, page, n, d), bin_of[b, page]
    leaving = max(n - there - free, 0)
    time = (timing.first_page_us[op, d] + (n - 1) * timing.next_page_us[op, d]) / slow_us
    row[0] = there / n
    row[1] = leaving / (8.0 + leaving)
    row[2] = time / (1.0 + time)
    row[3] = wait
    row[4] = 0.0 if d == here else 1.0 if d < here else -1.0


def describe_again(x, rules, form: Form, e: Episode, b: int) -> None:
    """Write the observation of row b from Python."""
    describe(x, rules, form, *e, b, True, form.mode == ADMISSION)


def check(x, rules, form: Form, e: Episode, b: int) -> None:
    """Raise ValueError if the stored observation of row b differs from a new one."""
    kept = [array[b].copy() for array in e.obs]
    describe_again(x, rules, form, e, b)
    for name, before, after in zip(Seen._fields, kept, e.obs, strict=True):
        if not np.array_equal(before, after[b]):
            raise ValueError(f"Row {b}: the kept `{name}` differ from a rebuild.")
