"""The state of a storage simulation: where the pages are, the devices' queues, and the totals so far.

Axes: B rows, M pages and D devices. Times are in microseconds.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import ResourceState, empty_resource_state, fill_one_bin
from allocenv.jit import by_address, interpreted, kernel
from allocenv.jit.random import make_rng
from allocenv.problems.storage.simulator.system import CompiledSystem

NEVER = -1  # a request index for something that has not happened yet


@by_address
class State(NamedTuple):
    """The state of B storage systems that replay a trace. Policies change it through the kernels of `serving.py`."""

    # Pages are the items and devices are the bins. Each device lists its pages from most to least recently used.
    alloc: ResourceState

    # Pages
    accesses: Annotated[IntArray, "B M"]  # the number of requests that touched the page
    last_access: Annotated[IntArray, "B M"]  # the last request that touched the page, or NEVER
    last_move: Annotated[IntArray, "B M"]  # the request at which the page was last moved, or NEVER

    # Devices
    free_at: Annotated[Array, "B D"]  # the time at which the device's queue will be empty
    head: Annotated[LongArray, "B D"]  # a disk's head position: the address after the last one accessed
    busy_us: Annotated[Array, "B D"]  # total service time
    pages_written: Annotated[LongArray, "B D"]  # pages written, which wear the device
    n_lined_up: Annotated[LongArray, "B D"]  # the victims that a policy has chosen for the next eviction
    lined_up_for: Annotated[LongArray, "B D"]  # the slower device to which they go, if there are any

    # Position in the trace
    clock: Annotated[Array, "B"]  # the time at which the last request arrived
    finish_time: Annotated[Array, "B"]  # the time at which it finished
    next_request: Annotated[LongArray, "B"]

    # Totals over the requests served
    n_served: Annotated[LongArray, "B"]  # the number of requests
    latency: Annotated[Array, "B"]
    fast_only_latency: Annotated[Array, "B"]  # the total latency on a fastest device of unlimited capacity
    pages_served: Annotated[LongArray, "B"]
    fast_pages: Annotated[LongArray, "B"]  # requested pages that were found on the fastest device

    # The last request
    last_latency: Annotated[Array, "B"]
    last_evictions: Annotated[LongArray, "B"]  # the number of pages it evicted
    last_eviction_us: Annotated[Array, "B"]  # the service time of these evictions
    room_at: Annotated[Array, "B"]  # the time before which it cannot finish, because these evictions are queued

    # Totals of page moves
    n_promoted: Annotated[LongArray, "B"]  # pages moved to a faster device
    n_demoted: Annotated[LongArray, "B"]  # pages moved to a slower device
    n_migrated: Annotated[LongArray, "B"]  # pages moved in the background, which use the migration bandwidth

    n_illegal: Annotated[LongArray, "B"]  # the number of illegal actions
    noise: Annotated[Array, "B 1", np.uint64]  # each row's `KernelRng`, for random service times
    dirty: Annotated[BoolArray, "B M"]  # in a cache: the copy is newer than the page on the slower device


def empty_state(n_rows: int, n_pages: int, n_devices: int) -> State:
    """Allocate a state. Call `reset_state` before using a row."""
    state = allocate_arrays(State, B=n_rows, M=n_pages, D=n_devices)
    state.last_access[:] = NEVER
    state.last_move[:] = NEVER
    for row in range(n_rows):
        state.noise[row] = make_rng(row)

    alloc = empty_resource_state(n_rows, items=n_pages, bins=n_devices, resources=1, shapes=1, variants=1)
    return state._replace(alloc=alloc)


def reset_state(system: CompiledSystem, state: State, row: int, first_request: int) -> None:
    """Reset a row to start at `first_request`, with all pages on the slowest device in address order."""
    slowest = len(system.capacity) - 1
    n_pages = int(system.capacity[slowest])  # the arrays may be sized for a larger trace

    fill_one_bin(state.alloc, row, n_pages, system.capacity, slowest)
    state.accesses[row, :n_pages] = 0
    state.last_access[row, :n_pages] = NEVER
    state.last_move[row, :n_pages] = NEVER
    state.dirty[row, :n_pages] = False

    state.head[row] = 0
    state.n_lined_up[row] = 0
    state.lined_up_for[row] = 0
    state.next_request[row] = first_request
    state.n_illegal[row] = 0
    reset_clocks(state, row)


def reset_clocks(state: State, row: int) -> None:
    """Reset the clocks, the wear and all totals. Pages and disk heads stay where they are."""
    state.free_at[row] = 0
    state.pages_written[row] = 0
    state.clock[row] = 0
    state.finish_time[row] = 0
    state.n_migrated[row] = 0
    interpreted(reset_totals)(state, row)


@kernel
def reset_totals(state: State, row: int) -> None:
    """Reset the totals, so that a measurement can begin. Pages, clocks and wear are kept."""
    state.busy_us[row, :] = 0
    state.n_served[row] = 0
    state.latency[row] = 0
    state.fast_only_latency[row] = 0
    state.pages_served[row] = 0
    state.fast_pages[row] = 0

    state.last_latency[row] = 0
    state.last_evictions[row] = 0
    state.last_eviction_us[row] = 0
    state.room_at[row] = 0

    state.n_promoted[row] = 0
    state.n_demoted[row] = 0


@kernel
def current_time(system: CompiledSystem, state: State, row: int) -> float:
    """Return the simulated time between two requests.

    In an open loop this is the last arrival, because a later request may finish earlier on another device.
    """
    time: float = state.clock[row] if system.open_loop else state.finish_time[row]
    return time
