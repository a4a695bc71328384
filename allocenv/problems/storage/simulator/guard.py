"""The guard: it keeps any policy within 2% of the latency that the slowest device alone would give.

The guard simulates that baseline alongside, and keeps an account for a period of known length, such as the measured
half of a trace. A policy may use up the allowance of the whole period in advance, but only as far as it is certain:
each future request counts with the least time that the slowest device can take.

There are two limits. Pages move only if the worst case of the move stays within the first. Pages that have moved can
still slow requests down, by splitting them into several I/Os. So if the worst case of a request exceeds the second
limit, the request passes through to the slowest device, which takes exactly as long as in the baseline.

In a closed loop this proves the bound, provided that the last device is the slowest for every request and that service
times have no noise. In an open loop a queue can pass one delay on to many requests, so the guard only limits the harm.
"""

from typing import Annotated, NamedTuple

from allocenv.core import Array, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.simulator.device_io import seek_us
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.serving import read_through, serve_on_tiers
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State, current_time
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests
from allocenv.problems.storage.simulator.victims import MAX_RUN_PAGES

# The two limits, as fractions of the baseline's latency
MOVE_LIMIT = 0.015
PASS_THROUGH_LIMIT = 0.019

UNGUARDED = 0  # the `period_end` of a row without a guard


@by_address
class Guard(NamedTuple):
    """The accounts of B systems. The latency that they are compared with is `State.latency`."""

    period_end: Annotated[LongArray, "B"]  # one past the last request of the period, or UNGUARDED
    baseline_us: Annotated[Array, "B"]  # the baseline's total latency in the period so far
    baseline_free_at: Annotated[Array, "B"]  # in an open loop, the time at which the baseline's queue will be empty
    baseline_head: Annotated[LongArray, "B"]  # the baseline's head position


def allocate_guard(n_rows: int) -> Guard:
    """Return the accounts of `n_rows` systems, none of which is guarded yet."""
    return allocate_arrays(Guard, B=n_rows)


def follow_simulation(guard: Guard, simulation: Simulation) -> None:
    """Let the period of a guard with one row be the part of the simulation that is being measured."""
    guard.period_end[0] = simulation.run_end
    if simulation.state.n_served[0] == 0:
        guard.baseline_us[0] = 0.0


@kernel
def allows_admission(
    requests: Requests, system: CompiledSystem, state: State, guard: Guard, row: int, device: int
) -> bool:
    """Return whether the next request may move to the device, which may have to evict pages for it."""
    if guard.period_end[row] == UNGUARDED:
        return True

    n_pages = requests.n_pages[state.next_request[row]]
    worst_us = _worst_request_us(requests, system, state, row) + _worst_admission_us(
        system, state, row, device, n_pages
    )
    return worst_us <= _headroom_us(system, state, guard, row, MOVE_LIMIT)


@kernel
def allows_idle_moves(system: CompiledSystem, state: State, guard: Guard, row: int) -> bool:
    """Return whether pages may move in idle time."""
    return guard.period_end[row] == UNGUARDED or _headroom_us(system, state, guard, row, MOVE_LIMIT) > 0.0


@kernel
def serve_guarded(
    requests: Requests, system: CompiledSystem, state: State, guard: Guard, row: int, target: int
) -> float:
    """Serve the next request as `model.serve_on_tiers` does, unless it has to pass through. Return its latency."""
    passes_through = False
    if guard.period_end[row] != UNGUARDED:
        headroom_us = _headroom_us(system, state, guard, row, PASS_THROUGH_LIMIT)
        passes_through = _worst_request_us(requests, system, state, row) > headroom_us
        _advance_baseline(requests, system, state, guard, row)

    if passes_through:
        state.n_lined_up[row, :] = 0  # nothing moves
        if not requests.is_write[state.next_request[row]]:
            return read_through(requests, system, state, row)
        target = system.capacity.size - 1
    return serve_on_tiers(requests, system, state, row, target)


@kernel
def _headroom_us(system: CompiledSystem, state: State, guard: Guard, row: int, limit: float) -> float:
    """Return how much more latency the policy may add before it is certain to stay within the limit no longer."""
    first_page_us = system.timing.first_page_us
    slowest = system.capacity.size - 1

    n_requests_left = guard.period_end[row] - state.next_request[row]
    least_future_us = n_requests_left * min(first_page_us[READ, slowest], first_page_us[WRITE, slowest])
    allowance_us = limit * (guard.baseline_us[row] + least_future_us)

    # Moves that are still queued will delay later requests.
    queued_us = 0.0
    baseline_idle_at = max(current_time(system, state, row), guard.baseline_free_at[row])
    for device in range(slowest + 1):
        queued_us += max(state.free_at[row, device] - baseline_idle_at, 0.0)

    headroom_us: float = guard.baseline_us[row] + allowance_us - state.latency[row] - queued_us
    return headroom_us


@kernel
def _advance_baseline(requests: Requests, system: CompiledSystem, state: State, guard: Guard, row: int) -> None:
    """Serve the next request in the baseline."""
    timing = system.timing
    slowest = system.capacity.size - 1
    request = state.next_request[row]
    n_pages = requests.n_pages[request]
    address = requests.address[requests.first_page[request]]
    op = WRITE if requests.is_write[request] else READ

    latency = timing.first_page_us[op, slowest] + (n_pages - 1) * timing.next_page_us[op, slowest]
    latency += seek_us(timing, system.span, slowest, guard.baseline_head[row], address)
    guard.baseline_head[row] = address + n_pages

    if system.open_loop:
        arrival = requests.time[request] * system.us_per_tick
        latency += max(guard.baseline_free_at[row] - arrival, 0.0)
        guard.baseline_free_at[row] = arrival + latency
    guard.baseline_us[row] += latency


# Worst cases


@kernel
def _worst_io_us(system: CompiledSystem, device: int, n_pages: int) -> float:
    """Return the longest time of one I/O: a read or a write, after a seek across the whole trace."""
    timing = system.timing
    first_page_us = max(timing.first_page_us[READ, device], timing.first_page_us[WRITE, device])
    next_page_us = max(timing.next_page_us[READ, device], timing.next_page_us[WRITE, device])

    positioning_us = timing.full_seek_us[device] + timing.rotation_us[device]
    worst_us: float = positioning_us + first_page_us + (n_pages - 1) * next_page_us
    return worst_us


@kernel
def _worst_request_us(requests: Requests, system: CompiledSystem, state: State, row: int) -> float:
    """Return the longest time that the next request can take in place, plus one I/O to bring a disk's head back."""
    bin_of = state.alloc.bin_of
    request = state.next_request[row]
    first_page = requests.first_page[request]
    end_page = first_page + requests.n_pages[request]

    worst_us = _worst_io_us(system, system.capacity.size - 1, 1)
    run_begin = first_page
    for page in range(first_page + 1, end_page + 1):
        if page == end_page or bin_of[row, page] != bin_of[row, run_begin]:
            worst_us += _worst_io_us(system, bin_of[row, run_begin], page - run_begin)
            run_begin = page
    return worst_us


@kernel
def _worst_admission_us(system: CompiledSystem, state: State, row: int, target: int, n_pages: int) -> float:
    """Return the longest time to move pages to the target: every page needs its own I/Os, on every full device."""
    worst_us = n_pages * _worst_io_us(system, target, 1)

    n_arriving = n_pages
    for device in range(target, system.capacity.size - 1):
        n_leaving = n_arriving - (system.capacity[device] - state.alloc.used[row, 0, device])
        if n_leaving <= 0 and device == target:
            break
        if n_leaving <= 0:  # the victims may skip this device
            continue

        # The last eviction may take a whole run of neighbours along.
        worst_us += n_leaving * _worst_eviction_us(system, device, 1)
        worst_us += _worst_eviction_us(system, device, MAX_RUN_PAGES)
        n_arriving = max(n_arriving, n_leaving + MAX_RUN_PAGES)
    return worst_us


@kernel
def _worst_eviction_us(system: CompiledSystem, device: int, n_pages: int) -> float:
    """Return the longest time to move a run of pages from the device to any slower one."""
    write_us = 0.0
    for dest in range(device + 1, system.capacity.size):
        write_us = max(write_us, _worst_io_us(system, dest, n_pages))
    return _worst_io_us(system, device, n_pages) + write_us
