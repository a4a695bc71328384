"""Instances: windows of a trace, after the requests before them have filled the devices; and named, fixed sets of them.

All sets are from second halves of traces, while training draws from first halves.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Protocol

import numpy as np

from allocenv.core import Array
from allocenv.core.instance_sets import bare_name
from allocenv.datasets.registry import DATASETS
from allocenv.problems.storage.readers import find_trace
from allocenv.problems.storage.trace import Trace

if TYPE_CHECKING:
    from allocenv.problems.storage.problem import Storage


@dataclass(frozen=True, eq=False)
class Window:
    """Window of a trace, requests begin..end-1, and the state of the devices before it.

    Args:
        trace: shared, never copied.
        begin, end: numbers of requests.
        warm: number of requests before the window that LRU has served, without taking time.
        saved: arrays of an episode in the middle of the window, by name, from which it continues.
    """

    trace: Trace
    begin: int
    end: int
    warm: int = 0
    saved: Mapping[str, Array] | None = None

    def __post_init__(self) -> None:
        if not 0 <= self.begin < self.end <= len(self.trace):
            raise ValueError(
                f"Expected 0 <= begin < end <= {len(self.trace)} requests of {self.trace.name}, "
                f"got {self.begin} and {self.end}."
            )
        if not 0 <= self.warm <= self.begin:
            raise ValueError(f"Expected warm from 0 to {self.begin}, the requests before it, got {self.warm}.")

    def __len__(self) -> int:
        return self.end - self.begin


def shuffled(window: Window, rng: np.random.Generator) -> Window:
    """Return the window with the requests of its second half shuffled, at the same times."""
    r = window.trace.requests
    order = np.arange(len(r.first_page))
    middle = window.begin + len(window) // 2
    order[middle : window.end] = rng.permutation(order[middle : window.end])
    changed = r._replace(first_page=r.first_page[order], n_pages=r.n_pages[order], is_write=r.is_write[order])
    return replace(window, trace=replace(window.trace, requests=changed))


def share_requests(one: Window, other: Window) -> bool:
    """Return whether the windows share a request of the same trace, whatever its name."""
    if one.begin >= other.end or other.begin >= one.end:
        return False
    if one.trace is other.trace:
        return True
    ours, theirs = one.trace.requests, other.trace.requests
    return all(np.array_equal(getattr(ours, field), getattr(theirs, field)) for field in ours._fields)


class Source(Protocol):
    """Source of a problem's windows."""

    @property
    def traces(self) -> tuple[Trace, ...]:
        """Return all traces that the windows lie in."""

    @property
    def longest(self) -> int:
        """Return the largest number of requests of a window."""

    def sample_instance(self, rng: np.random.Generator) -> Window:
        """Draw a window."""


@dataclass(frozen=True, eq=False)
class FirstHalves:
    """Source of windows of `length` requests from the first halves of traces; the second ones are for evaluation."""

    traces: tuple[Trace, ...]
    length: int
    warm: int

    @property
    def longest(self) -> int:
        return min(self.length, max(map(len, self.traces)))

    def sample_instance(self, rng: np.random.Generator) -> Window:
        trace = self.traces[int(rng.integers(len(self.traces))) if len(self.traces) > 1 else 0]
        begin = int(rng.integers(max(len(trace) // 2 - self.length, 0) + 1))
        return window_at(trace, begin, self.length, self.warm)


@dataclass(frozen=True, eq=False)
class FixedWindows:
    """Source that draws uniformly from given windows."""

    windows: tuple[Window, ...]

    def __post_init__(self) -> None:
        if not self.windows:
            raise ValueError("Expected at least one window, got none.")

    @property
    def traces(self) -> tuple[Trace, ...]:
        return tuple(dict.fromkeys(window.trace for window in self.windows))

    @property
    def longest(self) -> int:
        return max(len(window) for window in self.windows)

    def sample_instance(self, rng: np.random.Generator) -> Window:
        return self.windows[int(rng.integers(len(self.windows)))]


def find_source(source: str | Trace | Source, length: int, warm: int) -> Source:
    """Return a source of windows for names in `readers.known_traces` or files, separated by commas, or for a trace.

    Raises:
        ValueError: a name is unknown, or its data is missing.
        InputError: a file is invalid.
    """
    if isinstance(source, str):
        return FirstHalves(tuple(find_trace(name.strip()) for name in source.split(",")), length, warm)
    return FirstHalves((source,), length, warm) if isinstance(source, Trace) else source


def window_at(trace: Trace, begin: int, length: int, warm: int) -> Window:
    """Return a window of up to `length` requests, with up to `warm` before it."""
    return Window(trace, begin, min(begin + length, len(trace)), min(warm, begin))


def second_half_windows(trace: Trace, n: int, length: int, warm: int) -> list[Window]:
    """Return up to `n` windows that do not overlap, evenly spread over the second half of a trace."""
    middle = len(trace) // 2
    fit = max(1, min(n, (len(trace) - middle) // length))
    stride = (len(trace) - middle) // fit
    return [window_at(trace, middle + i * stride, length, warm) for i in range(fit)]


REAL = tuple(name for name, dataset in DATASETS.items() if dataset.problem == "storage")
MADE_UP = ("prxy_1", "rsrch_0", "hm_1", "usr_0")  # high and low write shares, small and large requests
WINDOWS = 5  # of each trace
JUDGE_SEED, VALIDATION_SEED = 500_000, 500_001  # seeds of the generator; training uses 0
VERSION = 1  # increased whenever the content of a set changes
# Name -> description, for `allocenv list storage`.
INSTANCE_SETS = {
    "default": f"{WINDOWS} windows each of the made-up traces {', '.join(MADE_UP)}; needs no data",
    "validation": "the same of other seeds: to choose and tune by",
    "test": f"{WINDOWS} windows of the second half of each trace in `source`; training uses the first half",
    **{name: f"{WINDOWS} windows of the second half: {DATASETS[name].description}" for name in REAL},
}


def instance_set(problem: "Storage", name: str) -> Iterator[tuple[str, Window]]:
    """Yield pairs (label, window). Raises ValueError for an unknown name or version, or if the data is missing."""
    name = bare_name(name, VERSION)
    if name not in INSTANCE_SETS:
        raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")

    if name == "test":
        traces = [(trace.name, trace) for trace in problem.windows.traces]
    else:
        seed = VALIDATION_SEED if name == "validation" else JUDGE_SEED
        traces = [(label, find_trace(label, seed)) for label in ((name,) if name in REAL else MADE_UP)]

    for trace_name, trace in traces:
        for window in second_half_windows(trace, WINDOWS, problem.episode, problem.warm):
            yield f"{trace_name}-{window.begin}", window
