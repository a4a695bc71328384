"""Admission and eviction by predicted page values.

A request is admitted if its pages will save more than the move cost, times the rule's caution, plus what the evicted
pages would have saved. Adjacent pages are evicted in a single I/O, so evicting a whole run is much cheaper per slot.
Eviction samples a few pages on the device, grows a run around each, and picks the run with the lowest cost per slot.
"""

from math import inf
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.resource_state import touch_last
from allocenv.jit import inlined, kernel, merged
from allocenv.jit.random import KernelRng, next_bits
from allocenv.problems.storage.admission import MAX_RUN_PAGES
from allocenv.problems.storage.costs import access_us, eviction_us, saving_us
from allocenv.problems.storage.devices import READ, WRITE
from allocenv.problems.storage.solvers.foresight.history import History
from allocenv.problems.storage.solvers.foresight.predictor import Predictor, page_value
from allocenv.problems.storage.solvers.foresight.prices import (
    LOST_VALUE,
    eviction_discount,
    slot_move_us,
    update_price,
)
from allocenv.problems.storage.state import State
from allocenv.problems.storage.system import FREE, Rules
from allocenv.problems.storage.trace import Requests

N_CANDIDATE_RUNS = 16
DRAWS_PER_CANDIDATE = 64  # a draw fails if the page is not on the device
PROBE_ONE_IN = 8  # a request that finds free slots updates the price with probability 1 / PROBE_ONE_IN


class Decision(NamedTuple):
    """The working memory of the current admission decision."""

    number: LongArray  # [1]  the index of the current decision
    protected_in: LongArray  # [M]  the last decision in which the page was requested or already chosen for eviction
    n_spare: LongArray  # [1]  pages evicted beyond what the request needs; passed to `model.serve`

    @classmethod
    def zeros(cls, n_pages: int) -> "Decision":
        return cls(np.zeros(1, np.int64), np.zeros(n_pages, np.int64), np.zeros(1, np.int64))


@inlined
def begin_decision(decision: Decision, first_page: int, n_pages: int) -> None:
    """Start the decision for a request, and protect its pages from eviction."""
    decision.number[0] += 1
    decision.protected_in[first_page : first_page + n_pages] = decision.number[0]


@kernel
def admits_by_value(
    requests: Requests,
    rules: Rules,
    state: State,
    row: int,
    caution: float,
    view: int,
    predictor: Predictor,
    history: History,
    device: int,
    prices: Array,
    decision: Decision,
    rng: KernelRng,
) -> bool:
    """Return whether the next request should move to the device.

    If so, the pages to evict have been moved to the end of the device's LRU list. The request is charged only for the
    slots it needs; `decision.n_spare` counts the rest.

    Args:
        caution: the multiplier on move costs.
        view: the index of the view used to value pages.
        prices: the slot prices, [D - 1, 2], updated in place.
    """
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    op = WRITE if requests.is_write[request] else READ

    # Sum the value of the request's pages, and count those on slower devices.
    total_value_us = 0.0
    n_missing = 0
    for page in range(first_page, first_page + n_pages):
        total_value_us += page_value(predictor, history, page, view)
        n_missing += state.alloc.bin_of[row, page] > device

    decision.n_spare[0] = 0
    if n_missing == 0 or n_pages > rules.capacity[device]:
        return False

    # Values assume that a whole request moves from the slowest device to the fastest. Scale them to this move.
    gain_us = 0.0
    saving_fraction = 0.0
    full_saving_us = saving_us(rules, 0, op, n_pages, False)
    if full_saving_us > 0.0:
        speedup_us = _speedup_us(rules, state, row, first_page, n_pages, op, device, n_missing)
        gain_us = total_value_us * speedup_us / full_saving_us
        saving_fraction = saving_us(rules, device, op, n_pages, False) / full_saving_us

    # The cost of writing the missing pages to the device
    move_weight = 0.0 if rules.accounting == FREE else caution
    cost_us = access_us(rules, device, WRITE, n_missing, False)
    if op == WRITE:  # the write to the slowest device is no longer needed
        cost_us -= access_us(rules, rules.capacity.size - 1, WRITE, n_missing, False)

    begin_decision(decision, first_page, n_pages)
    n_free = rules.capacity[device] - state.alloc.used[row, 0, device]
    n_to_evict = max(n_missing - n_free, 0)

    # Pages that take a free slot cause an eviction later, at the current price.
    if n_to_evict < n_missing:
        probe_price(requests, rules, state, row, move_weight, view, predictor, history, device, prices, decision, rng)
        discount = eviction_discount(rules, state, row, device, predictor.horizon, history.clock[0])
        n_later_evictions = (n_missing - n_to_evict) * discount
        cost_us += n_later_evictions * slot_move_us(rules, prices, device, n_missing)
        gain_us -= n_later_evictions * prices[device, LOST_VALUE] * saving_fraction

    # The others need victims now. Stop looking once the admission can no longer pay off.
    n_evicted = 0
    while n_evicted < n_to_evict and gain_us > move_weight * cost_us:
        begin, end, lost_us = cheapest_run(
            requests, rules, state, row, move_weight, view, predictor, history, device, decision, rng
        )
        run_length = end - begin
        if run_length == 0:
            return False
        update_price(rules, prices, device, run_length, lost_us)

        needed_fraction = min(run_length, n_to_evict - n_evicted) / run_length
        cost_us += needed_fraction * eviction_us(rules, device, run_length)
        gain_us -= needed_fraction * lost_us * saving_fraction

        for page in range(end - 1, begin - 1, -1):
            touch_last(state.alloc, row, page)
            decision.protected_in[page] = decision.number[0]
        n_evicted += run_length

    decision.n_spare[0] = n_evicted - n_to_evict
    return gain_us > move_weight * cost_us


@inlined
def _speedup_us(
    rules: Rules, state: State, row: int, first_page: int, n_pages: int, op: int, target: int, n_missing: int
) -> float:
    """Return how much faster the request would be with its missing pages on the target device.

    A request waits for its slowest page, so moving the last missing pages unlocks the whole request's saving.
    """
    before_us = 0.0
    after_us = 0.0

    for device in range(rules.capacity.size):
        n_on_device = 0
        for page in range(first_page, first_page + n_pages):
            n_on_device += state.alloc.bin_of[row, page] == device
        if n_on_device > 0:
            before_us = max(before_us, access_us(rules, device, op, n_on_device, False))

        if device == target:
            n_on_device += n_missing
        if n_on_device > 0 and device <= target:
            after_us = max(after_us, access_us(rules, device, op, n_on_device, False))

    return before_us - after_us


@inlined
def probe_price(
    requests: Requests,
    rules: Rules,
    state: State,
    row: int,
    move_weight: float,
    view: int,
    predictor: Predictor,
    history: History,
    device: int,
    prices: Array,
    decision: Decision,
    rng: KernelRng,
) -> None:
    """Occasionally update the price from a hypothetical eviction. Otherwise a high price would never come down."""
    if next_bits(rng) % PROBE_ONE_IN == 0 and state.alloc.used[row, 0, device] > 0:
        begin, end, lost_us = cheapest_run(
            requests, rules, state, row, move_weight, view, predictor, history, device, decision, rng
        )
        if end > begin:
            update_price(rules, prices, device, end - begin, lost_us)


@kernel
def cheapest_run(
    requests: Requests,
    rules: Rules,
    state: State,
    row: int,
    move_weight: float,
    view: int,
    predictor: Predictor,
    history: History,
    device: int,
    decision: Decision,
    rng: KernelRng,
) -> tuple[int, int, float]:
    """Return the run of unprotected pages with the lowest cost per slot, among runs around randomly sampled pages.

    The cost is the value of the pages plus the move time, which is weighted by `move_weight` capped at 1.

    Returns:
        The run's first page, one past its last page, and the time its pages would save. Empty if none was found.
    """
    best_cost = inf
    best_begin = 0
    best_end = 0
    best_value_us = 0.0

    n_candidates = 0
    for _ in range(N_CANDIDATE_RUNS * DRAWS_PER_CANDIDATE):
        page = random_page(rng, state.accesses.shape[1])
        if not _may_evict(state, row, page, device, decision):
            continue

        begin, end, value_us = _run_around(
            requests, rules, state, row, page, view, predictor, history, device, decision
        )
        cost_per_slot = (min(move_weight, 1.0) * eviction_us(rules, device, end - begin) + value_us) / (end - begin)
        if cost_per_slot < best_cost:
            best_cost = cost_per_slot
            best_begin = begin
            best_end = end
            best_value_us = value_us

        n_candidates += 1
        if n_candidates == N_CANDIDATE_RUNS:
            break

    return best_begin, best_end, max(best_value_us, 0.0)


@inlined
def _run_around(
    requests: Requests,
    rules: Rules,
    state: State,
    row: int,
    page: int,
    view: int,
    predictor: Predictor,
    history: History,
    device: int,
    decision: Decision,
) -> tuple[int, int, float]:
    """Grow a run around a page while a neighbour lowers the cost per slot. Return its begin, end and value."""
    first_page_us = 0.0
    extra_page_us = 0.0
    if rules.accounting != FREE:
        first_page_us = eviction_us(rules, device, 1)
        extra_page_us = eviction_us(rules, device, 2) - first_page_us

    address = requests.address
    begin = page
    end = page + 1
    value_us = page_value(predictor, history, page, view)
    cost_us = value_us + first_page_us

    while end - begin < MAX_RUN_PAGES:
        # The value of each neighbour; infinite if it is not adjacent on the device or may not be evicted.
        left_value = inf
        has_left = begin > 0 and address[begin - 1] == address[begin] - 1
        if has_left and _may_evict(state, row, begin - 1, device, decision):
            left_value = max(page_value(predictor, history, begin - 1, view), 0.0)

        right_value = inf
        has_right = end < address.size and address[end] == address[end - 1] + 1
        if has_right and _may_evict(state, row, end, device, decision):
            right_value = max(page_value(predictor, history, end, view), 0.0)

        # Add the cheaper neighbour, unless it costs at least the run's mean per page.
        neighbour_value = min(left_value, right_value)
        if (extra_page_us + neighbour_value) * (end - begin) >= cost_us:
            break

        cost_us += extra_page_us + neighbour_value
        value_us += neighbour_value
        if left_value <= right_value:
            begin -= 1
        else:
            end += 1

    return begin, end, value_us


@inlined
def _may_evict(state: State, row: int, page: int, device: int, decision: Decision) -> bool:
    return bool(state.alloc.bin_of[row, page] == device and decision.protected_in[page] != decision.number[0])


@merged
def random_page(rng: KernelRng, n_pages: int) -> int:
    """Return a page number below `n_pages`, without using the generator's weak low bits."""
    return (next_bits(rng) >> 5) % n_pages
