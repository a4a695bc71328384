"""Storage instances, which are windows of a trace, and the named instance sets.

Training samples windows from the first half of a source's traces, or from synthetic traces that serve nothing else.
Everything else is a replay: the policy serves a trace from its start, with empty devices, and is measured on the second
half of what it serves. Given a source, checkpoints are chosen on a replay within its first half.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice, zip_longest
from typing import NamedTuple, Protocol

import numpy as np

from allocenv.core import Array
from allocenv.core.instances.instance_sets import TEST, VALIDATION
from allocenv.problems.storage.instances.phased import log_uniform
from allocenv.problems.storage.instances.sources import REAL_TRACES, find_trace
from allocenv.problems.storage.instances.synthetic import (
    N_MIGRATION_TRACES,
    N_MIXED,
    N_TRAINING_TRACES,
    N_WORKSTATIONS,
    TRAINING,
    mixed_traces,
    synthetic_traces,
)
from allocenv.problems.storage.instances.workstation import N_REQUESTS
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.errors import UserError

VERSION = 4  # incremented whenever the content of a set changes


class RealSet(NamedTuple):
    """Disjoint parts of real traces, each of which is replayed as a trace of its own."""

    recordings: tuple[str, ...]  # names in `REAL_TRACES`
    half: int  # 0 to take the parts from their first halves, and 1 from the second


# The traces `tpcc` and `wsrch` use hardly any page twice, so they leave nothing to decide.
_WITH_REUSE = ("cloudphysics", "financial1", "hplajw", "P2", "P3", "boot", "OLTP", "w106")
# The bursts of `boot` and `cloudphysics` overload the small devices of a part, and one queue would decide the mean.
# The page numbers of `OLTP` and `w106` are not addresses that could be read ahead.
_FOR_MIGRATION = ("financial1", "hplajw", "P2", "P3")
REAL_SETS = {
    "real": RealSet(_WITH_REUSE, half=1),
    "real_validation": RealSet(_WITH_REUSE, half=0),
    "real_migration": RealSet(_FOR_MIGRATION, half=1),
}
PART_REQUESTS = 20_000  # with fewer, the devices are too small for any policy to gain much on some traces
MAX_PARTS = 4  # of one recording

# Production servers that serve only for tests: no agent or heuristic may be trained or tuned on them.
HOSTING = "hosting"
HOSTING_SERVERS = ("mysql", "webserver", "mssql")
HOSTING_REQUESTS = 40_000  # the shortest has hardly more

# The sets that replay the starts of recordings, with the number of requests of each
RECORDING_STARTS = {
    HOSTING: dict.fromkeys(HOSTING_SERVERS, HOSTING_REQUESTS),
    "six_disks": {
        "cloudphysics": 113_872,
        "hplajw": 44_519,
        "financial1": 10_000,
        "mysql": 60_000,
        "webserver": 60_000,
        "mssql": 42_976,
    },
}

N_TEST_TRACES = 4  # of a group in a source; all of them would take long
MIN_REPLAY_REQUESTS = 100  # a shorter trace cannot be split into a half to learn from and a half to measure
VALIDATION_EPISODES = 10  # a validation replay is at most as long as this many training windows
EXCERPT_REQUESTS = 2_400  # more than two training periods of the policies that learn online
MAX_SHIFT_PAGES = 64  # how far `_with_other_requests` moves a request

# The description of each set, for `allocenv list storage`
INSTANCE_SETS = {
    "test": (
        f"{N_MIXED} synthetic traces of {N_REQUESTS:,} requests: like those of MSR Cambridge, workstations, and with "
        f"phases; {N_MIGRATION_TRACES} in mode `migration`; or each trace of `source`, measured on its second half"
    ),
    "validation": "the same with other seeds, for tuning; or replays within the first half of each trace of `source`",
    "workstations": f"{N_WORKSTATIONS} synthetic, read-heavy traces of {N_REQUESTS:,} requests, held out",
    "workstations_validation": "the same with other seeds, for tuning",
    "real": f"disjoint parts of up to {PART_REQUESTS:,} requests from the second halves of {', '.join(_WITH_REUSE)}",
    "real_validation": "the same from their first halves, for tuning",
    "real_migration": f"the parts of {', '.join(_FOR_MIGRATION)} in `real`, in mode `migration`",
    HOSTING: f"the first {HOSTING_REQUESTS:,} requests of {', '.join(HOSTING_SERVERS)}, with H,L_SSD; only for tests",
    "six_disks": (
        "cloudphysics, hplajw and financial1, on which `heat` and `page_value` were tuned, and up to 60,000 requests "
        f"of {', '.join(HOSTING_SERVERS)}"
    ),
    **REAL_TRACES,
}
INSTANCE_SET_PARAMS: dict[str, dict[str, object]] = {
    "real_migration": {"mode": "migration", "assumed_interval_ms": 5.0},
    HOSTING: {"devices": "H,L_SSD"},
}


@dataclass(frozen=True, eq=False)
class Window:
    """Consecutive requests of a trace, on which an episode is played.

    Args:
        trace: the trace, which windows share without copying.
        begin: the first request.
        end: one past the last request.
        warm: the number of requests before the window that a rule serves first, to fill the devices.
        is_replay: whether only the second half of the window is measured; see `replay_of`.
        system: an index into `Storage.systems`.
        recording: the name of the longer trace from which `trace` was cut, if it was.
        offset: the request of that recording at which `trace` begins.
    """

    trace: Trace
    begin: int
    end: int
    warm: int = 0
    is_replay: bool = False
    system: int = 0
    recording: str = ""
    offset: int = 0

    def __post_init__(self) -> None:
        if not 0 <= self.begin < self.end <= len(self.trace):
            raise UserError(
                f"Expected 0 <= begin < end <= {len(self.trace)} requests of {self.trace.name}, "
                f"got {self.begin} and {self.end}."
            )
        if not 0 <= self.warm <= self.begin:
            raise UserError(f"Expected warm from 0 to {self.begin}, the requests before it, got {self.warm}.")
        if self.is_replay and (self.begin > 0 or self.end < 2):
            raise UserError(f"Expected a replay of at least 2 requests from 0 on, got {self.begin} to {self.end}.")

    def __len__(self) -> int:
        return self.end - self.begin

    @property
    def measure_from(self) -> int:
        """The first request that counts for the objective."""
        return self.end // 2 if self.is_replay else self.begin

    @property
    def horizon(self) -> int:
        """One past the last request that rewards may depend on. A window in the first half never sees the second."""
        middle = len(self.trace) // 2
        return middle if self.end <= middle else len(self.trace)

    @property
    def future_from(self) -> int:
        """The first request that `with_other_future` changes."""
        return (self.measure_from + self.end) // 2


class TrainingTraceWindow(Window):
    """A window of a trace that serves only for training. It has no half for tests, so rewards may look at all of it."""

    @property
    def horizon(self) -> int:
        return len(self.trace)


def replay_of(trace: Trace) -> Window:
    """Return the instance in which a policy serves the whole trace, and is measured on its second half.

    Raises:
        UserError: the trace is too short.
    """
    validate_length(trace)
    return Window(trace, 0, len(trace), is_replay=True)


def validate_length(trace: Trace) -> None:
    """Raise UserError if the trace is too short to be split into halves."""
    if len(trace) < MIN_REPLAY_REQUESTS:
        raise UserError(
            f"{trace.name}: found {len(trace)} requests, expected at least {MIN_REPLAY_REQUESTS}: the trace is too "
            "short to split into a half to learn from and a half to measure."
        )


def excerpt_of(window: Window) -> Window:
    """Return the start of a long replay as a small trace of its own, on which the devices fill up just as well."""
    if not window.is_replay or len(window) <= EXCERPT_REQUESTS:
        return window
    return replace(window, trace=window.trace.head(EXCERPT_REQUESTS), end=EXCERPT_REQUESTS)


def with_other_future(window: Window, rng: np.random.Generator, first_request: int | None = None) -> Window:
    """Return the window with other requests from `first_request` on; by default from its `future_from`."""
    first_request = window.future_from if first_request is None else min(first_request, window.end)
    return _with_other_requests(window, slice(first_request, window.end), rng)


def with_other_held_out(window: Window, rng: np.random.Generator) -> Window | None:
    """Return a window of the first half with other requests in the half for tests; None for any other window."""
    middle = len(window.trace) // 2  # not `Window.horizon`, which is among the things that this is to check
    if isinstance(window, TrainingTraceWindow) or window.end > middle:
        return None
    return _with_other_requests(window, slice(middle, len(window.trace)), rng)


def _with_other_requests(window: Window, future: slice, rng: np.random.Generator) -> Window:
    """Return the window with some requests drawn anew: random ones of the trace, at nearby addresses and other times.

    The trace then holds other pages too, so whatever relies on which pages exist changes as well.
    """
    requests = window.trace.requests
    order = np.arange(len(window.trace))
    order[future] = rng.integers(len(order), size=future.stop - future.start)
    time = np.cumsum(np.diff(requests.time, prepend=0)[order])

    n_pages = requests.n_pages[order]
    address = requests.address[requests.first_page[order]]
    address[future] += rng.integers(MAX_SHIFT_PAGES, size=future.stop - future.start)

    trace = window.trace.with_pages(address[future], address[future] + n_pages[future])
    first_page = np.searchsorted(trace.requests.address, address).astype(np.int32)
    changed = trace.requests._replace(
        time=time, first_page=first_page, n_pages=n_pages, is_write=requests.is_write[order]
    )
    return replace(window, trace=replace(trace, requests=changed))


def windows_overlap(first: Window, second: Window) -> bool:
    """Return whether two windows measure a common request. Traces are compared by content, not by their names."""
    begin = max(first.offset + first.measure_from, second.offset + second.measure_from)
    end = min(first.offset + first.end, second.offset + second.end)
    if begin >= end:
        return False
    return all(map(np.array_equal, content_of(first, begin, end), content_of(second, begin, end), strict=True))


def content_of(window: Window, begin: int, end: int) -> tuple[Array, ...]:
    """Return the address, the size and the direction of some requests, which are counted in the whole recording."""
    requests = window.trace.part(begin - window.offset, end - window.offset).requests
    return requests.address[requests.first_page], requests.n_pages, requests.is_write


def real_replays(set_name: str) -> Iterator[Window]:
    """Yield the replays of one of the `REAL_SETS`, the recordings in turn. Raises MissingData without their files."""
    recordings, half = REAL_SETS[set_name]

    for index in range(MAX_PARTS):
        for recording in recordings:
            trace = find_trace(recording)
            half_length = len(trace) // 2
            length = min(PART_REQUESTS, half_length)
            n_parts = min(MAX_PARTS, half_length // length)

            if index < n_parts:
                offset = half * half_length + index * (half_length // n_parts)
                part = replace(trace.part(offset, offset + length).head(length), name=f"{recording}@{offset}")
                yield replace(replay_of(part), recording=recording, offset=offset)


def replays_of_starts(set_name: str) -> Iterator[Window]:
    """Yield the replays of one of the `RECORDING_STARTS`. Raises MissingData without their files."""
    for recording, n_requests in RECORDING_STARTS[set_name].items():
        yield replay_of(replace(find_trace(recording).head(n_requests), name=recording))


class WindowSource(Protocol):
    """A distribution of windows, from which episodes start."""

    @property
    def traces(self) -> tuple[Trace, ...]:
        """All traces that the windows belong to."""

    @property
    def max_length(self) -> int:
        """The maximum number of requests in a window."""

    def sample_instance(self, rng: np.random.Generator) -> Window:
        """Return a random window."""

    def validation_windows(self) -> Iterable[Window]:
        """Return the windows on which checkpoints are chosen."""

    def test_traces(self) -> Iterable[Trace]:
        """Return the traces that the instance set `test` replays."""


@dataclass(frozen=True, eq=False)
class FirstHalves:
    """Samples windows from the first halves of traces.

    Args:
        groups: the traces of each name in the source. Each group is sampled equally often.
        min_length: the fewest requests in a window, unless `length` or the first half is shorter.
        length: the most requests in a window.
        warm: the number of warm-up requests before it.
        n_systems: the number of systems to sample from.
    """

    groups: tuple[tuple[Trace, ...], ...]
    min_length: int
    length: int
    warm: int
    n_systems: int = 1

    def __post_init__(self) -> None:
        for trace in self.traces:
            validate_length(trace)

    @property
    def traces(self) -> tuple[Trace, ...]:
        return tuple(trace for group in self.groups for trace in group)

    @property
    def max_length(self) -> int:
        return max(len(window) for window in self.validation_windows())

    def sample_instance(self, rng: np.random.Generator) -> Window:
        group = self.groups[_draw_index(len(self.groups), rng)]
        trace = group[_draw_index(len(group), rng)]

        length = _draw_length(self.min_length, min(self.length, len(trace) // 2), rng)
        begin = int(rng.integers(len(trace) // 2 - length + 1))
        return Window(trace, begin, begin + length, min(self.warm, begin), system=_draw_index(self.n_systems, rng))

    def validation_windows(self) -> list[Window]:
        # The groups take turns, so that the first few windows cover all of them.
        traces = [trace for turn in zip_longest(*self.groups) for trace in turn if trace is not None]
        return [
            Window(trace, 0, min(len(trace) // 2, VALIDATION_EPISODES * self.length), is_replay=True, system=system)
            for trace in traces
            for system in range(self.n_systems)
        ]

    def test_traces(self) -> list[Trace]:
        return [trace for group in self.groups for trace in group[:N_TEST_TRACES]]


@dataclass(frozen=True, eq=False)
class SyntheticMix:
    """Samples windows of synthetic traces that serve only for training. Validation and test have other seeds.

    A window begins in the first three eighths of its trace, so that a long one reaches the states that an agent makes
    for itself late in a replay. The last quarter is left for the rewards to look at.

    Args:
        min_length: the fewest requests in a window, unless `length` is shorter or the last quarter begins sooner.
        length: the most requests in a window.
        warm: the number of warm-up requests before it.
        n_systems: the number of systems to sample from.
        max_requests: the number of requests to keep of each trace; None for all.
    """

    min_length: int
    length: int
    warm: int
    n_systems: int
    max_requests: int | None

    @cached_property
    def traces(self) -> tuple[Trace, ...]:
        return tuple(self._shortened(islice(mixed_traces(TRAINING), N_TRAINING_TRACES)))

    @property
    def max_length(self) -> int:
        return min(self.length, max(map(len, self.traces)))

    def sample_instance(self, rng: np.random.Generator) -> Window:
        trace = self.traces[_draw_index(len(self.traces), rng)]
        begin = _draw_index(3 * len(trace) // 8, rng)
        end = begin + _draw_length(self.min_length, min(self.length, 3 * len(trace) // 4 - begin), rng)
        system = _draw_index(self.n_systems, rng)
        return TrainingTraceWindow(trace, begin, end, min(self.warm, begin), system=system)

    def validation_windows(self) -> Iterator[Window]:
        return map(replay_of, self._shortened(mixed_traces(VALIDATION)))

    def test_traces(self) -> Iterator[Trace]:
        return self._shortened(synthetic_traces(TEST))

    def _shortened(self, traces: Iterable[Trace]) -> Iterator[Trace]:
        for trace in traces:
            short_trace = trace.head(self.max_requests) if self.max_requests else trace
            validate_length(short_trace)
            yield short_trace


@dataclass(frozen=True, eq=False)
class FixedWindows:
    """Samples uniformly from the given windows."""

    windows: tuple[Window, ...]

    def __post_init__(self) -> None:
        if not self.windows:
            raise UserError("Expected at least one window, got none.")

    @property
    def traces(self) -> tuple[Trace, ...]:
        return tuple(dict.fromkeys(window.trace for window in self.windows))

    @property
    def max_length(self) -> int:
        return max(len(window) for window in self.windows)

    def sample_instance(self, rng: np.random.Generator) -> Window:
        return self.windows[int(rng.integers(len(self.windows)))]

    def validation_windows(self) -> tuple[Window, ...]:
        return self.windows

    def test_traces(self) -> tuple[Trace, ...]:
        return self.traces


def _draw_length(shortest: int, longest: int, rng: np.random.Generator) -> int:
    """Return the length of a training window; `longest` if that is the smaller of the two.

    Parallel environments start together. With long windows of one length, an agent would first learn only from devices
    that are filling, and then only from full ones, all on the same few traces.
    """
    return round(log_uniform(rng, shortest, longest)) if shortest < longest else longest


def _draw_index(n_choices: int, rng: np.random.Generator) -> int:
    return int(rng.integers(n_choices)) if n_choices > 1 else 0
