"""A storage system and its rules."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.storage.devices import Device, Timing, find_devices, timing_of
from allocenv.problems.storage.trace import PAGE_BYTES, Trace

ACCOUNTING = ("charged", "background", "free")
CHARGED, BACKGROUND, FREE = range(3)
ACCOUNTING_MEANS = {
    "charged": "a request that causes moves waits for them",
    "background": "moves keep devices busy, so that later requests may wait",
    "free": "moves take no time",
}
KINDS = ("tier", "cache")
SHARES = {2: (0.1,), 3: (0.05, 0.1), 4: (0.025, 0.05, 0.1)}  # of the working set; Sibyl (ISCA 2022) for 2 and 3
DAY_US = 86_400e6
WEAR_CREDIT_US = 3_600e6  # writes of one hour may be used in advance


class Rules(NamedTuple):
    """Simulation rules for kernels. Times are in microseconds."""

    timing: Timing
    capacity: LongArray  # [D]  pages
    accounting: int
    open_loop: bool  # requests arrive by the trace's clock; else each arrives when the previous one is done
    us_per_tick: float  # simulated time of one nanosecond of the trace
    span: float  # address range from the first page to the last
    max_migration_rate: float  # pages that migration may move per microsecond
    max_write_rate: Array  # [D]  pages that may be written per microsecond
    is_cache: bool  # the faster device holds copies of pages of the slower one
    write_through: bool  # admitted writes go to both devices


@dataclass(frozen=True)
class System:
    """Storage system: devices and simulation rules.

    Args:
        devices: fastest first; see `named` for texts such as `H&M`.
        shares: capacity of all devices but the last: shares of the working set, or bytes where above 1. The last one
            holds all pages.
        accounting: how moves are charged; see `ACCOUNTING_MEANS`.
        loop: `closed`: one request at a time; `open`: requests arrive by the trace's clock.
        speed: speed of the trace's clock in the open loop; 2: twice as fast.
        budget_mb_s: bandwidth of background migration, 10**6 bytes a second; None: no limit.
        endurance: share of the warranted drive writes per day that may be used; None: no limit.
        kind: `tier`: a page lives on one device, and is copied down when evicted. `cache`: the slower of two devices
            holds every page and the faster one copies (bcache, Open CAS), so that evicting a clean page costs nothing.
            Policies that place whole requests run on both; migration and replacement policies support tiers only.
        write_through: cache only: admitted writes go to both devices at once. Otherwise they go to the faster one,
            and down when the page is evicted (write-back).
    """

    devices: tuple[Device, ...]
    shares: tuple[float, ...]
    accounting: str = "charged"
    loop: str = "closed"
    speed: float = 1.0
    budget_mb_s: float | None = None
    endurance: float | None = None
    kind: str = "tier"
    write_through: bool = False

    def __post_init__(self) -> None:
        if not 2 <= len(self.devices) <= 8:
            raise ValueError(f"Expected 2 to 8 devices, got {len(self.devices)}.")
        if len(self.shares) != len(self.devices) - 1:
            raise ValueError(f"Expected a share for each of {len(self.devices) - 1} devices, got {self.shares}.")
        if not all(0 < share <= 1 or PAGE_BYTES <= share < math.inf for share in self.shares):
            raise ValueError(f"Expected shares above 0 and up to 1, or bytes of a page or more, got {self.shares}.")
        if self.accounting not in ACCOUNTING:
            raise ValueError(f"Expected accounting among {', '.join(ACCOUNTING)}, got {self.accounting!r}.")
        if self.loop not in ("open", "closed"):
            raise ValueError(f"Expected loop `open` or `closed`, got {self.loop!r}.")
        if self.kind not in KINDS:
            raise ValueError(f"Expected kind among {', '.join(KINDS)}, got {self.kind!r}.")
        if self.kind == "cache" and len(self.devices) != 2:
            raise ValueError(f"Expected 2 devices, the cache and what it caches, got {len(self.devices)}.")
        for name in ("speed", "budget_mb_s", "endurance"):
            value = getattr(self, name)
            if value is not None and not 0 < value < math.inf:
                raise ValueError(f"Expected {name} > 0, got {value}.")

    @classmethod
    def from_names(cls, devices: str = "H&M", shares: Sequence[float] | None = None, **options: object) -> "System":
        """Return the system for a text such as `H&M`, with the default shares. Raises ValueError."""
        found = find_devices(devices)
        usual = SHARES.get(len(found), tuple(0.1 / 2**i for i in reversed(range(len(found) - 1))))
        return cls(found, tuple(shares) if shares is not None else usual, **options)  # type: ignore[arg-type]

    @property
    def label(self) -> str:
        """Return devices, kind and accounting as a label for results."""
        kind = "" if self.kind == "tier" else " as a cache"
        return f"{'&'.join(d.name for d in self.devices)}{kind}, moves {self.accounting}"

    @property
    def capacities(self) -> str:
        """Return the devices with the capacity of each but the last: `H 10 %, M` or `H 100 GB, M`."""
        held = [
            f"{d.name} {100 * share:g} %" if share <= 1 else f"{d.name} {share / 1e9:.4g} GB"
            for d, share in zip(self.devices, self.shares, strict=False)
        ]
        return ", ".join((*held, self.devices[-1].name))

    @property
    def description(self) -> str:
        """Return devices, capacities and rules in one line."""
        budget = [] if self.budget_mb_s is None else [f"migration up to {self.budget_mb_s:g} MB/s"]
        wear = [] if self.endurance is None else [f"{self.endurance:.0%} of the warranted writes"]
        return ", ".join((self.capacities, f"moves {self.accounting}", f"{self.loop} loop", *budget, *wear))

    def describe_seeks(self, trace: Trace) -> str:
        """Return over which distances disks seek for the trace, as sentences for users; empty without a disk."""
        span, told = trace.span_bytes / 1e9, []
        for d in self.devices:
            if d.seek_us:
                why = "so its seeks are short" if span <= d.gigabytes else "so seeks count as if it were as large"
                told.append(f"The trace spans {span:,.1f} GB, {d.name} {d.gigabytes:,.6g} GB, {why}.")
        return " ".join(told)

    def rules(self, trace: Trace) -> Rules:
        """Return the rules of this system for a trace. Raises ValueError for an open loop if the trace has no clock."""
        if self.loop == "open" and not trace.timed:
            raise ValueError(f"Expected loop `closed` for {trace.name}: it has no clock.")
        pages = [share * trace.n_pages if share <= 1 else share / trace.page_bytes for share in self.shares]
        capacity = [min(max(1, int(n)), trace.n_pages) for n in pages] + [trace.n_pages]
        pages_per_day = np.array([d.dwpd * d.gigabytes * 1e9 / trace.page_bytes for d in self.devices])
        limited = self.endurance is not None
        timing = _per_page(timing_of(self.devices), trace.page_bytes / PAGE_BYTES)
        share = np.minimum([trace.span_bytes / (d.gigabytes * 1e9) for d in self.devices], 1)
        spanned = timing.track_us + (timing.full_seek_us - timing.track_us) * np.sqrt(share)
        budget = math.inf if self.budget_mb_s is None else self.budget_mb_s / trace.page_bytes  # 10**6 B/s = 1 B/us
        return Rules(
            timing=timing._replace(full_seek_us=spanned),
            capacity=np.array(capacity, np.int64),
            accounting=ACCOUNTING.index(self.accounting),
            open_loop=self.loop == "open",
            us_per_tick=1e-3 / self.speed,
            span=trace.span_bytes / trace.page_bytes,
            max_migration_rate=budget,
            max_write_rate=pages_per_day / DAY_US * (self.endurance or 1.0)
            if limited
            else np.full(len(self.devices), np.inf),
            is_cache=self.kind == "cache",
            write_through=self.write_through,
        )


UNITS = {f"{k}{b}": base**i for b, base in (("B", 1000), ("iB", 1024)) for i, k in enumerate("KMGT", 1)}  # bytes


def parse_shares(text: str | None) -> tuple[float, ...] | None:
    """Parse capacities: shares such as `0.05,0.1`, or sizes such as `64GiB`, in bytes. Raises ValueError."""
    if text is None:
        return None
    shares = []
    for part in text.split(","):
        number = part.strip()
        unit = next((unit for unit in UNITS if number.lower().endswith(unit.lower())), "")
        try:
            share = float(number[: len(number) - len(unit)]) * UNITS.get(unit, 1)
        except ValueError:
            share = math.nan
        if not (PAGE_BYTES <= share < math.inf if unit else 0 < share <= 1):
            wanted = "shares above 0 and up to 1, such as 0.1 or 0.05,0.1, or sizes such as 100GB or 64GiB"
            raise ValueError(f"--fast: expected {wanted}; got {text!r}.")
        shares.append(share)
    return tuple(shares)


def _per_page(timing: Timing, scale: float) -> Timing:
    """Return the timing for pages `scale` times as large; the additional bytes cost as much as further pages."""
    return timing._replace(
        first_page_us=timing.first_page_us + (scale - 1) * timing.next_page_us, next_page_us=scale * timing.next_page_us
    )
