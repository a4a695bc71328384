"""A cache in front of a slower device, and the admission rules of bcache and Open CAS, the slow and obvious way.

Written from the docstrings of `serve_cached` and `tools/storage/plan/cache_admission.py`, not from the kernels.
"""

from tests.reference.storage_reference import CHARGE_MOVES, READ, WRITE, SlowDevice, split_into_runs

FULL_MARGIN_PAGES = 512  # a cache counts as full if no more than this would be free after the request


class SlowCache:
    """A cache that serves one trace. `held` maps each cached page to whether it is dirty, least recently used first."""

    def __init__(self, devices, capacity, requests, address, accounting, open_loop, write_through):
        fast_device, slow_device = devices
        self.fast = SlowDevice(fast_device, capacity)
        self.slow = SlowDevice(slow_device, len(address))
        self.capacity = capacity
        self.held = {}

        self.requests = requests
        self.address = address
        self.span = max(address[-1] - address[0], 1)
        self.accounting = accounting
        self.open_loop = open_loop
        self.write_through = write_through

        self.next_request = 0
        self.clock = 0.0
        self.finish_time = 0.0
        self.promoted = 0
        self.demoted = 0

    def serve(self, admitted):
        """Serve the next request, and return its latency."""
        time_ns, first_page, n_pages, is_write = self.requests[self.next_request]
        pages = range(first_page, first_page + n_pages)
        self.clock = time_ns / 1000 if self.open_loop else self.finish_time
        admitted = admitted and n_pages <= self.capacity

        for page in pages:
            if page in self.held:
                self.held[page] = self.held.pop(page)

        finish_time = self.write(pages, admitted) if is_write else self.read(pages)
        if admitted:
            finish_time = self.admit(pages, is_write, finish_time)

        if is_write:
            for page in pages:
                if admitted:
                    self.held[page] = not self.write_through
                else:
                    self.held.pop(page, None)

        self.finish_time = finish_time
        self.next_request += 1
        return finish_time - self.clock

    def read(self, pages):
        runs = split_into_runs(pages, self.held.__contains__)
        return max(self.request_io(self.fast if is_cached else self.slow, READ, run) for is_cached, run in runs)

    def write(self, pages, admitted):
        targets = [self.fast] if admitted else []
        if self.write_through or not admitted:
            targets.append(self.slow)
        return max(self.request_io(device, WRITE, pages) for device in targets)

    def admit(self, pages, is_write, now):
        """Add the missing pages of a request that has just been served. Return the time at which the request ends."""
        missing = [page for page in pages if page not in self.held]
        if not missing:
            return now

        move_time = self.evict(len(self.held) + len(missing) - self.capacity, now)
        has_written_back = move_time > 0

        for is_cached, run in split_into_runs(pages, self.held.__contains__):
            if not is_cached and not is_write:
                move_time += self.fill(run, now)
        self.held |= dict.fromkeys(missing, False)
        self.promoted += len(missing)

        if self.accounting in CHARGE_MOVES:
            return now + (max(move_time, self.slow.free_at - now) if has_written_back else move_time)
        return max(now, self.slow.free_at - self.max_backlog_us()) if has_written_back else now

    def max_backlog_us(self):
        """Return the time to write back a full cache. It has no room for a longer backlog."""
        return self.capacity * self.slow.random_write_time(self.span)

    def fill(self, run, now):
        """Copy pages that have been read into the cache. This keeps the device busy only if moves are charged."""
        self.fast.written += len(run)
        return self.move_io(self.fast, WRITE, run, now, keeps_busy=self.accounting in CHARGE_MOVES)

    def evict(self, n_pages, now):
        """Drop the least recently used pages, and return the time to write back the dirty ones."""
        victims = list(self.held)[: max(n_pages, 0)]
        dirty = [page for page in victims if self.held.pop(page)]
        self.slow.written += len(dirty)
        self.demoted += len(dirty)
        if self.accounting == "free_evictions":
            return 0.0

        move_time = 0.0
        while dirty:
            run = [dirty.pop(0)]
            while dirty and self.address[dirty[0]] == self.address[run[-1]] + 1:
                run.append(dirty.pop(0))

            read_time = self.move_io(self.fast, READ, run, now)
            move_time += read_time + self.move_io(self.slow, WRITE, run, now + read_time)
        return move_time

    def request_io(self, device, operation, pages):
        """Queue an I/O of the request on a device, and return the time at which it ends."""
        if operation == WRITE:
            device.written += len(pages)

        duration = device.perform_io(operation, self.address[pages[0]], len(pages), self.span)
        device.free_at = max(self.clock, device.free_at) + duration
        return device.free_at

    def move_io(self, device, operation, pages, now, keeps_busy=True):
        """Queue an I/O that moves neighbouring pages, and return its duration."""
        if self.accounting == "free":
            return 0.0

        duration = device.perform_io(operation, self.address[pages[0]], len(pages), self.span)
        if keeps_busy:
            device.free_at = max(device.free_at, now) + duration
        return duration


class SlowAdmission:
    """The decisions of an `AdmissionRule`. It forgets no sequential stream, so it is valid for up to 128 of them."""

    def __init__(self, rule):
        self.rule = rule
        self.hits = {}  # the number of requests for each page, oldest page first
        self.streams = {}  # (address after a stream, its direction) -> its number of pages
        self.stream_pages = 0.0  # of the latest stream
        self.mean_stream_pages = 0.0

    def admits(self, cache):
        """Return whether the cache admits its next request."""
        rule = self.rule
        _, first_page, n_pages, is_write = cache.requests[cache.next_request]
        is_full = cache.capacity - len(cache.held) <= FULL_MARGIN_PAGES + n_pages

        if rule.cutoff and self.is_cut_off(cache.address[first_page], n_pages, is_write, is_full):
            return False
        if n_pages > rule.max_pages or not (rule.writes if is_write else rule.reads):
            return False
        if not rule.hits or len(cache.held) < rule.min_fill * cache.capacity:
            return True
        return self.has_enough_hits(cache, range(first_page, first_page + n_pages))

    def has_enough_hits(self, cache, pages):
        """Count a request for each page, and return whether the pages have been requested often enough."""
        n_cached = sum(page in cache.held for page in pages)
        if n_cached == len(pages):
            self.hits.update((page, 0) for page in pages if page in self.hits)
            return True

        are_all_frequent = True
        for page in pages:
            if page not in self.hits and len(self.hits) == 2 * cache.capacity:
                self.hits.pop(next(iter(self.hits)))
            self.hits[page] = self.hits.get(page, 0) + 1
            are_all_frequent &= self.hits[page] >= self.rule.hits
        return n_cached > 0 or are_all_frequent

    def is_cut_off(self, address, n_pages, is_write, is_full):
        """Add a request to its sequential stream, and return whether that stream bypasses the cache."""
        rule = self.rule
        direction = None if rule.by_task else is_write
        n_earlier_pages = self.streams.pop((address, direction), 0)
        if n_earlier_pages == 0:
            self.mean_stream_pages = (7 * self.mean_stream_pages + self.stream_pages) / 8

        self.stream_pages = n_earlier_pages + n_pages
        self.streams[address + n_pages, direction] = self.stream_pages

        if rule.by_task:
            return max(self.stream_pages, self.mean_stream_pages) >= rule.cutoff
        return n_earlier_pages > 0 and self.stream_pages >= rule.cutoff and (is_full or not rule.when_full)
