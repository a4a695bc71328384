"""The rewards of the storage environment. To change a reward, edit this file; the steps in `modes/` call it.

The parameter `reward` of `Storage` selects one for training windows. Replays always give the first.
    latency: minus the `total_cost` that the action adds.
    hindsight: what a decision will gain, computed from the later requests of the trace.
    relative: the `total_cost` that a step saves, compared with the rule `idle_migration` on the same requests.

Evaluations do not depend on the reward: they report `Storage.cost`.
"""

import math

from allocenv.jit import inlined, kernel
from allocenv.problems.storage.episode import EpisodeParams, Progress
from allocenv.problems.storage.simulator.admission import MAX_HINDSIGHT_USES
from allocenv.problems.storage.simulator.costs import access_us, saving_us, wear_us
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.idle import count_elsewhere, write_latency_us
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.simulator.trace import Requests

REWARDS = ("latency", "hindsight", "relative")
LATENCY, HINDSIGHT, RELATIVE = range(3)

LINEAR_RANGE = 2.0  # the reward `relative` is nearly linear up to this many mean step costs, and logarithmic beyond
READ_AHEAD_HORIZON = 256  # the number of later requests that can profit from a read-ahead
SPACE_VALUE = 0.02  # what a page that stays on the fastest device costs the others, in units of the saving of a read


@inlined
def total_cost(rules: Rules, state: State, progress: Progress, row: int) -> float:
    """Return the cost of the episode so far, in microseconds: the latency, plus the price of the wear."""
    cost: float = progress.latency_before[row] + state.latency[row] + rules.wear_us * state.pages_written[row, 0]
    return cost


@inlined
def latency_reward(params: EpisodeParams, cost_us: float) -> float:
    """Return minus a cost, in units of a random page read on the slowest device."""
    return -cost_us / params.slow_read_us


@inlined
def relative_reward(progress: Progress, row: int, step: int, cost_us: float) -> float:
    """Return what a step saves against the rule. Most of the cost of a step is the same under any action."""
    saving = (progress.rule_cost[row, step] - cost_us) / progress.mean_rule_cost[row]
    return LINEAR_RANGE * math.asinh(saving / LINEAR_RANGE)


@inlined
def illegal_reward(params: EpisodeParams, state: State, row: int) -> float:
    """Return the penalty for an illegal action, which is worse than serving the request from the slowest device."""
    slow_only_us: float = params.slow_only_us[state.next_request[row]]
    return -1.0 - slow_only_us / params.slow_read_us


# The parts of the reward `hindsight` in mode `joint`, in microseconds. For mode `admission`, see `gain_in_hindsight`.


@kernel
def placement_gain_us(
    requests: Requests, rules: Rules, params: EpisodeParams, state: State, row: int, device: int, max_age: float
) -> float:
    """Return what placing the next request on the device gains, compared with leaving it to the slowest.

    Args:
        max_age: the number of requests for which the pages stay on the device if they are not used.
    """
    request = state.next_request[row]
    n_pages = requests.n_pages[request]
    slowest = rules.capacity.size - 1

    if requests.is_write[request]:
        slowest_us = write_latency_us(requests, rules, state, row, slowest)
        gain_us = slowest_us - write_latency_us(requests, rules, state, row, device) - wear_us(rules, device, n_pages)

        # On the slowest device, the write would also hold up a request that arrives before it has finished.
        if _time_to_next_us(requests, rules, request) < slowest_us:
            gain_us += access_us(rules, slowest, WRITE, n_pages, True)
    else:
        n_missing = count_elsewhere(state.alloc.bin_of, row, requests.first_page[request], n_pages, device)
        gain_us = -wear_us(rules, device, n_missing) - access_us(rules, device, WRITE, n_missing, False)

    # Later reads gain until the pages are demoted, or overwritten by a request that makes its own choice.
    for _ in range(MAX_HINDSIGHT_USES):
        later_request = params.next_use[request]
        if later_request - request > max_age or requests.is_write[later_request]:
            break
        gain_us += saving_us(rules, device, READ, min(n_pages, requests.n_pages[later_request]), False)
        request = later_request
    return gain_us


@inlined
def space_value_us(rules: Rules, n_pages: int) -> float:
    """Return what other pages gain if this many are demoted from the fastest device early."""
    return SPACE_VALUE * n_pages * saving_us(rules, 0, READ, 1, False)


@kernel
def read_ahead_gain_us(requests: Requests, rules: Rules, state: State, row: int, n_pages: int) -> float:
    """Return what reading this many pages ahead of the next request, a sequential read, gains."""
    bin_of = state.alloc.bin_of
    request = state.next_request[row]
    slowest = rules.capacity.size - 1
    begin = requests.first_page[request] + requests.n_pages[request]
    end = begin + n_pages

    # Without idle time nothing is read ahead. With too little of it, the next request waits.
    own_us = access_us(rules, bin_of[row, begin - 1], READ, requests.n_pages[request], True)
    idle_us = _time_to_next_us(requests, rules, request) - own_us
    n_missing = count_elsewhere(bin_of, row, begin, n_pages, 0)
    if idle_us <= 0.0 or n_missing == 0:
        return 0.0

    copy_us = access_us(rules, slowest, READ, n_missing, True) + access_us(rules, 0, WRITE, n_missing, True)
    gain_us = -wear_us(rules, 0, n_missing) - max(copy_us - idle_us, 0.0)

    # Each later read gains if it then finds all of its pages on the fastest device.
    for later_request in range(request + 1, min(request + READ_AHEAD_HORIZON, requests.time.size)):
        first_page = requests.first_page[later_request]
        later_pages = requests.n_pages[later_request]
        is_covered = begin - 1 <= first_page and first_page + later_pages <= end
        is_covered_read = is_covered and not requests.is_write[later_request]
        if is_covered_read and count_elsewhere(bin_of, row, first_page, later_pages, 0) > 0:
            gain_us += saving_us(rules, 0, READ, later_pages, False)
    return gain_us


@inlined
def _time_to_next_us(requests: Requests, rules: Rules, request: int) -> float:
    next_request = min(request + 1, requests.time.size - 1)
    time_us: float = (requests.time[next_request] - requests.time[request]) * rules.us_per_tick
    return time_us
