"""Placement and demotion by heat the slow and obvious way, on `storage_reference.SlowStorage`, for SSDs.

Written from the docstrings of `problems/storage/simulator/heat.py` and `victims.py`. Times are in microseconds.
"""

import math
from itertools import product

from tests.reference.storage_history_reference import TIME_CONSTANTS, SlowHistory
from tests.reference.storage_reference import READ, STAY, WRITE


class SlowHeat:
    """The rule without its prefetching. Devices are given by their index."""

    def __init__(self, storage, settings, wear_us):
        self.storage = storage
        self.settings = settings
        self.history = SlowHistory(storage)
        self.slowest = len(storage.devices) - 1

        self.wear_us = [wear_us] + [0.0] * self.slowest
        self.victim_us = [0.0] * len(storage.devices)
        self.eviction_us = [0.0] * len(storage.devices)

        self.moved_before = {}  # the next request at the time of each page's last move
        self._relocate = storage.relocate
        storage.relocate = self._relocate_and_remember

    def _relocate_and_remember(self, page, target):
        self._relocate(page, target)
        self.moved_before[page] = self.storage.next_request

    # Times and values

    def io_us(self, device, operation, n_pages):
        return self.storage.devices[device].transfer_time(operation, n_pages)

    def page_saving_us(self, source, device, n_pages):
        return (self.io_us(source, READ, n_pages) - self.io_us(device, READ, n_pages)) / n_pages

    def idle_from(self):
        return max(device.free_at for device in self.storage.devices)

    def arrival(self):
        return self.history.arrival[self.storage.next_request] if self.storage.open_loop else self.storage.finish_time

    def wait_us(self, device):
        wait_us = max(self.storage.devices[device].free_at - self.arrival(), 0.0)

        # A closed loop adds up the same moves for the device and for the request, but in another order.
        return wait_us if self.storage.open_loop else round(wait_us, 6)

    def was_prefetched(self, page):
        has_moved_since_use = self.moved_before.get(page, -1) > self.storage.last_access.get(page, -1)
        return has_moved_since_use and self.storage.device_of(page) == 0

    def expected_uses(self, request, now):
        if request is None:
            return 0.0

        counts = [self.history.heat(request, now, time_constant) for time_constant in TIME_CONSTANTS]
        n_uses = sum(weight * count for weight, count in zip(self.settings.count_weights, counts, strict=True))
        return n_uses * (1 - (1 - self.settings.written_weight) * self.history.write_share(request))

    def room_price_us(self, device, is_free):
        victim_us = self.settings.victim_weight * self.victim_us[device]
        if not is_free:
            return victim_us + self.settings.eviction_weight * self.eviction_us[device]
        return self.storage.open_loop * victim_us + self.settings.later_eviction_weight * self.eviction_us[device]

    # Placement

    def choose_target(self):
        request = self.storage.next_request
        costs = {} if self.history.is_write[request] else {STAY: 0.0}
        costs |= {device: self._placement_cost_us(request, device) for device in range(self.slowest, -1, -1)}
        return min(costs, key=costs.get)

    def _placement_cost_us(self, request, device):
        storage = self.storage
        settings = self.settings
        n_pages = len(self.history.pages[request])
        is_write = self.history.is_write[request]
        holders = [storage.device_of(page) for page in self.history.pages[request]]
        n_missing = n_pages - holders.count(device)
        is_free = n_missing <= storage.devices[device].n_free

        is_too_large = n_missing > 0 and device < self.slowest and n_pages > storage.devices[device].capacity / 2
        victims_would_wait = not is_free and self.wait_us(device + 1) > 0
        moves_only_up = min(holders) >= device and max(holders) > device
        if is_too_large or victims_would_wait or not (is_write or moves_only_up):
            return math.inf

        cost_us = settings.wear_weight * self.wear_us[device] * (n_pages if is_write else n_missing)
        cost_us += n_missing * self.room_price_us(device, is_free)
        if is_write:
            cost_us += self.io_us(device, WRITE, n_pages) + settings.queue_weight * self.wait_us(device)

        n_uses = self.expected_uses(request, request)
        margin = settings.write_margin if is_write else settings.read_margin
        for holder in holders:
            if holder > device:
                cost_us -= (n_uses - margin) * self.page_saving_us(holder, device, n_pages)
            elif holder < device:
                cost_us += settings.loss_weight * n_uses * self.page_saving_us(device, holder, n_pages)
                cost_us -= self.room_price_us(holder, is_free=False)
        return cost_us

    def serve(self, target):
        """Serve the next request, and return its latency."""
        storage = self.storage
        request = storage.next_request
        pages = self.history.pages[request]

        if not storage.open_loop and request % 32 == 0:
            for index, device in enumerate(storage.devices[:-1]):
                if len(device.pages) > 0.9 * device.capacity:
                    self._coldest_run(index, request, pages)

        if target == STAY:
            return storage.serve(STAY)

        n_missing = sum(storage.device_of(page) != target for page in pages)
        return storage.serve(target, self._choose_victims(target, n_missing, request, pages))

    # Victims

    def _choose_victims(self, device, n_arriving, now, spared):
        """Line up victims, and return their number and their destination by device."""
        n_needed = n_arriving - self.storage.devices[device].n_free
        if device == self.slowest or n_needed <= 0:
            return {}

        lined_up = {}
        n_victims, destination = 0, None
        while n_victims < n_needed:
            run, destination = self._coldest_run(device, now, spared, destination)
            if not run:
                return lined_up

            self._line_up(device, run)
            n_victims += len(run)
            lined_up[device] = (n_victims, destination)
        return lined_up | self._choose_victims(destination, n_victims, now, spared)

    def demote(self):
        storage = self.storage
        now = storage.next_request - 1
        start = self.idle_from() + 1000.0

        for index, device in enumerate(storage.devices[:-1]):
            for_bursts = min(self.settings.burst_reserve * self.history.burst_pages(now), 0.85 * device.capacity)
            reserve = for_bursts + self.settings.min_reserve * (device.capacity - for_bursts)

            while device.n_free < reserve and start < self.arrival():
                lined_up = self._choose_victims(index, device.n_free + 1, now, ())
                if not lined_up:
                    break
                storage.make_room(index, 0, start, lined_up)
                start = max(start, self.idle_from())

    def _line_up(self, device, run):
        held = self.storage.devices[device].pages
        held[:] = [page for page in held if page not in run] + run[::-1]
        self.moved_before |= dict.fromkeys(run, self.storage.next_request)

    def _coldest_run(self, device, now, spared, destination=None):
        held = self.storage.devices[device].pages
        evictable = {
            page for page in held if page not in spared and self.moved_before.get(page) != self.storage.next_request
        }
        if not evictable:
            return [], None

        runs = []
        for _ in range(5):
            run = self._run_around([page for page in held if page in evictable][-1], evictable)
            held[:] = run[::-1] + [page for page in held if page not in run]
            runs.append(run)

        def worth_us(run, slower):
            return self._worth_us(run, device, slower, now) + self.victim_us[slower]

        def move_us(run, slower):
            own_us = self.io_us(device, READ, len(run)) + self.io_us(slower, WRITE, len(run))
            return own_us / len(run) + self.eviction_us[slower]

        destinations = range(device + 1, self.slowest + 1) if destination is None else [destination]
        best = min(
            product(runs, destinations), key=lambda move: worth_us(*move) + self.settings.run_weight * move_us(*move)
        )
        self.victim_us[device] += 0.05 * (worth_us(*best) - self.victim_us[device])
        self.eviction_us[device] += 0.05 * len(best[0]) / 8 * (move_us(*best) - self.eviction_us[device])
        return best

    def _run_around(self, victim, evictable):
        storage = self.storage

        def age(page):
            return storage.next_request - max(storage.last_access.get(page, -1), self.moved_before.get(page, -1))

        run = [victim]
        for step in (1, -1):
            page = victim + step
            while (
                len(run) < self.settings.max_run_pages
                and page in evictable
                and storage.address[page] - storage.address[victim] == page - victim
                and age(page) >= self.settings.neighbour_age_ratio * age(victim)
            ):
                run.append(page)
                page += step
        return sorted(run)

    def _worth_us(self, run, device, destination, now):
        page = run[len(run) // 2]
        last_use = self.storage.last_access.get(page)

        n_uses = self.expected_uses(last_use, now)
        if self.was_prefetched(page):
            n_uses = math.exp((self.history.clock(self.moved_before[page] - 1) - self.history.clock(now)) / 0.3)

        read_pages = 4 if last_use is None else len(self.history.pages[last_use])
        return n_uses * self.page_saving_us(destination, device, read_pages)
