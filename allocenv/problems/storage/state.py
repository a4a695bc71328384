"""The state of a simulation."""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import (
    ResourceState,
    empty_resource_state,
    fill_one_bin,
)
from allocenv.jit import merged
from allocenv.jit.random import make_rng
from allocenv.problems.storage.system import Rules

NEVER = -1


class State(NamedTuple):
    """State of B systems during a trace. Only kernels of this file write to it. Times are in microseconds."""

    alloc: ResourceState  # page = item, device = bin; the pages of a device are listed in order of recency
    accesses: Annotated[IntArray, "B M"]  # requests that touched the page
    last_access: Annotated[IntArray, "B M"]  # number of the last request that touched the page, or NEVER
    last_move: Annotated[IntArray, "B M"]  # number of the request before which the page was last moved, or NEVER
    free_at: Annotated[Array, "B D"]  # time at which the device's queue is empty
    head: Annotated[LongArray, "B D"]  # address after the last one accessed
    busy: Annotated[Array, "B D"]  # total service time
    written: Annotated[LongArray, "B D"]  # pages written: wear
    clock: Annotated[Array, "B"]  # arrival of the last request
    finish_time: Annotated[Array, "B"]  # time at which the last request was finished
    next_request: Annotated[LongArray, "B"]  # number of the next request
    served: Annotated[LongArray, "B"]  # requests served
    latency: Annotated[Array, "B"]  # sum over the requests served
    fast_only_latency: Annotated[
        Array, "B"
    ]  # the same sum if the fastest device had served them all with unlimited capacity
    pages_served: Annotated[LongArray, "B"]  # pages of the requests served
    fast_pages: Annotated[LongArray, "B"]  # of these, pages that were on the fastest device when their request arrived
    last_latency: Annotated[Array, "B"]  # of the last request
    last_evictions: Annotated[LongArray, "B"]  # pages that the last request evicted
    last_eviction_us: Annotated[Array, "B"]  # service time of these evictions
    promoted: Annotated[LongArray, "B"]  # pages moved to a faster device
    demoted: Annotated[LongArray, "B"]
    migrated: Annotated[LongArray, "B"]  # pages moved in the background, which count towards the budget
    n_illegal: Annotated[LongArray, "B"]
    noise: Annotated[Array, "B 1", np.uint64]  # random generator of the service times
    dirty: Annotated[BoolArray, "B M"]  # cache only: the copy is newer than the page on the slower device


def empty_state(n: int, pages: int, devices: int) -> State:
    """Allocate the state of `n` systems."""
    state = allocate_arrays(State, B=n, M=pages, D=devices)
    state.last_access[:] = state.last_move[:] = NEVER
    state.noise[:, 0] = [make_rng(b)[0] for b in range(n)]
    return state._replace(alloc=empty_resource_state(n, pages, devices, 1, 1, 1))


def reset_state(rules: Rules, s: State, b: int, at: int) -> None:
    """Start at request `at` with every page on the last device in order of address, and all clocks at zero."""
    pages = int(rules.capacity[-1])  # of this trace; the arrays may have room for more
    fill_one_bin(s.alloc, b, pages, rules.capacity, len(rules.capacity) - 1)
    s.accesses[b, :pages] = 0
    s.last_access[b, :pages] = s.last_move[b, :pages] = NEVER
    s.dirty[b, :pages] = False
    s.head[b] = 0
    s.next_request[b] = at
    s.n_illegal[b] = 0
    reset_clocks(s, b)


def reset_clocks(s: State, b: int) -> None:
    """Reset the clocks and all totals; pages and disk heads keep their positions."""
    for array in (s.free_at, s.written, s.clock, s.finish_time):
        array[b] = 0
    reset_totals(s, b)


def reset_totals(s: State, b: int) -> None:
    """Reset the totals; pages and clocks keep their state."""
    for array in (
        s.served, s.promoted, s.demoted, s.migrated, s.pages_served, s.fast_pages, s.latency, s.fast_only_latency, s.last_latency,
        s.last_eviction_us, s.last_evictions, s.busy,
    ):  # fmt: skip
        array[b] = 0


@merged
def current_time(rules, s, b):
    """Return the current simulated time, between two requests.

    In the open loop this is the last arrival: a later request may finish earlier, on another device.
    """
    return s.clock[b] if rules.open_loop else s.finish_time[b]
