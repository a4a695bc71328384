"""The expected gain of an admission, the slow and obvious way, beside a `SlowStorage` of SSDs.

Written from the docstrings of `admission.py` and `reuse.py` in `problems/storage/simulator`.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from math import log2

from tests.reference.storage_reference import READ, WRITE, SlowStorage

FASTEST = 0
SLOWEST = -1

PRIOR_ACCESSES = 20.0
PRIOR_USES_PER_ACCESS = 3.0
GAP_LIMITS = (1 / 16, 1 / 4, 1, 4)  # in multiples of the eviction age
SIZE_LIMITS = (2, 8, 15)  # in pages
MAX_COUNT_CLASS = 7
MAX_RUN_PAGES = 32


@dataclass
class ClassCounts:
    """The reuse that has followed the accesses of one class."""

    n_accesses: float = PRIOR_ACCESSES
    n_reused: float = 0.0  # within the eviction age
    uses: float = PRIOR_ACCESSES * PRIOR_USES_PER_ACCESS
    late_uses: float = 0.0  # those that began after the eviction age

    @property
    def mean_uses(self):
        return self.uses / self.n_accesses


@dataclass
class SlowReuse:
    """Counts reuse online, and computes the features of the next request from it."""

    storage: SlowStorage
    counts: dict = field(default_factory=lambda: defaultdict(ClassCounts))
    last_class: dict = field(default_factory=dict)  # the class of each page's last access

    def request(self):
        """Return the pages of the next request, and whether it is a write."""
        _, first_page, n_pages, is_write = self.storage.requests[self.storage.next_request]
        return range(first_page, first_page + n_pages), bool(is_write)

    def gap(self, page):
        """Return the number of requests since a page's last access, or None if it has had none."""
        if page not in self.storage.last_access:
            return None
        return self.storage.next_request - self.storage.last_access[page]

    def eviction_age(self):
        """Return the number of requests for which an unused page is expected to stay on the fastest device."""
        fastest = self.storage.devices[FASTEST]
        if not fastest.pages:
            return 1e9
        return self.gap(fastest.pages[-1]) * fastest.capacity / len(fastest.pages)

    def record(self):
        """Classify each access of the next request, and credit the class of that page's previous access."""
        pages, is_write = self.request()
        age = self.eviction_age()
        size_class = sum(len(pages) > limit for limit in SIZE_LIMITS)

        for page in pages:
            gap = self.gap(page)
            gap_class = None if gap is None else sum(gap > limit * age for limit in GAP_LIMITS)
            count_class = min(int(log2(1 + self.storage.accesses.get(page, 0))), MAX_COUNT_CLASS)
            new_class = (is_write, count_class, gap_class, size_class)

            if gap is not None and gap <= 2 * age:
                previous = self.counts[self.last_class[page]]
                uses = 1 + self.counts[new_class].mean_uses
                if gap <= age:
                    previous.n_reused += 1
                    previous.uses += uses
                else:
                    previous.late_uses += uses

            self.counts[new_class].n_accesses += 1
            self.last_class[page] = new_class

    def features(self):
        """Return the features of the next request. Some of its pages must be missing from the fastest device."""
        storage = self.storage
        fastest = storage.devices[FASTEST]
        pages, is_write = self.request()
        n_missing = sum(page not in fastest.pages for page in pages)

        operation = WRITE if is_write else READ
        holder = max(map(storage.device_of, pages))
        saving = max(self.io_time(holder, operation, n_missing) - self.io_time(FASTEST, operation, len(pages)), 1e-3)
        uses = sum(self.counts[self.last_class[page]].mean_uses for page in pages) / len(pages)
        gain = (uses + is_write) * saving

        move_time, loss = self.eviction_costs(n_missing)
        if not is_write:
            move_time += self.io_time(FASTEST, WRITE, n_missing)
        if storage.accounting == "free":
            move_time = 0.0

        gap = self.gap(pages[0])
        return [
            (gain - move_time - loss) / max(gain + move_time + loss, 1e-9),
            uses / (1 + uses),
            move_time / (move_time + saving),
            loss / (loss + saving),
            log2(1 + storage.accesses.get(pages[0], 0)) / 16,
            1.0 if gap is None else gap / (gap + self.eviction_age()),
            log2(len(pages)) / 16,
            float(is_write),
            float(self.follows_previous_request(pages[0])),
            1 - n_missing / len(pages),
            1 - len(fastest.pages) / fastest.capacity,
            1.0,
        ]

    def follows_previous_request(self, page):
        storage = self.storage
        if storage.next_request == 0:
            return False

        _, first_page, n_pages, _ = storage.requests[storage.next_request - 1]
        return storage.address[page] == storage.address[first_page] + n_pages

    def eviction_costs(self, n_pages):
        """Return the expected time to make room for some pages, and the time that the victims would have saved."""
        fastest = self.storage.devices[FASTEST]
        if not fastest.pages:
            return 0.0, 0.0

        run = self.run_around(fastest.pages[-1], victims=())
        n_runs = n_pages / len(run) * (len(fastest.pages) / fastest.capacity) ** 4
        move_time = n_runs * self.eviction_time(FASTEST, len(run))
        loss = n_runs * sum(map(self.value, run))

        for index, device in enumerate(self.storage.devices[1:-1], start=1):  # a full device has to evict in turn
            n_runs *= (len(device.pages) / device.capacity) ** 4
            move_time += n_runs * self.eviction_time(index, len(run))
        return move_time, loss

    def io_time(self, index, operation, n_pages):
        return self.storage.devices[index].transfer_time(operation, n_pages)

    def eviction_time(self, index, n_pages):
        """Return the time to move neighbouring pages from a device to the next one."""
        return self.io_time(index, READ, n_pages) + self.io_time(index + 1, WRITE, n_pages)

    def value(self, page):
        """Return the time that a victim would save if it stayed."""
        counts = self.counts[self.last_class[page]]
        late_uses = counts.late_uses / (counts.n_accesses - counts.n_reused + PRIOR_ACCESSES)
        return late_uses * (self.io_time(SLOWEST, READ, 1) - self.io_time(FASTEST, READ, 1))

    def run_around(self, page, victims):
        """Return the page and its neighbours, adding the least valuable one for as long as the cost per page falls."""
        address = self.storage.address
        request_pages, _ = self.request()
        evictable = set(self.storage.devices[FASTEST].pages) - {*request_pages, *victims}

        def cost_per_page(pages):
            return (self.eviction_time(FASTEST, len(pages)) + sum(map(self.value, pages))) / len(pages)

        run = [page]
        while len(run) < MAX_RUN_PAGES:
            candidates = [
                neighbour
                for neighbour, end in [(run[0] - 1, run[0]), (run[-1] + 1, run[-1])]
                if neighbour in evictable and abs(address[neighbour] - address[end]) == 1
            ]
            best = min(candidates, key=self.value, default=None)
            if best is None or cost_per_page([*run, best]) >= cost_per_page(run) - 1e-9:
                return run
            run = sorted([*run, best])
        return run

    def choose_victims(self):
        """Put the victims last in the LRU list, and return the number of free pages after the request."""
        fastest = self.storage.devices[FASTEST]
        request_pages, _ = self.request()
        n_free = fastest.n_free - sum(page not in fastest.pages for page in request_pages)

        victims = []
        for page in fastest.pages[::-1]:
            if n_free >= 0 or page in victims or page in request_pages:
                continue

            run = self.run_around(page, victims)
            victims += run
            n_free += len(run)
            for victim in reversed(run):
                fastest.pages.remove(victim)
                fastest.pages.append(victim)
        return max(n_free, 0)
