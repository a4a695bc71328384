"""Hybrid storage the slow and obvious way: dicts and lists, one page at a time.

Written from the docstring of `storage/simulator/serving.py` and Sibyl (ISCA 2022, sections 2 and 5), not from
the kernels. All times are in microseconds.
"""

from dataclasses import dataclass, field
from itertools import groupby

READ = 0
WRITE = 1
STAY = -1

CHARGE_MOVES = ("charged", "free_evictions")

PAGE_BYTES = 4096
MEAN_ROOT_DISTANCE = 8 / 15  # the mean of sqrt|x - y| for two random points of the unit interval


def split_into_runs(pages, key):
    """Return (key, pages) for each run of consecutive pages that have the same key."""
    return [(value, list(run)) for value, run in groupby(pages, key)]


@dataclass
class SlowDevice:
    """The state of one device. `pages` lists its pages, most recently used first."""

    device: object
    capacity: int
    pages: list = field(default_factory=list)
    free_at: float = 0.0
    head: int = 0
    written: int = 0

    @property
    def n_free(self):
        return self.capacity - len(self.pages)

    def transfer_time(self, operation, n_pages):
        """Return the time of an I/O without its seek."""
        device = self.device
        if operation == READ:
            return device.read_us + (n_pages - 1) * device.read_page_us
        return device.write_us + (n_pages - 1) * device.write_page_us

    def random_write_time(self, span):
        """Return the mean time to write one page anywhere in a range of `span` pages."""
        device = self.device
        used_fraction = min(span * PAGE_BYTES / (device.gigabytes * 1e9), 1)
        seek_us = device.track_us + (device.seek_us - device.track_us) * used_fraction**0.5
        return device.write_us + seek_us + device.rotation_us

    def perform_io(self, operation, address, n_pages, span):
        """Return the time of an I/O. A disk's head ends up behind its last page."""
        device = self.device
        time = self.transfer_time(operation, n_pages)
        if device.seek_us == 0:
            return time

        if address != self.head:
            full_seek_us = device.track_us + (device.seek_us - device.track_us) / MEAN_ROOT_DISTANCE
            distance = min(abs(address - self.head), span) / max(span, device.gigabytes * 1e9 / PAGE_BYTES)
            time += device.track_us + (full_seek_us - device.track_us) * distance**0.5 + device.rotation_us

        self.head = address + n_pages
        return time


class SlowStorage:
    """A storage system that serves one trace.

    A request is (time in ns, first page, number of pages, is_write). `address` holds the address of each page.
    """

    def __init__(self, devices, shares, requests, address, accounting, open_loop):
        n_pages = len(address)
        capacities = [max(1, int(share * n_pages)) for share in shares] + [n_pages]
        self.devices = [SlowDevice(device, capacity) for device, capacity in zip(devices, capacities, strict=True)]
        self.devices[-1].pages = list(reversed(range(n_pages)))

        self.requests = requests
        self.address = address
        self.span = max(address[-1] - address[0], 1)
        self.accounting = accounting
        self.open_loop = open_loop

        self.next_request = 0
        self.clock = 0.0
        self.finish_time = 0.0
        self.accesses = {}  # the number of accesses of each page
        self.last_access = {}  # the index of each page's last request

        self.promoted = 0
        self.demoted = 0
        self.migrated = 0
        self.evictions = 0  # of the last request or migration
        self.victims_queued_until = 0.0  # the last request cannot end earlier

    def device_of(self, page):
        """Return the index of the device that holds the page."""
        for index, device in enumerate(self.devices):
            if page in device.pages:
                return index
        raise KeyError(page)

    def serve(self, target, lined_up=None):
        """Serve the next request, and return its latency. `make_room` describes `lined_up`."""
        time_ns, first_page, n_pages, is_write = self.requests[self.next_request]
        pages = range(first_page, first_page + n_pages)
        self.clock = time_ns / 1000 if self.open_loop else self.finish_time
        self.evictions = 0
        self.victims_queued_until = 0.0

        while target != STAY and n_pages > self.devices[target].capacity:
            target += 1
        for page in pages:
            self.record_access(page)

        if is_write and target != STAY:
            finish_time = self.request_io(target, WRITE, pages)
        else:
            operation = WRITE if is_write else READ
            runs = split_into_runs(pages, self.device_of)
            finish_time = max(self.request_io(index, operation, run) for index, run in runs)

        if target != STAY:
            move_time = self.bring_to(target, pages, is_write, lined_up, finish_time)
            if self.accounting in CHARGE_MOVES:
                finish_time += move_time
            finish_time = max(finish_time, self.victims_queued_until)

        self.finish_time = finish_time
        self.next_request += 1
        return finish_time - self.clock

    def migrate(self, page, target):
        """Move a page between two requests, and return the time that this takes."""
        now = self.clock if self.open_loop else self.finish_time
        self.evictions = 0

        move_time = self.make_room(target, 1, now)
        move_time += self.move_run(self.device_of(page), target, [page], now)
        self.relocate(page, target)
        self.devices[target].written += 1
        self.migrated += 1 + self.evictions

        if self.accounting in CHARGE_MOVES and not self.open_loop:
            self.finish_time += move_time
        return move_time

    def record_access(self, page):
        self.accesses[page] = self.accesses.get(page, 0) + 1
        self.last_access[page] = self.next_request

        lru_list = self.devices[self.device_of(page)].pages
        lru_list.remove(page)
        lru_list.insert(0, page)

    def request_io(self, index, operation, pages):
        """Queue an I/O of the request on a device, and return the time at which it ends."""
        device = self.devices[index]
        if operation == WRITE:
            device.written += len(pages)

        duration = device.perform_io(operation, self.address[pages[0]], len(pages), self.span)
        device.free_at = max(self.clock, device.free_at) + duration
        return device.free_at

    def move_io(self, index, operation, pages, now):
        """Queue an I/O that moves neighbouring pages, and return its duration."""
        if self.accounting == "free":
            return 0.0

        device = self.devices[index]
        duration = device.perform_io(operation, self.address[pages[0]], len(pages), self.span)
        device.free_at = max(device.free_at, now) + duration
        return duration

    def move_run(self, source, destination, run, now):
        read_time = self.move_io(source, READ, run, now)
        return read_time + self.move_io(destination, WRITE, run, now + read_time)

    def relocate(self, page, target):
        source = self.device_of(page)
        if target < source:
            self.promoted += 1
        else:
            self.demoted += 1

        self.devices[source].pages.remove(page)
        self.devices[target].pages.insert(0, page)

    def bring_to(self, target, pages, is_write, lined_up, now):
        """Move the pages of a request that has just been served to the target, and return the time that this takes."""
        n_missing = sum(self.device_of(page) != target for page in pages)
        if n_missing == 0:
            return 0.0
        move_time = self.make_room(target, n_missing, now, lined_up)

        # Making room may have moved pages of this request, so they are located again.
        for is_there, run in split_into_runs(pages, lambda page: self.device_of(page) == target):
            if is_there:
                continue

            for page in run:
                self.relocate(page, target)
            if not is_write:
                self.devices[target].written += len(run)
                move_time += self.move_io(target, WRITE, run, now)
        return move_time

    def make_room(self, target, n_pages, now, lined_up=None):
        """Evict from the slowest full device up to the target, and return the time that this takes.

        `lined_up` has the number of victims that a policy has chosen on a device, and the device to which they go.
        """
        evictions = []
        source = target
        overflow = n_pages
        while source < len(self.devices) - 1:
            n_lined_up, destination = (lined_up or {}).get(source, (0, source + 1))
            overflow = max(overflow - self.devices[source].n_free, n_lined_up)
            n_victims = min(overflow, len(self.devices[source].pages))  # the other pages bypass this device
            evictions.append((source, destination, n_victims))
            source = destination

        return sum(self.evict(*eviction, now) for eviction in reversed(evictions))

    def evict(self, source, first_choice, n_pages, now):
        """Move a device's least recently used pages to the first devices with room, and return the time."""
        moves = []  # (destination, neighbouring pages)
        for _ in range(n_pages):
            victim = self.devices[source].pages[-1]
            destination = next(index for index in range(first_choice, len(self.devices)) if self.devices[index].n_free)

            last_destination, last_run = moves[-1] if moves else (None, [])
            if destination == last_destination and self.address[victim] == self.address[last_run[-1]] + 1:
                last_run.append(victim)
            else:
                moves.append((destination, [victim]))

            self.relocate(victim, destination)
            self.devices[destination].written += 1
            self.evictions += 1

        if self.accounting == "free_evictions":
            return 0.0

        move_time = sum(self.move_run(source, destination, run, now) for destination, run in moves)
        for destination, _ in moves:
            self.wait_for_victims(self.devices[source], self.devices[destination])
        return move_time

    def wait_for_victims(self, source, destination):
        """Make the request wait until its victims are written, or in the background until their queue is bounded."""
        if self.accounting == "charged" and self.open_loop:  # in a closed loop, they have no queue to wait in
            self.victims_queued_until = max(self.victims_queued_until, destination.free_at)
        if self.accounting == "background":
            backlog_us = source.capacity * destination.random_write_time(self.span)
            self.victims_queued_until = max(self.victims_queued_until, destination.free_at - backlog_us)
