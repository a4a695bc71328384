"""A cache before a slower device the slow and obvious way, and what bcache and Open CAS admit to it.

Written from the docstrings of `dynamics.serve_cached` and `stacks/admission.py`, not from the kernels.
"""

from tests.reference.storage_reference import READ, WRITE, SlowDevice


class SlowCache:
    """`held` maps each page in the cache to whether it is dirty, least recently used first."""

    def __init__(self, devices, capacity, requests, address, accounting, open_loop, write_through):
        self.fast, self.slow = (SlowDevice(device, capacity, float("inf")) for device in devices)
        self.capacity, self.requests, self.address = capacity, requests, address
        self.accounting, self.open_loop, self.write_through = accounting, open_loop, write_through
        self.span = max(address[-1] - address[0], 1)
        self.held = {}
        self.clock = self.done = 0.0
        self.at = self.promoted = self.demoted = 0

    def serve(self, admitted):
        """Serve the next request; its latency."""
        time, first, n, write = self.requests[self.at]
        pages = range(first, first + n)
        self.clock = time / 1000 if self.open_loop else self.done
        admitted = admitted and n <= self.capacity
        for page in pages:
            if page in self.held:
                self.held[page] = self.held.pop(page)
        if not write:
            finish = max(
                self.request_io(self.fast if cached else self.slow, READ, run)
                for cached, run in runs(pages, lambda page: page in self.held)
            )
        else:
            targets = [self.fast] * admitted + [self.slow] * (self.write_through or not admitted)
            finish = max(self.request_io(device, WRITE, pages) for device in targets)
        moving = 0.0
        missing = [page for page in pages if page not in self.held]
        if admitted and missing:
            moving += self.evict(len(self.held) + len(missing) - self.capacity, finish)
            written_back = moving > 0
            for cached, run in runs(pages, lambda page: page in self.held):
                if not cached:
                    moving += 0.0 if write else self.fill(run, finish)
            for page in missing:
                self.held[page] = False
                self.promoted += 1
            if written_back and self.accounting == "charged":
                moving = max(moving, self.slow.free_at - finish)
            elif written_back:  # the cache has no room for more than its capacity of pages to write back
                d = self.slow.device
                seek = d.track_us + (d.seek_us - d.track_us) * min(self.span * 4096 / (d.gigabytes * 1e9), 1) ** 0.5
                finish = max(finish, self.slow.free_at - self.capacity * (d.write_us + seek + d.rotation_us))
        if write:
            for page in pages:
                if admitted:
                    self.held[page] = not self.write_through
                else:
                    self.held.pop(page, None)
        self.done = finish + (moving if self.accounting == "charged" else 0.0)
        self.at += 1
        return self.done - self.clock

    def request_io(self, device, op, pages):
        device.written += len(pages) if op == WRITE else 0
        device.free_at = max(self.clock, device.free_at) + device.io(op, self.address[pages[0]], len(pages), self.span)
        return device.free_at

    def fill(self, run, now):
        """Copy pages that were read into the cache. Only where moves are charged does that keep the device."""
        self.fast.written += len(run)
        return self.move_io(self.fast, WRITE, run, now, keeps=self.accounting == "charged")

    def evict(self, n, now):
        victims = list(self.held)[: max(n, 0)]
        dirty = [page for page in victims if self.held.pop(page)]
        self.slow.written += len(dirty)
        self.demoted += len(dirty)
        moving = 0.0
        while dirty:
            run = [dirty.pop(0)]
            while dirty and self.address[dirty[0]] == self.address[run[-1]] + 1:
                run.append(dirty.pop(0))
            read = self.move_io(self.fast, READ, run, now)
            moving += read + self.move_io(self.slow, WRITE, run, now + read)
        return moving

    def move_io(self, device, op, pages, now, keeps=True):
        if self.accounting == "free":
            return 0.0
        time = device.io(op, self.address[pages[0]], len(pages), self.span)
        if keeps:
            device.free_at = max(device.free_at, now) + time
        return time


def runs(pages, key):
    """[(key, consecutive pages with that key)]"""
    found = []
    for page in pages:
        if found and found[-1][0] == key(page):
            found[-1][1].append(page)
        else:
            found.append((key(page), [page]))
    return found


class SlowAdmission:
    """What a stack admits; `rule` as `stacks.admission.Admission`. Up to 128 runs, so that none is forgotten."""

    def __init__(self, rule):
        self.rule = rule
        self.seen = {}  # page -> requests, the page that came first in front
        self.ends = {}  # (page after a run, kind) -> pages of the run
        self.task = self.average = 0.0

    def admits(self, cache):
        """Whether the cache admits its next request."""
        rule, (_, first, n, write) = self.rule, cache.requests[cache.at]
        pages, free = range(first, first + n), cache.capacity - len(cache.held)
        if rule.cutoff and self.run_passes(cache.address[first], n, write, free <= 512 + n):
            return False
        if n > rule.max_pages or not (rule.writes if write else rule.reads):
            return False
        if not rule.hits or len(cache.held) < rule.min_fill * cache.capacity:
            return True
        cached = sum(page in cache.held for page in pages)
        if cached == n:
            self.seen.update((page, 0) for page in pages if page in self.seen)
            return True
        often = True
        for page in pages:
            if page not in self.seen and len(self.seen) == 2 * cache.capacity:
                self.seen.pop(next(iter(self.seen)))
            self.seen[page] = self.seen.get(page, 0) + 1
            often &= self.seen[page] >= rule.hits
        return cached > 0 or often

    def run_passes(self, begin, n, write, full):
        kind = None if self.rule.by_task else write
        before = self.ends.pop((begin, kind), 0)
        if not before:
            self.average = (7 * self.average + self.task) / 8
        self.ends[begin + n, kind] = self.task = before + n
        if self.rule.by_task:
            return max(self.task, self.average) >= self.rule.cutoff
        return before > 0 and self.task >= self.rule.cutoff and (full or not self.rule.when_full)
