"""The online estimates of reuse, the slow and obvious way, beside a `SlowStorage`.

Written from the docstrings of `problems/storage/simulator/reuse.py`.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from math import log2
from statistics import fmean

from tests.reference.storage_reference import SlowStorage

FASTEST = 0

PRIOR_ACCESSES = 20.0
PRIOR_USES_PER_ACCESS = 3.0
GAP_LIMITS = (1 / 16, 1 / 4, 1, 4)  # in multiples of the eviction age
SIZE_LIMITS = (2, 8, 15)  # in pages
MAX_COUNT_CLASS = 7


@dataclass
class ClassCounts:
    """The reuse that has followed the accesses of one class."""

    n_accesses: float = PRIOR_ACCESSES
    uses: float = PRIOR_ACCESSES * PRIOR_USES_PER_ACCESS
    late_uses: float = 0.0  # those that began after the eviction age

    @property
    def mean_uses(self):
        return self.uses / self.n_accesses


@dataclass
class SlowReuse:
    """Counts reuse online."""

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
                    previous.uses += uses
                else:
                    previous.late_uses += uses

            self.counts[new_class].n_accesses += 1
            self.last_class[page] = new_class

    def expected_uses(self, device):
        """Return the mean uses of the classes of the next request's pages. Late uses count on a middle device."""
        pages, _ = self.request()
        classes = [self.counts[self.last_class[page]] for page in pages]
        return fmean((counts.uses + (device > 0) * counts.late_uses) / counts.n_accesses for counts in classes)
