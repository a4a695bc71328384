"""Storage instances, which are windows of a trace, and the named instance sets.

Training samples short windows from the first half of a trace. Everything else is a replay: the policy serves a trace
from its start, with empty devices, and is measured on the second half of what it serves. Given a source, checkpoints
are chosen on a replay within its first half. The instance sets replay whole traces.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import count, zip_longest
from typing import Protocol

import numpy as np

from allocenv.core import Array
from allocenv.core.instance_sets import VALIDATION, VALIDATION_SEED
from allocenv.problems.storage.instances.generator import generate
from allocenv.problems.storage.instances.phased import generate_phased
from allocenv.problems.storage.instances.sources import REAL_TRACES
from allocenv.problems.storage.instances.workloads import PRESETS
from allocenv.problems.storage.instances.workstation import N_REQUESTS as WORKSTATION_REQUESTS
from allocenv.problems.storage.instances.workstation import generate_workstation
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.errors import UserError

VERSION = 2  # incremented whenever the content of a set changes

# The synthetic sets. Their workloads have many and few writes, and small and large requests.
SYNTHETIC_WORKLOADS = ("rsrch_0", "hm_1", "usr_0", "src1_0")
N_PHASED_TRACES = 4
SYNTHETIC_REQUESTS = 20_000
SEEDS = {"test": 500_000, "validation": 500_001}  # training uses small ones

N_WORKSTATIONS = 24
WORKSTATION_SEEDS = {"workstations": 500_002, "workstations_validation": 500_003}

MIN_REPLAY_REQUESTS = 100  # a shorter trace cannot be split into a half to learn from and a half to measure
VALIDATION_EPISODES = 10  # a validation replay is at most as long as this many training windows
EXCERPT_REQUESTS = 2_400  # more than two training periods of the policies that learn online
MAX_SHIFT_PAGES = 64  # how far `with_other_future` moves a request

# The description of each set, for `allocenv list storage`
INSTANCE_SETS = {
    "test": (
        f"synthetic traces of {SYNTHETIC_REQUESTS:,} requests, like {', '.join(SYNTHETIC_WORKLOADS)}, and "
        f"{N_PHASED_TRACES} with phases; or each trace of `source`, measured on its second half"
    ),
    "validation": "the same with other seeds, for tuning; or replays within the first half of each trace of `source`",
    "workstations": f"{N_WORKSTATIONS} synthetic, read-heavy traces of {WORKSTATION_REQUESTS:,} requests, held out",
    "workstations_validation": "the same with other seeds, for tuning",
    **REAL_TRACES,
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
    """

    trace: Trace
    begin: int
    end: int
    warm: int = 0
    is_replay: bool = False
    system: int = 0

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


def with_other_future(window: Window, rng: np.random.Generator) -> Window:
    """Return the window with its last requests shuffled and moved to nearby addresses. Arrival times are unchanged.

    The trace then holds other pages too, so a policy that relies on which pages exist acts differently.
    """
    future = slice(window.future_from, window.end)
    requests = window.trace.requests
    order = np.arange(len(window.trace))
    order[future] = rng.permutation(order[future])

    n_pages = requests.n_pages[order]
    address = requests.address[requests.first_page[order]]
    address[future] += rng.integers(MAX_SHIFT_PAGES, size=window.end - window.future_from)

    trace = window.trace.with_pages(address[future], address[future] + n_pages[future])
    first_page = np.searchsorted(trace.requests.address, address).astype(np.int32)
    changed = trace.requests._replace(first_page=first_page, n_pages=n_pages, is_write=requests.is_write[order])
    return replace(window, trace=replace(trace, requests=changed))


def windows_overlap(first: Window, second: Window) -> bool:
    """Return whether two windows measure a common request. Traces are compared by content, not by their names."""
    begin = max(first.measure_from, second.measure_from)
    end = min(first.end, second.end)
    if begin >= end:
        return False

    def content(trace: Trace) -> tuple[Array, ...]:
        requests = trace.part(begin, end).requests
        return requests.address[requests.first_page], requests.n_pages, requests.is_write

    return all(map(np.array_equal, content(first.trace), content(second.trace)))


def synthetic_traces(set_name: str) -> Iterator[Trace]:
    """Yield the traces of a set that is not among the `REAL_TRACES`."""
    if set_name in WORKSTATION_SEEDS:
        for index in range(N_WORKSTATIONS):
            rng = np.random.default_rng([WORKSTATION_SEEDS[set_name], index])
            yield generate_workstation(f"{set_name}_{index}", rng)
        return

    yield from _mixed_traces(SEEDS[set_name])


def validation_traces() -> Iterator[Trace]:
    """Yield the synthetic traces of the set `validation`, and then ever more of the same kinds."""
    yield from synthetic_traces(VALIDATION)
    for seed in count(VALIDATION_SEED):
        yield from _mixed_traces(seed)


def _mixed_traces(seed: int) -> Iterator[Trace]:
    for name in SYNTHETIC_WORKLOADS:
        yield generate(PRESETS[name].with_requests(SYNTHETIC_REQUESTS), np.random.default_rng(seed))
    for index in range(N_PHASED_TRACES):
        yield generate_phased(f"phased_{index}", np.random.default_rng([seed, index]))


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

    def validation_windows(self) -> Sequence[Window]:
        """Return the windows on which checkpoints are chosen."""

    def test_traces(self) -> Sequence[Trace]:
        """Return the traces that the instance set `test` replays."""


@dataclass(frozen=True, eq=False)
class FirstHalves:
    """Samples windows of `length` requests from the first halves of traces.

    Args:
        groups: the traces of each name in the source. Each group is sampled equally often.
        length: the number of requests in a window, unless the first half is shorter.
        warm: the number of warm-up requests before it.
        n_systems: the number of systems to sample from.
    """

    groups: tuple[tuple[Trace, ...], ...]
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

        length = min(self.length, len(trace) // 2)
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
        return [trace for group in self.groups for trace in group[:N_PHASED_TRACES]]  # a whole group would take long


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


def _draw_index(n_choices: int, rng: np.random.Generator) -> int:
    return int(rng.integers(n_choices)) if n_choices > 1 else 0
