"""Mode `placement` the slow and obvious way: its legal devices, its features and its gains, for SSDs.

Written from the docstrings of `modes/placement.py`, `observation/placement.py` and `reward/placement_gain.py` in
`problems/storage`. Times are in microseconds.
"""

import math
from functools import cache
from statistics import fmean

from tests.reference.storage_heat_reference import SlowHeat
from tests.reference.storage_history_reference import TIME_CONSTANTS
from tests.reference.storage_prefetch_reference import log_scale
from tests.reference.storage_reference import READ, STAY, WRITE


def squash(value, unit):
    return value / (value + unit)


class SlowPlacement(SlowHeat):
    """An episode on a whole trace. `time_saved_us` is the sum over the requests so far, but for the wear."""

    def __init__(self, storage, settings, wear_us):
        super().__init__(storage, settings, wear_us)
        self.time_saved_us = 0.0

    @property
    def is_over(self):
        return self.storage.next_request == len(self.storage.requests)

    def holders(self):
        return [self.storage.device_of(page) for page in self.history.pages[self.storage.next_request]]

    def legal_devices(self):
        costs_us = [self._placement_cost_us(self.storage.next_request, device) for device in range(self.slowest)]
        return [device for device, cost_us in enumerate(costs_us) if cost_us < math.inf] + [self.slowest]

    def step(self, device):
        self._place(device)
        while not self.is_over and self.legal_devices() == [self.slowest]:
            self._place(self.slowest)

    def _place(self, device):
        is_write = self.history.is_write[self.storage.next_request]
        self.time_saved_us += self.io_us(self.slowest, WRITE if is_write else READ, len(self.holders()))
        self.time_saved_us -= self.serve(STAY if device == self.slowest and not is_write else device)

        if self.storage.open_loop and not self.is_over:
            self.demote()

    # The features, from 0 to 1

    def request_features(self):
        history = self.history
        request = self.storage.next_request
        previous = history.previous(request)
        n_pages = len(history.pages[request])

        def age(request):
            if request is None or history.previous(request) is None:
                return 1.0
            return log_scale(64 * (history.clock(request) - history.clock(history.previous(request))), 4096)

        return [
            *(log_scale(4 * (history.heat(request, request, constant) - 1), 64) for constant in TIME_CONSTANTS),
            history.write_share(request),
            age(request),
            age(previous),
            log_scale(n_pages, 64),
            history.is_write[request],
            log_scale(history.streak(request), 16),
            previous is not None and len(history.pages[previous]) == n_pages,
        ]

    def wait_feature(self, device):
        return squash(self.wait_us(device), self.io_us(self.slowest, READ, 1))

    def placement_features(self, device):
        holders = self.holders()
        state = self.storage.devices[device]
        saving_us = self.page_saving_us(self.slowest, device, len(holders))
        slow_read_us = self.io_us(self.slowest, READ, 1)

        return [
            fmean(holder != device for holder in holders),
            state.n_free / state.capacity,
            squash(self.victim_us[device], saving_us),
            squash(self.eviction_us[device], saving_us),
            squash(self.victim_us[device] + self.eviction_us[device], slow_read_us),
            squash(self.page_saving_us(max(*holders, device), device, len(holders)), slow_read_us),
            self.wait_feature(device),
        ]


class SlowGains:
    """The gains of placements, from recursions over each page's later uses.

    Args:
        rule: a `SlowHeat` before its first request. It serves the whole trace here, to find the prices of room.
    """

    def __init__(self, rule):
        self.rule = rule
        self.history = rule.history
        self.n_requests = len(rule.storage.requests)

        accounting = rule.storage.accounting
        self.evictions_count = accounting == "charged" or (accounting == "background" and not rule.storage.open_loop)
        self.promotions_count = self.evictions_count or accounting == "free_evictions"
        for name in ("stream", "worth"):
            setattr(self, name, cache(getattr(self, name)))

        victims, eviction_us = self._replay_rule()
        self.lifetime = [self._lifetime(device, victims[device]) for device in victims]
        self.price_us = [self._mean_cost_us(device, victims[device], eviction_us[device]) for device in victims]

    def gain_us(self, episode, device):
        """Return the gain of the next request of a `SlowPlacement`."""
        rule = self.rule
        request = episode.storage.next_request
        pages = self.history.pages[request]
        if device == rule.slowest:
            return 0.0

        def value_us(page, device):
            return self.value_us(episode.storage, page, device)

        if self.history.is_write[request]:
            saving_us = rule.io_us(rule.slowest, WRITE, len(pages)) - rule.io_us(device, WRITE, len(pages))
            return saving_us + sum(value_us(page, device) - rule.wear_us[device] for page in pages)

        moves = [(page, holder) for page, holder in zip(pages, episode.holders(), strict=True) if holder != device]
        later_us = sum(value_us(page, device) - value_us(page, holder) for page, holder in moves)
        return later_us - self.promotion_us(device, len(moves))

    def value_us(self, storage, page, device):
        if device == self.rule.slowest:
            return 0.0

        time_us, room = self.worth(page, storage.next_request, storage.next_request, device)
        used_fraction = len(storage.devices[device].pages) / storage.devices[device].capacity
        crowding = min(used_fraction / 0.9, 1.0) ** 4

        # The worth includes the whole of the page's own eviction.
        eviction_us = self.own_eviction_us(page, storage.next_request, storage.next_request, device)
        return time_us + (1 - crowding) * eviction_us + (room - 1) * self.price_us[device] * crowding

    def worth(self, page, last_use, now, device):
        """Return the time and the room that a page on the device will save, as seen at the request `now`."""
        eviction_us = self.own_eviction_us(page, last_use, now, device)
        next_use, stays = self.next_use(page, last_use, now, device)
        if next_use is None or self.history.is_write[next_use]:
            return -eviction_us, stays

        time_us, room = self._worth_before_read(page, next_use, device)
        return stays * time_us - eviction_us, stays * room

    def next_use(self, page, last_use, now, device):
        """Return a page's next use, if any, and the probability that it stays on the device until then."""
        history = self.history
        next_use = min((use for use in history.uses(page, self.n_requests - 1) if use > last_use), default=None)
        if next_use is None:
            return None, 0.0

        return next_use, math.exp((history.clock(now) - history.clock(next_use)) / self.lifetime[device])

    def own_eviction_us(self, page, last_use, now, device):
        """Return the expected time to evict a page before its next use."""
        run_pages = sum(
            len(self.history.pages[r]) for r in range(self.n_requests) if self.stream(r) == self.stream(last_use)
        )
        _, stays = self.next_use(page, last_use, now, device)
        return (1 - stays) * self.page_eviction_us(device, min(run_pages, 32))

    def _worth_before_read(self, page, read, device):
        n_pages = len(self.history.pages[read])
        assumed_price_us = 0.5 * self.page_eviction_us(device, fmean(map(len, self.history.pages)))

        if_kept = self.worth(page, read, read, device)
        if_promoted_later = (self.promotion_us(device, n_pages) / n_pages, 1.0)
        lesser = min(if_kept, if_promoted_later, key=lambda worth: worth[0] + assumed_price_us * worth[1])

        time_us, room = (0.7 * capped + 0.3 * kept for capped, kept in zip(lesser, if_kept, strict=True))
        return self.rule.page_saving_us(self.rule.slowest, device, n_pages) + time_us, room

    def stream(self, request):
        """Return the first of the sequential requests that have led up to this one."""
        page = self.history.pages[request][0]
        address = self.rule.storage.address
        before = self.history.last_use(page - 1, request - 1) if address[page - 1] == address[page] - 1 else None
        return self.stream(before) if before is not None and request - before <= 64 else request

    def promotion_us(self, device, n_pages):
        return self.promotions_count * self.rule.io_us(device, WRITE, n_pages) + n_pages * self.rule.wear_us[device]

    def page_eviction_us(self, device, n_pages):
        io_us = self.rule.io_us
        time_us = io_us(device, READ, n_pages) + io_us(self.rule.slowest, WRITE, n_pages)
        return self.evictions_count * time_us / n_pages

    def _replay_rule(self):
        """Return each device's victims as (page, last use, last move), and the time that requests took to evict."""
        rule = self.rule
        storage = rule.storage
        victims = {device: [] for device in range(rule.slowest)}
        eviction_us = [0.0] * len(storage.devices)
        left_on = {}

        def collect_victims(pages):
            for page in pages:
                if storage.device_of(page) > left_on.get(page, rule.slowest):
                    victims[left_on[page]].append((page, storage.last_access[page], rule.moved_before[page]))

        def make_room_for_request(target, n_pages, now, lined_up=None):
            time_us = type(storage).make_room(storage, target, n_pages, now, lined_up)
            eviction_us[target] += time_us
            return time_us

        for request, pages in enumerate(self.history.pages):
            if storage.open_loop and request > 0:
                rule.demote()
            collect_victims(pages)

            storage.make_room = make_room_for_request
            rule.serve(rule.choose_target())
            del storage.make_room
            left_on |= {page: storage.device_of(page) for page in pages}

        collect_victims(left_on)
        return victims, eviction_us

    def _lifetime(self, device, victims):
        storage = self.rule.storage
        usual = 30 * storage.devices[device].capacity / storage.devices[0].capacity
        ages = [self.history.clock(last_move) - self.history.clock(last_use) for _, last_use, last_move in victims]
        return fmean([usual] * 32 + ages) if storage.accounting == "free_evictions" else usual

    def _mean_cost_us(self, device, victims, eviction_us):
        worths = [self.worth(*victim, device) for victim in victims]
        total_us = self.evictions_count * eviction_us + sum(time_us for time_us, _ in worths)
        return max(total_us / (32 + sum(1 - room for _, room in worths)), 0.0)
