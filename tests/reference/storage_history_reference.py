"""What is known at a request, the slow and obvious way: every answer searches the earlier requests again.

Written from the docstrings of `problems/storage/simulator/history.py`. A request is an index into the trace.
"""

import math
from functools import cache
from statistics import fmean

from tests.reference.storage_reference import WRITE

TIME_CONSTANTS = (0.3, 2.0, 10.0, 60.0)


class SlowHistory:
    """The history of the trace that a `SlowStorage` serves. None stands for a request that does not exist."""

    def __init__(self, storage):
        self.storage = storage
        self.pages = [range(first, first + n_pages) for _, first, n_pages, _ in storage.requests]
        self.is_write = [is_write for *_, is_write in storage.requests]
        self.arrival = [time_ns * 1e-3 for time_ns, *_ in storage.requests]

        for name in ("clock", "uses", "heat", "write_share", "streak", "successor"):
            setattr(self, name, cache(getattr(self, name)))

    def clock(self, request):
        return sum(map(len, self.pages[: request + 1])) / self.storage.devices[0].capacity

    def uses(self, page, until):
        """Return the requests to a page, up to and including `until`."""
        return [request for request in range(until + 1) if page in self.pages[request]]

    def last_use(self, page, until):
        return max(self.uses(page, until), default=None)

    def previous(self, request):
        pages = self.pages[request]
        return self.last_use(pages[len(pages) // 2], request - 1)

    def heat(self, request, now, time_constant):
        """Return the mean count of a request's pages, from the accesses up to it, as it has decayed until `now`."""
        if request is None:
            return 0.0

        def count(page):
            return sum(
                math.exp((self.clock(use) - self.clock(now)) / time_constant) for use in self.uses(page, request)
            )

        return fmean(map(count, self.pages[request]))

    def write_share(self, request):
        def share(page):
            first, *later = (self.is_write[use] for use in self.uses(page, request))
            average = float(first)
            for is_write in later:
                average = 0.6 * average + 0.4 * is_write
            return average

        return fmean(map(share, self.pages[request]))

    def streak(self, request):
        page = self.pages[request][0]
        address = self.storage.address
        before = self.last_use(page - 1, request - 1) if address[page - 1] == address[page] - 1 else None

        is_sequential = (
            before is not None and request - before <= 64 and self.is_write[before] == self.is_write[request]
        )
        return self.streak(before) + 1 if is_sequential else 0

    def reads(self, until):
        return [request for request in range(until + 1) if not self.is_write[request]]

    def last_time(self, read):
        """Return the last earlier read of the same address."""
        return max(
            (other for other in self.reads(read - 1) if self.pages[other][0] == self.pages[read][0]), default=None
        )

    def successor(self, read, rank):
        last_time = self.last_time(read)
        later_reads = [] if last_time is None else [other for other in self.reads(read) if other > last_time]
        return later_reads[rank] if rank < len(later_reads) else None

    def n_repeats(self, read, rank):
        earlier_successor = self.successor(self.last_time(read), rank)
        if earlier_successor is None or self.pages[earlier_successor][0] != self.pages[self.successor(read, rank)][0]:
            return 0
        return self.n_repeats(self.last_time(read), rank) + 1

    def burst_pages(self, until):
        free_at = 0.0
        burst = 0
        largest_burst = 0

        for request in range(until + 1):
            if self.is_write[request]:
                n_pages = len(self.pages[request])
                burst = burst + n_pages if free_at > self.arrival[request] else 0
                largest_burst = max(largest_burst, burst)
                free_at = max(free_at, self.arrival[request]) + self.storage.devices[-1].transfer_time(WRITE, n_pages)
        return largest_burst
