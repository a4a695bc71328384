"""What a simulation is about: the trace, the devices, and the rules of clock, capacities and moves.

Only pages that a request of the trace touches exist here; they are numbered 0..M-1 in the order of their addresses. All
pages of a request are touched, so a request is a range of consecutive page numbers.
"""

import json
import math
import os
from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from functools import cached_property
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.immutable import Immutable
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text

PAGE_BYTES = 4096


class Requests(NamedTuple):
    """Arrays of a trace for kernels, kept apart from the state: shared, read-only, never copied."""

    time: LongArray  # [T] ns since the trace began, non-decreasing
    first: IntArray  # [T] first page
    pages: IntArray  # [T] number of pages, at least 1
    write: BoolArray  # [T]
    address: LongArray  # [M] increasing; pages are neighbours if their addresses are


@dataclass(frozen=True, eq=False)
class Trace(Immutable):
    """Block trace: requests and the addresses of their pages."""

    name: str
    requests: Requests
    timed: bool = True  # whether the source has a clock; otherwise all times are 0
    page_bytes: int = PAGE_BYTES

    @classmethod
    def of(
        cls,
        name: str,
        time: Array | None,
        offset: Array,
        size: Array,
        write: Array,
        volume: Array | None = None,
        page_bytes: int = PAGE_BYTES,
    ) -> "Trace":
        """Build a trace from requests in bytes.

        Args:
            name: for tables and plots.
            time: [T] ns, non-decreasing, from any origin; None: the source has no clock.
            offset: [T] bytes; offset + size must not exceed 2**63 - 1.
            size: [T] bytes, at least 1.
            write: [T] bool.
            volume: [T] small numbers of the volumes; None: a single volume.
            page_bytes: size of a page. A page that a request touches in part counts as touched.

        Raises:
            ValueError: no request, decreasing times, a negative offset, or a size below 1.
        """
        offset, size = np.asarray(offset, np.int64), np.asarray(size, np.int64)
        _expect(len(offset) > 0, "at least one request")
        _expect(bool((offset >= 0).all()), f"offsets of 0 and above, got {offset.min()}")
        _expect(bool((size >= 1).all()), f"sizes of at least 1 byte, got {size.min()}")
        _expect(bool((offset <= np.iinfo(np.int64).max - size).all()), "requests that end below 2**63 bytes")
        begin, end = offset // page_bytes, (offset + size - 1) // page_bytes + 1
        if volume is not None:
            shift = np.asarray(volume, np.int64) * _stride(end)
            begin, end = begin + shift, end + shift
        first, address = _numbered(begin, end)
        if time is None:
            clock = np.zeros(len(offset), np.int64)
        else:
            clock = np.asarray(time, np.int64) - int(time[0])
            _expect(bool((np.diff(clock) >= 0).all()), "times that never fall")
        requests = Requests(
            clock, first.astype(np.int32), (end - begin).astype(np.int32), np.asarray(write, np.bool_), address
        )
        return cls(name, requests, time is not None, page_bytes)

    def __len__(self) -> int:
        return len(self.requests.first)

    @property
    def n_pages(self) -> int:
        """Return M, the number of pages that any request of the whole trace touches."""
        return len(self.requests.address)

    @property
    def span_bytes(self) -> float:
        """Return the distance from the first page to the last, at least one page."""
        address = self.requests.address
        return float(max(int(address[-1]) - int(address[0]), 1)) * self.page_bytes

    def part(self, begin: int, end: int) -> "Trace":
        """Return requests begin..end-1; pages keep their numbers."""
        r = self.requests
        part = r._replace(
            time=r.time[begin:end], first=r.first[begin:end], pages=r.pages[begin:end], write=r.write[begin:end]
        )
        return replace(self, requests=part)

    def head(self, n: int) -> "Trace":
        """Return the first n requests as a separate trace, which contains only the pages that they touch."""
        r = self.part(0, n).requests
        time = r.time if self.timed else None
        offset, size = (pages.astype(np.int64) * self.page_bytes for pages in (r.address[r.first], r.pages))
        return Trace.of(self.name, time, offset, size, r.write, page_bytes=self.page_bytes)

    def halves(self) -> tuple["Trace", "Trace"]:
        """Return the first half, for training, and the second half, for evaluation."""
        middle = len(self) // 2
        return self.part(0, middle), self.part(middle, len(self))

    @cached_property
    def page_accesses(self) -> IntArray:
        """Return every page of every request in order: [P]."""
        r = self.requests
        ends = np.cumsum(r.pages, dtype=np.int64)
        within = np.arange(ends[-1]) - np.repeat(ends - r.pages, r.pages)
        accesses: IntArray = (np.repeat(r.first, r.pages) + within).astype(np.int32)
        return accesses


def _numbered(begin: LongArray, end: LongArray) -> tuple[LongArray, LongArray]:
    """Return the number of each request's first page, and the address of every page, from ranges [begin, end)."""
    order = np.argsort(begin, kind="stable")
    start, reach = begin[order], np.maximum.accumulate(end[order])
    opens = np.concatenate([[True], start[1:] > reach[:-1]])  # preceded by a gap
    start, stop = start[opens], reach[np.concatenate([opens[1:], [True]])]
    before = np.concatenate([[0], np.cumsum(stop - start)])
    _expect(before[-1] < 2**31, f"fewer than 2**31 pages, got {before[-1]}")
    of = np.searchsorted(start, begin, side="right") - 1
    address = np.arange(before[-1]) + np.repeat(start - before[:-1], stop - start)
    return before[of] + begin - start[of], address


def _stride(end: LongArray) -> int:
    """Return a distance between volumes at which their pages are never neighbours."""
    return int(end.max()) + 2


def _expect(holds: bool, what: str) -> None:
    if not holds:
        raise ValueError(f"Expected {what}.")


MEAN_SQRT_DISTANCE = 8 / 15  # E[sqrt|x - y|] of two uniformly random points of a unit interval


@dataclass(frozen=True)
class Device:
    """Storage device. Times are in microseconds for 4-KiB pages at queue depth 1."""

    name: str
    read_us: float  # one page
    write_us: float
    read_page_us: float  # each further page of the same I/O
    write_page_us: float
    seek_us: float = 0.0  # mean time of a random seek; 0: no moving head (SSD)
    track_us: float = 0.0  # seek to the next track
    rotation_us: float = 0.0  # mean rotational delay of an I/O that is not sequential
    gigabytes: float = 1000.0  # 10**9 bytes
    dwpd: float = math.inf  # drive writes per day under the vendor's warranty
    read_sigma: float = 0.0  # sigma of the lognormal factor, of mean 1, on the time of a read; 0: constant time
    write_sigma: float = 0.0

    def __post_init__(self) -> None:
        for name in ("read_us", "write_us", "gigabytes", "dwpd"):
            if not getattr(self, name) > 0:
                raise ValueError(f"Device {self.name}: expected {name} > 0, got {getattr(self, name)}.")
        for name in (
            "read_page_us",
            "write_page_us",
            "seek_us",
            "track_us",
            "rotation_us",
            "read_sigma",
            "write_sigma",
        ):
            if not 0 <= getattr(self, name) < math.inf:
                raise ValueError(f"Device {self.name}: expected {name} >= 0, got {getattr(self, name)}.")
        if self.track_us > self.seek_us:
            raise ValueError(f"Device {self.name}: expected track_us <= seek_us, got {self.track_us}.")

    @property
    def speed(self) -> str:
        """Return the mean times of a random page as text."""
        read, write = (us + self.seek_us + self.rotation_us for us in (self.read_us, self.write_us))
        return f"{read:,.0f} us" if read == write else f"{read:,.0f}/{write:,.0f} us (read/write)"


# Typical vendor figures for the devices in Sibyl (ISCA 2022, section 7). To model your own devices,
# fit them with `allocenv data fit-device`.
DEVICES = {
    "H": Device("H", 10, 10, 1.7, 2.05, gigabytes=375, dwpd=30),  # Intel Optane P4800X
    "M": Device("M", 37, 37, 7.3, 8.0, gigabytes=1920, dwpd=2),  # Intel D3-S4510, SATA TLC
    "L_SSD": Device("L_SSD", 150, 200, 7.9, 9.1, gigabytes=960, dwpd=0.3),  # ADATA SU630, no DRAM
    "L": Device("L", 100, 100, 19.5, 19.5, seek_us=8500, track_us=1000, rotation_us=4200),  # ST1000DM010
}


class Timing(NamedTuple):
    """Device parameters as arrays for kernels, fastest device first; times in microseconds."""

    first: Array  # [2, D]  read, write: one page
    further: Array  # [2, D]  each further page
    track: Array  # [D]
    full_seek: Array  # [D]  over the whole device, in `Rules` over the trace's span; 0: no moving head
    rotation: Array  # [D]
    sigma: Array  # [2, D]  sigma of the lognormal factor, of mean 1; 0: every I/O takes its expected time


def timing_of(devices: tuple[Device, ...]) -> Timing:
    """Return the kernel arrays of the devices."""

    def column(*values: float) -> Array:
        return np.array(values, np.float64)

    full = [d.track_us + (d.seek_us - d.track_us) / MEAN_SQRT_DISTANCE for d in devices]
    return Timing(
        first=np.array([[d.read_us for d in devices], [d.write_us for d in devices]]),
        further=np.array([[d.read_page_us for d in devices], [d.write_page_us for d in devices]]),
        track=column(*(d.track_us for d in devices)),
        full_seek=column(*full),
        rotation=column(*(d.rotation_us for d in devices)),
        sigma=np.array([[d.read_sigma for d in devices], [d.write_sigma for d in devices]], np.float64),
    )


def find_devices(text: str) -> tuple[Device, ...]:
    """Return the devices named in a text, fastest first, separated by `&` or `,`.

    Each is a name in `DEVICES` or a file written by `allocenv data fit-device`.

    Raises:
        ValueError: an unknown name, or fewer than 2 or more than 8 devices.
        InputError: a device file is invalid.
    """
    names = [name.strip() for name in text.replace(",", "&").split("&")]
    unknown = [name for name in names if name not in DEVICES and not name.endswith(".json")]
    if unknown:
        raise ValueError(f"Expected devices among {', '.join(DEVICES)}, or .json files; got {unknown[0]!r}.")
    if not 2 <= len(names) <= 8:
        raise ValueError(f"Expected 2 to 8 devices, got {len(names)}.")
    return tuple(DEVICES[name] if name in DEVICES else read_device(name) for name in names)


def read_device(path: str | os.PathLike[str]) -> Device:
    """Read a file written by `write_device`; fields with a default may be missing.

    Raises:
        InputError: the file is not JSON, a field is unknown or missing, or a value is invalid.
    """
    source = os.fspath(path)
    try:
        data = json.loads(read_text(source))
    except InputError:
        raise
    except (ValueError, RecursionError) as error:
        raise InputError(source, "content", str(error), "JSON of a device") from None
    if not isinstance(data, dict):
        raise InputError(source, "content", data, "an object with the fields of a device")
    names = [field.name for field in fields(Device)]
    for name, value in data.items():
        if name not in names:
            raise InputError(source, name, value, f"fields among {', '.join(names)}")
        number = isinstance(value, int | float) and not isinstance(value, bool)
        if (name == "name") != isinstance(value, str) or (name != "name" and not number):
            raise InputError(source, name, value, "a name" if name == "name" else "a number")
    try:
        return Device(**data)
    except (TypeError, ValueError) as error:
        raise InputError(source, "fields", str(error), "a device") from None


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
    budget: float  # pages that migration may move per microsecond
    wear: Array  # [D]  pages that may be written per microsecond
    cached: bool  # the faster device holds copies of pages of the slower one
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
    def named(cls, devices: str = "H&M", shares: Sequence[float] | None = None, **options: object) -> "System":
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
    def described(self) -> str:
        """Return devices, capacities and rules in one line."""
        budget = [] if self.budget_mb_s is None else [f"migration up to {self.budget_mb_s:g} MB/s"]
        wear = [] if self.endurance is None else [f"{self.endurance:.0%} of the warranted writes"]
        return ", ".join((self.capacities, f"moves {self.accounting}", f"{self.loop} loop", *budget, *wear))

    def seeks(self, trace: Trace) -> str:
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
        spanned = timing.track + (timing.full_seek - timing.track) * np.sqrt(share)
        budget = math.inf if self.budget_mb_s is None else self.budget_mb_s / trace.page_bytes  # 10**6 B/s = 1 B/us
        return Rules(
            timing=timing._replace(full_seek=spanned),
            capacity=np.array(capacity, np.int64),
            accounting=ACCOUNTING.index(self.accounting),
            open_loop=self.loop == "open",
            us_per_tick=1e-3 / self.speed,
            span=trace.span_bytes / trace.page_bytes,
            budget=budget,
            wear=pages_per_day / DAY_US * (self.endurance or 1.0) if limited else np.full(len(self.devices), np.inf),
            cached=self.kind == "cache",
            write_through=self.write_through,
        )


def idle_us(x: Requests, timing: Timing, device: int) -> Array:
    """Return the time of each request on an idle device that holds its pages, without seeks: [T]."""
    op = x.write.astype(np.int64)
    latency: Array = timing.first[op, device] + (x.pages - 1) * timing.further[op, device]
    return latency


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
    return timing._replace(first=timing.first + (scale - 1) * timing.further, further=scale * timing.further)
