"""Storage instances, which are windows of a trace, and the named instance sets.

Training samples windows from the first half of a trace. All instance sets come from second halves.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Protocol

import numpy as np

from allocenv.core import Array
from allocenv.core.instance_sets import bare_name
from allocenv.problems.storage.readers import REAL_TRACES, find_trace
from allocenv.problems.storage.trace import Trace

VERSION = 1  # incremented whenever the content of a set changes
WINDOWS_PER_TRACE = 5
SYNTHETIC_TRACES = ("prxy_1", "rsrch_0", "hm_1", "usr_0")  # with many and few writes, and small and large requests

# Seeds of the trace generator. Training uses 0.
EVALUATION_SEED = 500_000
VALIDATION_SEED = 500_001

# The description of each set, for `allocenv list storage`
INSTANCE_SETS = {
    "default": f"{WINDOWS_PER_TRACE} windows each of the synthetic traces {', '.join(SYNTHETIC_TRACES)}; needs no data",
    "validation": "the same with other seeds, for tuning and model selection",
    "test": f"{WINDOWS_PER_TRACE} windows of the second half of each trace in `source`; training uses the first half",
    **{name: f"{WINDOWS_PER_TRACE} windows of the second half: {text}" for name, text in REAL_TRACES.items()},
}


@dataclass(frozen=True, eq=False)
class Window:
    """Consecutive requests of a trace, on which an episode is played.

    Args:
        trace: the trace, which windows share without copying.
        begin: the first request.
        end: one past the last request.
        warm: the number of requests before the window that LRU serves first, to fill the devices. They take no time.
        saved: a mid-window episode state to resume from; see `Storage.snapshot`.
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


def window_at(trace: Trace, begin: int, length: int, warm: int) -> Window:
    """Return a window of `length` requests with `warm` requests of warm-up, or fewer at the ends of the trace."""
    return Window(trace, begin, end=min(begin + length, len(trace)), warm=min(warm, begin))


def shuffle_second_half(window: Window, rng: np.random.Generator) -> Window:
    """Return the window with the requests of its second half in random order. Arrival times are unchanged."""
    middle = window.begin + len(window) // 2
    order = np.arange(len(window.trace))
    order[middle : window.end] = rng.permutation(order[middle : window.end])

    requests = window.trace.requests
    shuffled = requests._replace(
        first_page=requests.first_page[order],
        n_pages=requests.n_pages[order],
        is_write=requests.is_write[order],
    )
    return replace(window, trace=replace(window.trace, requests=shuffled))


def windows_overlap(first: Window, second: Window) -> bool:
    """Return whether two windows share a request. Traces are compared by their content, not by their names."""
    if first.begin >= second.end or second.begin >= first.end:
        return False
    if first.trace is second.trace:
        return True

    first_arrays = first.trace.requests._asdict()
    second_arrays = second.trace.requests._asdict()
    return all(np.array_equal(first_arrays[name], second_arrays[name]) for name in first_arrays)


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


@dataclass(frozen=True, eq=False)
class FirstHalves:
    """Samples windows of `length` requests from the first halves of traces."""

    traces: tuple[Trace, ...]
    length: int
    warm: int

    @property
    def max_length(self) -> int:
        return min(self.length, max(len(trace) for trace in self.traces))

    def sample_instance(self, rng: np.random.Generator) -> Window:
        trace_index = int(rng.integers(len(self.traces))) if len(self.traces) > 1 else 0
        trace = self.traces[trace_index]

        max_begin = max(len(trace) // 2 - self.length, 0)
        begin = int(rng.integers(max_begin + 1))
        return window_at(trace, begin, self.length, self.warm)


@dataclass(frozen=True, eq=False)
class FixedWindows:
    """Samples uniformly from the given windows."""

    windows: tuple[Window, ...]

    def __post_init__(self) -> None:
        if not self.windows:
            raise ValueError("Expected at least one window, got none.")

    @property
    def traces(self) -> tuple[Trace, ...]:
        return tuple(dict.fromkeys(window.trace for window in self.windows))

    @property
    def max_length(self) -> int:
        return max(len(window) for window in self.windows)

    def sample_instance(self, rng: np.random.Generator) -> Window:
        return self.windows[int(rng.integers(len(self.windows)))]


def find_source(source: str | Trace | WindowSource, length: int, warm: int) -> WindowSource:
    """Convert the `source` parameter of `Storage` to a `WindowSource`.

    Raises:
        ValueError: the name of a trace is unknown, or its data is missing.
        InputError: a trace file is invalid.
    """
    if isinstance(source, str):
        traces = tuple(find_trace(name.strip()) for name in source.split(","))
        return FirstHalves(traces, length, warm)
    if isinstance(source, Trace):
        return FirstHalves((source,), length, warm)
    return source


def second_half_windows(trace: Trace, max_windows: int, length: int, warm: int) -> list[Window]:
    """Return up to `max_windows` windows that do not overlap, spread evenly over the second half of a trace."""
    middle = len(trace) // 2
    half_length = len(trace) - middle
    n_windows = max(1, min(max_windows, half_length // length))

    spacing = half_length // n_windows
    return [window_at(trace, middle + i * spacing, length, warm) for i in range(n_windows)]


def instance_set(
    name: str, load_training_traces: Callable[[], Sequence[Trace]], length: int, warm: int
) -> Iterator[tuple[str, Window]]:
    """Yield the label and the window of each member of an instance set.

    Args:
        name: a key of `INSTANCE_SETS`, optionally with its version.
        load_training_traces: a function that loads the problem's own traces; only called for the `test` set.
        length: the number of requests in a window.
        warm: the number of warm-up requests before it.

    Raises:
        ValueError: the name or version is unknown, or the data is missing.
    """
    name = bare_name(name, VERSION)
    if name not in INSTANCE_SETS:
        raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")

    if name == "test":
        traces = load_training_traces()
        labels = [trace.name for trace in traces]
    else:
        seed = VALIDATION_SEED if name == "validation" else EVALUATION_SEED
        labels = [name] if name in REAL_TRACES else list(SYNTHETIC_TRACES)
        traces = [find_trace(label, seed) for label in labels]

    for label, trace in zip(labels, traces, strict=True):
        for window in second_half_windows(trace, WINDOWS_PER_TRACE, length, warm):
            yield f"{label}-{window.begin}", window
