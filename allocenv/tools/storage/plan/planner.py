"""Choosing the best setting of a caching stack for a trace.

A cache replies first and moves pages afterwards, but requests have to wait if it is full of dirty pages. So each
setting is simulated both ways: with moves in the background, and with requests waiting for them.

The selection rules are:

- Settings are tuned on each half of the trace and evaluated on the other half, which is replayed second so that the
  cache is warm. The two results are averaged.
- A setting is recommended only if, in both simulations, it is no slower than the stack's default or than no cache.
  If none qualifies, the faster of those two baselines is recommended.
- When a difference could be noise, the simpler choice wins.
- In an open loop, a setting is never recommended if the slow device cannot keep up with the requests.
- Real caches also write dirty pages back while they are idle, which is not simulated. So write-back may be recommended,
  but is never advised against.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from statistics import fmean
from typing import NamedTuple

import numpy as np

from allocenv.problems.storage.simulator.moves import BACKING, CACHE
from allocenv.problems.storage.simulator.serving import STAY
from allocenv.problems.storage.simulator.simulation import Summary, measure
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.problems.storage.solvers.heuristics import FixedTarget
from allocenv.tools.storage.plan.cache_admission import CachePolicy
from allocenv.tools.storage.plan.stacks import Setting, Stack, admission_rule, delays_writes, setting_commands

MIN_TUNING_GAIN = 0.02  # a setting needs this relative gain on the half on which it is chosen
TIE_TOLERANCE = 0.01  # smaller relative gains over both halves are noise
MAX_CANDIDATES = 2  # settings chosen on each half
MAX_TUNING_REQUESTS = 300_000  # tuning uses only the last requests of a longer half


class Latency(NamedTuple):
    """The mean latencies of a setting, in microseconds. The fields are keys of plan.json."""

    usual: float  # the latency if pages move in the background
    waiting: float  # the latency if requests wait for the moves that they cause
    slow_load: float | None = None  # in an open loop: the slow device's busy time / the trace's duration
    cache_written_gb: float = 0.0

    @classmethod
    def mean(cls, parts: Sequence[Latency]) -> Latency:
        """Return the latency over parts of equal length. The slow device has to keep up in each of them."""
        return cls(
            usual=fmean(part.usual for part in parts),
            waiting=fmean(part.waiting for part in parts),
            slow_load=max((part.slow_load for part in parts if part.slow_load is not None), default=None),
            cache_written_gb=sum(part.cache_written_gb for part in parts),
        )

    @property
    def overloaded(self) -> bool:
        """Whether the slow device falls ever further behind, so that the latency grows with the trace."""
        return self.slow_load is not None and self.slow_load > 1

    @property
    def score(self) -> float:
        """The mean of both latencies, by which settings are ranked."""
        return (self.usual + self.waiting) / 2

    def beats(self, other: Latency) -> bool:
        """Return whether this latency is lower than `other` by more than noise, without overloading the slow device."""
        return self.usual < (1 - TIE_TOLERANCE) * other.usual and not self.overloaded

    def is_no_worse_than(self, *others: Latency) -> bool:
        """Return whether neither `usual` nor `waiting` is higher than in any of `others`."""
        return all(self.usual <= other.usual and self.waiting <= other.waiting for other in others)


@dataclass(frozen=True)
class Advice:
    """The recommended setting of a stack, with the latencies that justify it."""

    stack: Stack
    setting: Setting | None  # None: switch the cache off
    latency: Latency  # the latency with this setting
    off: Latency  # the latency without a cache
    default: Latency  # the latency with the stack's default setting

    # For each half of the trace, the usual latency with a cache (in this setting, or else the default) and without
    halves: tuple[tuple[float, float], ...]
    has_writes: bool  # whether the trace has any

    @property
    def is_default(self) -> bool:
        return self.setting == self.stack.default

    @property
    def needs_faster_device(self) -> bool:
        """Whether the slow device is overloaded with and without a cache, so that nothing is recommended."""
        return self.setting is None and self.off.overloaded

    @property
    def leaves_write_back_open(self) -> bool:
        """Whether write-back has lost in the simulation, which says nothing about a cache that cleans when idle."""
        return self.has_writes and not delays_writes(self.setting) and not self.needs_faster_device

    @property
    def has_verdict(self) -> bool:
        """Whether anything is recommended. A stack that can only write back is not switched off for having lost."""
        only_writes_back = all(map(delays_writes, self.stack.coupled_settings()))
        return not self.needs_faster_device and not (only_writes_back and self.leaves_write_back_open)

    @property
    def commands(self) -> list[str]:
        """The shell commands that apply the recommendation."""
        if not self.has_verdict:
            return []
        if self.setting is None:
            return list(self.stack.off_commands)
        return setting_commands(self.setting)


class _Fold(NamedTuple):
    """A cross-validation fold: requests before `split` are used for tuning, and the rest for evaluation."""

    trace: Trace
    split: int


def advise(trace: Trace, system: System, stack: Stack) -> Advice:
    """Return the best setting of a stack for a trace.

    Args:
        trace: the trace, with at least two requests.
        system: the cache device and the device behind it. Its `kind` and `accounting` are ignored.
        stack: the settings to choose from.
    """
    middle = len(trace) // 2
    folds = [_Fold(_swap_halves(trace), len(trace) - middle), _Fold(trace, middle)]

    candidates = [setting for fold in folds for setting in _tune(fold, system, stack)]
    latencies_by_half: dict[Setting | None, list[Latency]] = {}
    for setting in dict.fromkeys([None, stack.default, *candidates]):
        latencies_by_half[setting] = [simulate(fold.trace, system, setting, begin=fold.split) for fold in folds]

    mean_latencies = {setting: Latency.mean(halves) for setting, halves in latencies_by_half.items()}
    best = _choose_setting(stack, candidates, mean_latencies)

    with_and_without_cache = zip(latencies_by_half[best or stack.default], latencies_by_half[None], strict=True)
    halves = tuple((with_cache.usual, without_cache.usual) for with_cache, without_cache in with_and_without_cache)
    return Advice(
        stack=stack,
        setting=best,
        latency=mean_latencies[best],
        off=mean_latencies[None],
        default=mean_latencies[stack.default],
        halves=halves,
        has_writes=bool(trace.requests.is_write.any()),
    )


def _choose_setting(
    stack: Stack, candidates: list[Setting], latencies: dict[Setting | None, Latency]
) -> Setting | None:
    """Return the setting to recommend, or None to switch the cache off."""
    off = latencies[None]
    default = latencies[stack.default]

    best = stack.default if default.beats(off) else None
    for setting in dict.fromkeys(candidates):
        latency = latencies[setting]
        is_safe = latency.beats(off) and latency.is_no_worse_than(off, default)
        if is_safe and latency.score < (1 - TIE_TOLERANCE) * latencies[best].score:
            best = setting
    return best


def simulate(
    trace: Trace, system: System, setting: Setting | None, begin: int = 0, max_usual_us: float = math.inf
) -> Latency:
    """Return the latency of a setting, or without a cache, on the requests from `begin` on.

    If the usual latency is above `max_usual_us`, the second simulation is skipped, and `waiting` is infinite.
    """
    summary = _replay(trace, replace(system, accounting="background"), setting, begin)

    slow_load = None
    if system.loop == "open":
        arrival_seconds = float(trace.requests.time[-1] - trace.requests.time[begin]) / 1e9
        slow_load = summary.load[BACKING] * summary.seconds / max(arrival_seconds, 1e-9)

    if setting is None:
        return Latency(usual=summary.mean, waiting=summary.mean, slow_load=slow_load)

    waiting = math.inf
    if summary.mean <= max_usual_us:
        waiting = _replay(trace, replace(system, accounting="charged"), setting, begin).mean
    return Latency(summary.mean, waiting, slow_load, cache_written_gb=summary.written_gb[CACHE])


def _replay(trace: Trace, system: System, setting: Setting | None, begin: int) -> Summary:
    if setting is None:
        return measure(trace, system, FixedTarget(STAY), begin)

    rule, write_through = admission_rule(setting, trace.page_bytes)
    return measure(trace, replace(system, kind="cache", write_through=write_through), CachePolicy(rule), begin)


def _tune(fold: _Fold, system: System, stack: Stack) -> list[Setting]:
    """Return the settings that gain most on the fold's tuning requests, best first."""
    trace = fold.trace.part(max(0, fold.split - MAX_TUNING_REQUESTS), fold.split)
    off = simulate(trace, system, None)
    default = simulate(trace, system, stack.default)
    max_usual_us = (1 - MIN_TUNING_GAIN) * min(off.usual, default.usual)
    latencies = {stack.default: default}

    def try_settings(settings: Iterable[Setting]) -> Setting:
        """Simulate these settings, and return the best of all so far."""
        for setting in settings:
            if setting not in latencies:
                latencies[setting] = simulate(trace, system, setting, max_usual_us=max_usual_us)
        return min(latencies, key=lambda setting: latencies[setting].score)

    # Try all combinations of the coupled knobs, and then the other knobs one at a time.
    best = try_settings(stack.coupled_settings())
    for index in range(stack.n_coupled, len(stack.knobs)):
        variations = [(*best[:index], option, *best[index + 1 :]) for option in stack.knobs[index][1:]]
        best = try_settings(variations)

    candidates = []
    for setting, latency in latencies.items():
        if latency.usual <= max_usual_us and latency.is_no_worse_than(off, default) and not latency.overloaded:
            candidates.append(setting)
    candidates.sort(key=lambda setting: latencies[setting].score)
    return candidates[:MAX_CANDIDATES]


def _swap_halves(trace: Trace) -> Trace:
    """Return the trace with its second half first, and its first half right after that."""
    requests = trace.requests
    middle = len(trace) // 2
    second_half_time = requests.time[middle:] - requests.time[middle]

    swapped_requests = requests._replace(
        time=np.concatenate([second_half_time, requests.time[:middle] + second_half_time[-1]]),
        first_page=np.roll(requests.first_page, -middle),
        n_pages=np.roll(requests.n_pages, -middle),
        is_write=np.roll(requests.is_write, -middle),
    )
    return replace(trace, requests=swapped_requests)
