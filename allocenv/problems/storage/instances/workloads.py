"""The statistics that synthetic traces imitate, and presets from published workloads.

The presets include write-heavy workloads, for which few public traces exist.
"""

from dataclasses import dataclass, replace

from allocenv.problems.storage.simulator.trace import PAGE_BYTES
from allocenv.utils.errors import UserError

SECONDS_PER_HOUR = 3600


@dataclass(frozen=True)
class Workload:
    """The statistics of a trace. Its number of requests follows from them.

    Args:
        name: the name of the generated trace.
        write_fraction: the fraction of requests that write.
        mean_kib: the mean size of a request.
        accesses_per_page: the mean number of accesses per touched page.
        unique_pages: the number of pages that are touched.
        sequential_fraction: the fraction of requests that continue the previous one.
        skew: the Zipf exponent of the extents' popularity.
        drift: how far the popularity ranks have shifted at the end, as a fraction of the extents.
        recency: the fraction of requests that return to a recently used extent.
        per_second: the mean number of requests per second.
    """

    name: str
    write_fraction: float
    mean_kib: float
    accesses_per_page: float
    unique_pages: int
    sequential_fraction: float = 0.2
    skew: float = 0.9
    drift: float = 0.2
    recency: float = 0.2
    per_second: float = 100.0

    def __post_init__(self) -> None:
        for name in ("write_fraction", "sequential_fraction", "recency"):
            fraction = getattr(self, name)
            if not 0 <= fraction <= 1:
                raise UserError(f"Expected 0 <= {name} <= 1, got {fraction}.")

        if not (self.accesses_per_page >= 1 and self.mean_pages >= 1 and self.per_second > 0):
            raise UserError(
                "Expected at least 1 access per page, 4 KiB per request and a positive request rate, got "
                f"{self.accesses_per_page}, {self.mean_kib} and {self.per_second}."
            )
        if not (self.unique_pages >= self.mean_pages and self.skew >= 0 and self.drift >= 0):
            raise UserError(f"Expected unique_pages >= mean_pages, skew >= 0 and drift >= 0, got {self}.")

    @property
    def mean_pages(self) -> float:
        """The mean number of pages of a request."""
        return self.mean_kib * 1024 / PAGE_BYTES

    @property
    def requests(self) -> int:
        """The number of requests that gives `accesses_per_page`."""
        return max(1, round(self.accesses_per_page * self.unique_pages / self.mean_pages))

    def with_requests(self, n_requests: int) -> Workload:
        """Return the workload with a different number of requests. Its number of pages changes in proportion."""
        n_pages = round(n_requests * self.mean_pages / self.accesses_per_page)
        return replace(self, unique_pages=max(n_pages, int(self.mean_pages) + 1))

    def with_duration(self, hours: float, n_requests: int | None = None) -> Workload:
        """Return the workload with a different duration. The request rate is kept unless `n_requests` is given."""
        seconds = SECONDS_PER_HOUR * hours
        if n_requests is None:
            n_requests = max(1, round(seconds * self.per_second))
        return replace(self, per_second=n_requests / seconds).with_requests(n_requests)


# The 14 MSR Cambridge traces in Sibyl (ISCA 2022). The paper says only "low" for the accesses per page of web_1. The
# other fields of `Workload` are assumptions.
_MSR_STATISTICS = (
    # name, writes in %, mean KiB, accesses per page, unique pages
    ("hm_1", 4.7, 15.2, 44.5, 6265),
    ("mds_0", 88.1, 9.6, 3.5, 31933),
    ("prn_1", 24.7, 20.0, 2.6, 6891),
    ("proj_0", 87.5, 38.0, 48.3, 1381),
    ("proj_2", 12.4, 42.4, 2.9, 27967),
    ("proj_3", 5.2, 9.6, 3.6, 19397),
    ("prxy_0", 96.9, 7.2, 95.7, 525),
    ("prxy_1", 34.5, 12.8, 150.1, 6845),
    ("rsrch_0", 90.7, 9.1, 34.7, 5504),
    ("src1_0", 43.6, 43.3, 12.7, 13640),
    ("stg_1", 36.3, 40.8, 1.1, 3787),
    ("usr_0", 59.6, 22.8, 19.7, 2138),
    ("wdev_2", 99.9, 8.1, 17.7, 4270),
    ("web_1", 45.9, 29.5, 1.5, 6095),
)
MSR_LIKE = {
    f"like_{name}": Workload(f"like_{name}", write_percent / 100, mean_kib, accesses_per_page, unique_pages)
    for name, write_percent, mean_kib, accesses_per_page, unique_pages in _MSR_STATISTICS
}

# The medians of 106 CloudPhysics workloads (same paper) at a twentieth of their length, and the same with their 95%
# quantile of writes.
CLOUDPHYSICS_LIKE = {
    "like_cloudphysics_median": Workload(
        "like_cloudphysics_median", 0.49, 21.5, 9.8, 288_000, sequential_fraction=0.22
    ),
    "like_cloudphysics_writes": Workload(
        "like_cloudphysics_writes", 0.99, 21.5, 9.8, 288_000, sequential_fraction=0.22
    ),
}

PRESETS = MSR_LIKE | CLOUDPHYSICS_LIKE
