"""Mode `migration` the slow and obvious way: its candidates, features and reward, and the rule's choice.

Written from the docstrings of `simulator/prefetch.py`, `reward/prefetch_gain.py`, `reward/urgency.py`,
`observation/migration.py`, `observation/track_record.py` and `solvers/heat.py` in `problems/storage`.
Times are in microseconds.
"""

import math
from statistics import fmean

from tests.reference.storage_heat_reference import SlowHeat
from tests.reference.storage_history_reference import TIME_CONSTANTS
from tests.reference.storage_reference import READ, WRITE, split_into_runs

BEHIND = 8
FIRST_SUCCESSOR = 9
STOP = 11


def log_scale(value, maximum):
    return min(math.log1p(value) / math.log1p(maximum), 1.0)


class SlowMigration(SlowHeat):
    """An episode on a whole trace.

    Attributes:
        offer: the pages of each slot that is on offer.
        read: the request that has made the offer.
    """

    def __init__(self, storage, settings, wear_us):
        super().__init__(storage, settings, wear_us)
        self.offer = {}
        self.read = None

    @property
    def is_over(self):
        return self.storage.next_request == len(self.storage.requests)

    def serve_until_choice(self):
        while not self.is_over and not self.legal_prefetches():
            self.demote()
            self.read = self.storage.next_request
            self.offer = {} if self.history.is_write[self.read] else self._candidates()
            self.serve(self.choose_target())

    def _candidates(self):
        pages = self.history.pages[self.read]
        is_miss = any(self.storage.device_of(page) > 0 for page in pages)
        return self.extents(self.read, with_neighbours=is_miss or self.was_prefetched(pages[-1]))

    def extents(self, read, with_neighbours=True):
        pages = self.history.pages[read]
        offer = {}

        if with_neighbours:
            ahead = range(pages.stop, pages.stop + min(4 * len(pages) + 16, 64))
            size = min(len(pages), 16)
            while ahead:
                offer[len(offer)] = ahead[:size]
                ahead = ahead[size:]
                size = max(size, 4)
            offer[BEHIND] = range(pages.start - min(4, self.storage.address[pages.start]), pages.start)

        for rank in range(2):
            if (successor := self.history.successor(read, rank)) is not None:
                offer[FIRST_SUCCESSOR + rank] = self.history.pages[successor][:64]
        return offer

    def moving_pages(self, slot, device):
        return [page for page in self.offer[slot] if self.storage.device_of(page) > device]

    def source(self, slot):
        return max(map(self.storage.device_of, self.offer[slot]))

    def legal_prefetches(self):
        if self.is_over or self.idle_from() >= self.arrival():
            return []
        return [
            (slot, device)
            for slot in sorted(self.offer)
            for device in range(self.slowest)
            if 0 < len(self.moving_pages(slot, device)) <= self.storage.devices[device].n_free
        ]

    def readahead_action(self):
        """Return the prefetch of `readahead`; None if it stops."""
        streak = self.history.streak(self.read)
        window = range(min(2 ** (streak - 1), BEHIND) if streak else 0)
        return next(((slot, 0) for slot in window if (slot, 0) in self.legal_prefetches()), None)

    def step(self, slot, device):
        if slot == STOP:
            self.offer = {}

        for source, run in split_into_runs(self.offer.pop(slot, ()), self.storage.device_of):
            if source > device:
                self.storage.move_run(source, device, run, self.idle_from())
                self.storage.devices[device].written += len(run)
                for page in run:
                    self.storage.relocate(page, device)
        self.serve_until_choice()

    # The reward

    def page_cost_us(self, device, room_weight):
        return self.wear_us[device] + room_weight * self.room_price_us(device, is_free=True)

    def gain_us(self, slot, device, room_weight):
        pages = self.moving_pages(slot, device)
        source = self.source(slot)
        read_us = self.io_us(source, READ, len(pages))
        write_us = self.io_us(device, WRITE, len(pages))

        saving_us = sum(self._saving_us(page, device) for page in pages)
        delay_us = self._delay_us(pages, device, source, read_us) + self._delay_us(
            pages, device, device, read_us + write_us
        )
        urgency = fmean(0.1 if self._has_second_chance(page) else 1.0 for page in pages)
        return urgency * (saving_us - 0.7 * len(pages) * self.page_cost_us(device, room_weight)) - delay_us

    def _has_second_chance(self, page):
        history = self.history
        use = next((use for use in history.uses(page, len(history.pages) - 1) if use > self.read), None)
        if use is None or history.is_write[use]:
            return False

        def offers_it(read):
            successor = history.successor(read, 0)
            starts = [history.pages[read].stop, history.pages[read].stop - 1]
            starts += [] if successor is None else [history.pages[successor].start]
            return history.pages[use].start in starts and history.arrival[use] - history.arrival[read] > 400

        return any(read > self.read and offers_it(read) for read in history.reads(use - 1)[-3:])

    def _saving_us(self, page, device):
        history = self.history
        later_uses = [use for use in history.uses(page, len(history.pages) - 1) if use > self.read]

        saving_us = 0.0
        for use in later_uses[:4]:
            if history.is_write[use]:
                break
            distance = history.clock(use) - history.clock(self.read)
            weight = 0.1 * math.exp(-distance / 8) + (use == later_uses[0]) * math.exp(-distance / 0.3)
            saving_us += weight * self.page_saving_us(self.storage.device_of(page), device, len(history.pages[use]))
        return saving_us

    def _delay_us(self, moving_pages, dest, device, busy_us):
        """Serve the next requests of one device twice: with the prefetch in its queue, and without."""
        history = self.history

        def holder(request):
            page = history.pages[request][0]
            return dest if page in moving_pages else self.storage.device_of(page)

        def total_wait_us(free_at):
            wait_us = 0.0
            for request in range(self.read + 1, len(history.pages))[:16]:
                if holder(request) == device:
                    start = max(free_at, history.arrival[request])
                    wait_us += start - history.arrival[request]
                    free_at = start + self.io_us(device, int(history.is_write[request]), len(history.pages[request]))
            return wait_us

        return total_wait_us(self.idle_from() + busy_us) - total_wait_us(self.idle_from())

    # The rule

    def expected_gain_us(self, slot, device, settings):
        history = self.history
        extent = self.offer[slot]
        read_pages = history.pages[self.read]

        if slot >= FIRST_SUCCESSOR:
            rank = slot - FIRST_SUCCESSOR
            log_odds = settings.successor_bias + rank * settings.rank_bias
            log_odds += settings.repeat_weight * math.log2(1 + history.n_repeats(self.read, rank))
            read_pages = extent
        else:
            heat = history.heat(history.last_use(extent[len(extent) // 2], self.read), self.read, TIME_CONSTANTS[-1])
            distance = max(extent.stop - read_pages.stop, read_pages.start - extent.start)
            streak_term = settings.streak_weight * math.log2(1 + history.streak(self.read))
            log_odds = settings.bias + (settings.behind_bias if slot == BEHIND else streak_term)
            log_odds += settings.distance_weight * math.log2(1 + distance / len(read_pages))
            log_odds += settings.heat_weight * math.log2(1 + 4 * heat)

        n_reads = settings.reads_per_hit / (1 + math.exp(-log_odds))
        saving_us = n_reads * self.page_saving_us(self.source(slot), device, len(read_pages))
        cost_us = self.settings.wear_weight * self.wear_us[device] + self.room_price_us(device, is_free=True)
        n_pages = len(self.moving_pages(slot, device))

        arrivals = history.arrival[: self.read + 1][-33:]
        arrivals_per_us = (len(arrivals) - 1) / max(arrivals[-1] - arrivals[0], 1.0)
        delay_us = arrivals_per_us * self.io_us(self.source(slot), READ, n_pages) ** 2 / 2
        return n_pages * (saving_us - cost_us) - delay_us

    # The features, in the order of their descriptions

    def context_features(self):
        return self._moving_averages(window=200)[-1:]

    def _moving_averages(self, window):
        history = self.history
        average = [0.0] * 3

        for request in range(self.read + 1):
            is_read = not history.is_write[request]
            earlier_reads = history.reads(request - 1)
            prediction = history.successor(earlier_reads[-1], 0) if earlier_reads else None
            gap_us = history.arrival[request] - history.arrival[max(request - 1, 0)]

            signals = [
                is_read and history.streak(request) > 0,
                is_read and prediction is not None and history.pages[prediction][0] == history.pages[request][0],
                gap_us < 2 * self.io_us(self.slowest, READ, len(history.pages[request]) + 1),
            ]
            step = 1 / min(request + 1, window)
            average = [old + step * (new - old) for old, new in zip(average, signals, strict=True)]
        return average

    def read_features(self):
        history = self.history
        n_pages = len(history.pages[self.read])
        previous = history.previous(self.read)
        return [
            log_scale(n_pages, 64),
            log_scale(history.streak(self.read), 16),
            log_scale(history.heat(self.read, self.read, TIME_CONSTANTS[-1]), 16),
            previous is not None,
            previous is not None and len(history.pages[previous]) == n_pages,
            *self._moving_averages(window=4),
        ]

    def placement_times_us(self, slot, device, room_weight):
        n_pages = len(self.moving_pages(slot, device))
        source = self.source(slot)
        return [
            max(self.io_us(source, READ, n_pages) - self.io_us(device, READ, n_pages), 1.0),
            n_pages * self.page_cost_us(device, room_weight),
            self.io_us(source, READ, n_pages) + self.io_us(device, WRITE, n_pages),
        ]

    def extent_features(self, slot, room_weight):
        history = self.history
        extent = self.offer[slot]
        device = min(device for legal_slot, device in self.legal_prefetches() if legal_slot == slot)
        saving_us, cost_us, _ = self.placement_times_us(slot, device, room_weight)

        distance = 0.0
        n_repeats = 0
        if slot < BEHIND:
            distance = log_scale(extent.start - history.pages[self.read].stop, 64)
        elif slot >= FIRST_SUCCESSOR:
            distance = log_scale(slot - FIRST_SUCCESSOR, 16)
            n_repeats = history.n_repeats(self.read, slot - FIRST_SUCCESSOR)

        return [
            *(False, slot < BEHIND, slot == BEHIND, slot > BEHIND),
            distance,
            log_scale(n_repeats, 16),
            log_scale(len(extent), 64),
            len(self.moving_pages(slot, device)) / len(extent),
            cost_us / (cost_us + saving_us),
            *self._past_use_features(extent),
        ]

    def _past_use_features(self, extent):
        history = self.history
        last_uses = [history.last_use(page, self.read) for page in extent]
        last_use = last_uses[len(extent) // 2]
        used_fraction = 1 - last_uses.count(None) / len(extent)
        edge_ages = [1.0 if use is None else log_scale(self.read - use, 4096) for use in (last_uses[0], last_uses[-1])]
        if last_use is None:
            return [used_fraction, 0, 0, 0, 0, 1, 1, *edge_ages, 0, 0, 0, 0, 0]

        def turnovers(earlier, later):
            return 1.0 if earlier is None else log_scale(64 * (history.clock(later) - history.clock(earlier)), 4096)

        previous = history.previous(self.read)
        closeness = 0.0 if previous is None else 1 - log_scale(abs(last_use - previous), 4096)
        came_after = previous is not None and last_use > previous
        return [
            used_fraction,
            *(log_scale(4 * history.heat(last_use, self.read, constant), 64) for constant in TIME_CONSTANTS),
            turnovers(last_use, self.read),
            turnovers(history.previous(last_use), last_use),
            *edge_ages,
            log_scale(len(history.pages[last_use]), 64),
            log_scale(history.streak(last_use), 16),
            history.write_share(last_use),
            closeness * came_after,
            closeness * (not came_after),
        ]

    def track_record(self, read, slot):
        history = self.history
        kind = self._kind(read, slot)
        fates = [
            self._fate(earlier, slot, read) for earlier in history.reads(read) if self._kind(earlier, slot) == kind
        ]

        averages = [0.0, 0.0]
        for count, fate in enumerate(filter(None, fates), start=1):
            averages = [old + (new - old) / (1 + min(count, 100)) for old, new in zip(averages, fate, strict=True)]

        addresses = [self.storage.address[pages.start] for pages in history.pages[: read + 1]]
        n_nearby = sum(abs(address - addresses[-1]) < 64 for address in addresses[-65:-1])
        followed = self._followed(read, self.extents(read)[slot])
        return [averages[0], min(1.5 * math.sqrt(averages[1]), 1), followed, min(math.log1p(n_nearby) / 3, 1)]

    def _kind(self, read, slot):
        history = self.history
        extent = self.extents(read).get(slot)
        if not extent:
            return None

        streak = history.streak(read) if slot < FIRST_SUCCESSOR else history.n_repeats(read, slot - FIRST_SUCCESSOR)
        last_use = history.last_use(extent[len(extent) // 2], read)
        previous = history.previous(read)
        if last_use is None:
            past = "both unused" if previous is None else "unused"
        elif read - last_use < 32:
            past = "recent"
        else:
            past = "after the read" if previous is not None and 0 < last_use - previous < 32 else "old"
        return streak > 0, streak > 2, streak > 8, past

    def _fate(self, read, slot, now):
        """Return an extent's hits and the reads that it serves, per page; None while its lifetime lasts."""
        history = self.history
        end = next((later for later in range(read, now + 1) if history.clock(later) > history.clock(read) + 0.3), None)
        if end is None:
            return None

        uses = [history.last_use(page, end) for page in self.extents(read)[slot]]
        hits = [use for use in uses if use is not None and use > read and not history.is_write[use]]
        return len(hits) / len(uses), sum(1 / len(history.pages[use]) for use in hits) / len(uses)

    def _followed(self, read, extent):
        history = self.history
        shares = []
        use = read
        while len(shares) < 4 and (use := history.previous(use)) is not None:
            followers = [later for later in history.reads(read) if use < later <= use + 8]
            n_read = sum(page in extent for later in followers for page in history.pages[later])
            shares.append(min(n_read / len(extent), 1))
        return (0.25 + sum(shares)) / (0.5 + len(shares))
