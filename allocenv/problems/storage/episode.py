"""State and kernels of an episode: devices, window, candidates for migration, observations.

Modes:
    placement: slot 0 is the next request; its placement is the target device.
    migration: slot 0 serves the next `stride` requests without moving pages; slots 1.. are candidate pages, one of
        which is migrated per step, between requests.
    joint: slot 0 is the next request, slots 1.. are candidate pages for migration.
    admission: slot 0 is the next request of which not all pages are on the fastest device; they move there (device 0)
        or stay (the last device). Requests without this choice are served in between.

Candidates are chosen anew every `stride` requests, and until then at most as many pages may be migrated as there
are candidates. First come promotions, the most often requested of the recently used pages on slower devices; then
demotions, the least recently used pages of the faster devices. The papers leave this rule open.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray, LongArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.storage.admission import can_admit, gain_in_hindsight, prepare_evictions
from allocenv.problems.storage.devices import idle_latency_us
from allocenv.problems.storage.endurance import next_target
from allocenv.problems.storage.model import STAY, may_migrate, migrate, serve_on_tiers
from allocenv.problems.storage.reuse import ReuseCounts, record_accesses
from allocenv.problems.storage.state import NEVER, State, reset_clocks
from allocenv.problems.storage.system import Rules
from allocenv.problems.storage.trace import Requests

MODES = ("placement", "migration", "joint", "admission")
PLACEMENT, MIGRATION, JOINT, ADMISSION = range(4)
REWARDS = ("latency", "hindsight")
LATENCY, HINDSIGHT = range(2)
PARTS = 64  # parts of a window in the plot of latency over time
LOOKED_AT = 64  # recently used pages per device that are considered for promotion


class Form(NamedTuple):
    """Episode parameters for kernels."""

    mode: int
    candidates: int  # C
    stride: int  # requests
    reward: int
    slow_us: float  # random read of one page on the slowest device
    slowest: Array  # [T]  latency of each request of the trace if the idle slowest device served it
    fastest: Array  # [T]  the same on the fastest device with unlimited capacity
    next_use: LongArray  # [T]  from `admission.next_uses`; reward `hindsight` only


class Seen(NamedTuple):
    """Observations of an agent, written by `observation.describe` after each step."""

    slots: Annotated[FloatArray, "B S F"]
    bins: Annotated[FloatArray, "B D G"]
    context: Annotated[FloatArray, "B C"]
    slot_mask: Annotated[BoolArray, "B S"]
    slot_bin: Annotated[IntArray, "B S"]
    legal: Annotated[BoolArray, "B S D"]
    placements: Annotated[FloatArray, "B S D P"]


class Progress(NamedTuple):
    """Progress through B windows."""

    trace_index: Annotated[LongArray, "B"]  # index of the trace among the problem's traces
    begin: Annotated[LongArray, "B"]  # first request of the window
    end: Annotated[LongArray, "B"]  # request after the last one of the window
    began: Annotated[Array, "B"]  # time at which the window begins
    steps_left: Annotated[LongArray, "B"]  # 0: the episode has ended
    rest: Annotated[Array, "B"]  # latency of the remaining requests if the idle slowest device served them
    rest_baseline: Annotated[Array, "B"]  # the same on the fastest device with unlimited capacity
    candidates: Annotated[IntArray, "B C"]  # pages, or NO_ITEM
    moves_left: Annotated[LongArray, "B"]  # migrations left until the candidates are chosen anew
    since: Annotated[LongArray, "B"]  # requests since the candidates were chosen
    course: Annotated[Array, "B PARTS"]  # sum of latencies in each part of the window


class Episode(NamedTuple):
    """State of B episodes."""

    model: State
    progress: Progress
    obs: Seen
    reuse: ReuseCounts  # mode `admission` only


def times_at_rest(x: Requests, rules: Rules) -> tuple[Array, Array]:
    """Return each request's latency on the idle slowest device, and on a fastest device of unlimited capacity: [T]."""
    timing, last = rules.timing, len(rules.capacity) - 1
    slowest, fastest = idle_latency_us(x, timing, last), idle_latency_us(x, timing, 0)
    if timing.full_seek_us[last] > 0.0:
        begin = x.address[x.first_page]
        way = np.abs(begin - np.concatenate([[0], (begin + x.n_pages)[:-1]]))
        far = np.sqrt(np.minimum(way / rules.span, 1.0))
        seek = (
            timing.track_us[last] + (timing.full_seek_us[last] - timing.track_us[last]) * far + timing.rotation_us[last]
        )
        slowest = slowest + np.where(way > 0, seek, 0.0)
    return slowest, fastest


def open_window(x: Requests, rules: Rules, form: Form, e: Episode, b: int, end: int, steps: int) -> None:
    """Begin an episode of at most `steps` steps at the next request, with the pages where they are."""
    w, begin = e.progress, int(e.model.next_request[b])
    reset_clocks(e.model, b)
    w.begin[b], w.end[b], w.steps_left[b] = begin, end, steps if begin < end else 0
    w.began[b] = x.time[begin] * rules.us_per_tick if rules.open_loop and begin < end else 0.0
    for rest, us in ((w.rest, form.slowest), (w.rest_baseline, form.fastest)):
        rest[b] = np.cumsum(us[begin:end])[-1] if begin < end else 0.0  # summed in order, as later subtracted
    w.course[b] = 0.0


@inlined
def find_targets(x, rules, form, s, w, legal, b):
    """Write the legal targets of slot 0 into `legal` [B, S, D]; the last device is always legal."""
    capacity, wear, clock, written, at = rules.capacity, rules.max_write_rate, s.clock, s.written, s.next_request[b]
    chosen, last = form.mode != MIGRATION and w.steps_left[b] > 0, rules.capacity.size - 1
    n = x.n_pages[at] if chosen else 0
    for d in range(last):
        legal[b, 0, d] = chosen and next_target(capacity, wear, clock, written, b, d, n) == d
        legal[b, 0, d] &= d == 0 or form.mode != ADMISSION
    legal[b, 0, last] = True


@kernel
def find_moves(rules, s, w, legal, b):
    """Write the legal targets of the candidates into `legal` [B, S, D]."""
    for slot in range(1, legal.shape[1]):
        page = w.candidates[b, slot - 1]
        possible = page != NO_ITEM and w.moves_left[b] > 0 and w.steps_left[b] > 0
        for d in range(legal.shape[2]):
            legal[b, slot, d] = possible and may_migrate(rules, s, b, page, d)


@merged
def act(x, rules, form, s, w, r, allowed, b, slot, device, out, warm, migrates, admits):
    """Carry out one action in row b. After the end of an episode actions have no effect.

    Args:
        allowed: [B, S, D]  the legal actions.
        warm: if 0 or more, LRU serves this many requests instead of the action, and the candidates are chosen anew.
        migrates, admits: whether the mode has migrations, or is `admission`; constants at compile time, so that other
            modes do not compile what they do not need.
    """
    out.illegal[b] = out.terminated[b] = False
    out.rewards[b] = 0.0
    if w.steps_left[b] > 0:
        known = 0 <= slot < allowed.shape[1] and 0 <= device < allowed.shape[2]
        if warm < 0 and not (known and allowed[b, slot, device]):
            out.illegal[b] = True
            out.rewards[b] = -1.0 - form.slowest[s.next_request[b]] / form.slow_us  # worse than the slowest device
            s.n_illegal[b] += 1
        else:
            before, gained = s.latency[b], 0.0
            if admits and form.reward == HINDSIGHT and warm < 0 and device == 0:
                gained = gain_in_hindsight(x, rules, form.next_use, s, r, b)
            if slot == 0:
                serve_next(x, rules, form, s, w, r, b, device, warm, migrates, admits)
            if migrates and slot > 0:
                migrate(x, rules, s, b, w.candidates[b, slot - 1], device)
                w.candidates[b, slot - 1] = NO_ITEM
                w.moves_left[b] -= 1
            if form.reward == LATENCY:
                gained = (before - s.latency[b]) / form.slow_us / (form.stride if form.mode == MIGRATION else 1)
            out.rewards[b] = gained
        w.steps_left[b] -= 1
        if s.next_request[b] >= w.end[b]:
            w.steps_left[b] = 0
            w.rest[b] = w.rest_baseline[b] = 0.0
    out.truncated[b] = w.steps_left[b] <= 0


@merged
def serve_next(x, rules, form, s, w, r, b, device, warm, migrates, admits):
    """Serve the next request, or several in modes `migration` and `admission` and before a window."""
    t, before = s.next_request[b], s.latency[b]
    n, target = 1, device
    if warm >= 0:
        n, target = warm, 0
    elif form.mode == MIGRATION:
        n, target = form.stride, STAY
    elif admits and device > 0:
        target = STAY
    n = min(n, w.end[b] - t)
    i, spare = t, 0
    if admits and warm < 0 and target == 0:
        spare = prepare_evictions(x, rules, s, r, b)
    while i < t + n:
        w.rest[b] -= form.slowest[i]
        w.rest_baseline[b] -= form.fastest[i]
        if admits:
            record_accesses(x, rules, s, r, b)
        serve_on_tiers(x, rules, s, b, target, spare)
        i += 1
        if admits and i == t + n and i < w.end[b] and not can_admit(x, rules, s, b):
            n, target = n + 1, STAY
    if admits and i < x.first_page.size:
        record_accesses(x, rules, s, r, b)
    w.course[b, (t - w.begin[b]) * PARTS // (w.end[b] - w.begin[b])] += s.latency[b] - before
    if migrates:
        w.since[b] += n
        if w.since[b] >= form.stride or warm >= 0:
            choose_candidates(s, w, b)


@kernel
def choose_candidates(s, w, b):
    """Choose the candidates for migration until `stride` more requests have been served."""
    candidates, devices = w.candidates, s.busy.shape[1]
    n = candidates.shape[1]
    w.since[b], w.moves_left[b] = 0, n
    for i in range(n):
        candidates[b, i] = NO_ITEM
    promotions = (n + 1) // 2
    for d in range(1, devices):
        page = s.alloc.first_held[b, d]
        for _ in range(LOOKED_AT):
            if n == 0 or page == NO_ITEM or s.last_access[b, page] == NEVER:
                break
            _insert(s.accesses, candidates, b, page, promotions)
            page = s.alloc.next_held[b, page]
    i = promotions
    for d in range(devices - 1):
        until = promotions + (n - promotions) * (d + 1) // (devices - 1)
        page = s.alloc.last_held[b, d]
        while i < until and page != NO_ITEM:
            candidates[b, i] = page
            page = s.alloc.prev_held[b, page]
            i += 1
    # A page of a middle device can be a candidate for both promotion and demotion; keep one slot.
    for k in range(promotions, n):
        for j in range(promotions):
            if candidates[b, k] == candidates[b, j]:
                candidates[b, k] = NO_ITEM


@inlined
def _insert(accesses, candidates, b, page, n):
    """Insert the page into the first n candidates if it is among the most often requested; ties keep their order."""
    i = n
    while i > 0 and (candidates[b, i - 1] == NO_ITEM or accesses[b, candidates[b, i - 1]] < accesses[b, page]):
        if i < n:
            candidates[b, i] = candidates[b, i - 1]
        i -= 1
    if i < n:
        candidates[b, i] = page
