"""Small block traces for tests: hand-made and random ones."""

import numpy as np
import pytest

from allocenv.core import resource_state
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace
from tests.reference.storage_reference import SlowStorage

# The last field of a request in `trace_of_requests`
READ = False
WRITE = True


def trace_of(first_pages, n_pages=1, is_write=False, time_us=None):
    """Return a trace of requests that begin at these page addresses. Without `time_us` it has no clock."""
    first_pages = np.asarray(first_pages)
    return Trace.from_bytes(
        "hand-made",
        None if time_us is None else 1000 * np.asarray(time_us),
        first_pages * PAGE_BYTES,
        np.broadcast_to(n_pages, len(first_pages)) * PAGE_BYTES,
        np.broadcast_to(is_write, len(first_pages)),
    )


def trace_of_requests(requests):
    """Return a trace without a clock, given (first page, number of pages, is_write) for each request."""
    return trace_of(*zip(*requests, strict=True))


def random_trace(n_requests, rng, n_addresses=150):
    """Return a trace with sequential runs, reuse, bursts and idle time."""
    n_pages = rng.integers(1, rng.choice([3, 12]), n_requests)
    first_pages = rng.integers(n_addresses, size=n_requests)
    for request in np.flatnonzero(rng.random(n_requests) < 0.4)[1:]:
        first_pages[request] = first_pages[request - 1] + n_pages[request - 1]

    gaps_us = rng.choice([3, 170, 1300, 40_000], n_requests)
    return trace_of(first_pages, n_pages, rng.random(n_requests) < 0.4, np.cumsum(gaps_us))


def slow_twin(trace, system):
    """Return the reference implementation of a system that is about to serve the trace."""
    columns = (getattr(trace.requests, name).tolist() for name in ("time", "first_page", "n_pages", "is_write"))
    requests = list(zip(*columns, strict=True))
    addresses = trace.requests.address.tolist()

    twin = SlowStorage(system.devices, system.shares, requests, addresses, system.accounting, system.loop == "open")

    if trace.original_footprint:  # the pages that were added for reading ahead do not count for the capacities
        for device, capacity in zip(twin.devices, system.compile(trace).capacity.tolist(), strict=True):
            device.capacity = capacity
    return twin


def assert_same_devices(state, twin):
    """Compare the first row of a state with a `SlowStorage`."""
    assert state.next_request[0] == twin.next_request
    assert state.free_at[0] == pytest.approx([device.free_at for device in twin.devices])
    assert state.pages_written[0].tolist() == [device.written for device in twin.devices]
    for index, device in enumerate(twin.devices[:-1]):
        assert resource_state._linked_items(state.alloc, 0, index) == device.pages
