"""Implementation of `allocenv plan storage`: choose the best setting of each storage stack for a trace.

A stack replies first and moves pages afterwards, but requests have to wait if its cache is full of dirty pages. So
each setting is simulated both ways. Settings are chosen on each half of the trace and judged on the other, which then
runs second, so that the cache is warm; the mean over both counts. A setting is recommended if it is no slower than the
default and than no cache, either way. If none is, the faster of these two is recommended: both are what a user has
without any advice, so neither may beat the advice. Where the difference may be noise, the simpler one wins. Where
requests arrive by the trace's clock, a setting is never recommended if the slow device cannot keep up with them.
"""

import json
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any, NamedTuple

import numpy as np
from rich.console import Console

from allocenv.problems.storage.model import STAY
from allocenv.problems.storage.plan.stacks import (
    NAMES,
    NOT_SIMULATED,
    STACKS,
    Admitting,
    Setting,
    Stack,
    combinations,
    commands_of,
    default_of,
    label_of,
    rule_of,
    size_text,
)
from allocenv.problems.storage.readers import TraceOptions
from allocenv.problems.storage.simulation import MIN_RELIABLE_REQUESTS, Replayer, Summary, measure
from allocenv.problems.storage.solvers.heuristics import FixedTarget
from allocenv.problems.storage.system import DAY_US, System, parse_shares
from allocenv.problems.storage.trace import Trace
from allocenv.utils.console import progress_bar, report_console, summary_table
from allocenv.utils.io import validate_folder, write_atomically
from allocenv.utils.spelling import parse_names

MARGIN = 0.02  # smaller relative gains on a half do not make a setting a candidate
TIE = 0.01  # smaller relative gains over both halves are noise
TRIED = 2  # maximum settings chosen on each half
LEARNED_ON = 300_000  # requests: the last ones of the half are used


class Latency(NamedTuple):
    """Mean latencies of a setting, microseconds."""

    usual: float  # pages move in the background
    waiting: float  # requests wait for the moves they cause
    slow_load: float | None = None  # open loop: work of the slow device / time in which the requests arrive
    cache_written_gb: float = 0.0

    @property
    def overloaded(self) -> bool:
        """Return whether the slow device falls ever further behind, so that the latency grows with the trace."""
        return self.slow_load is not None and self.slow_load > 1

    @property
    def middle(self) -> float:
        return (self.usual + self.waiting) / 2

    @classmethod
    def mean(cls, parts: "Sequence[Latency]") -> "Latency":
        """Return the latency over parts of the same length. The slow device has to keep up in each of them."""
        usual, waiting, loads, written = zip(*parts, strict=True)
        slow_load = None if loads[0] is None else max(loads)
        return cls(fmean(usual), fmean(waiting), slow_load, sum(written))

    def gains(self, other: "Latency") -> bool:
        """Return whether it is faster than the other by more than noise, and does not only delay an overload."""
        return self.usual < (1 - TIE) * other.usual and not self.overloaded

    def harmless(self, *others: "Latency") -> bool:
        """Return whether it is no slower than any of the others, in both cases."""
        return all(self.usual <= other.usual and self.waiting <= other.waiting for other in others)


@dataclass(frozen=True)
class Advice:
    """Recommended setting of a stack, and its latency on the trace."""

    stack: Stack
    setting: Setting | None  # None: switch the cache off
    latency: Latency
    off: Latency
    default: Latency
    halves: tuple[tuple[float, float], ...]  # usual latency of the setting, or the default, and without a cache

    @property
    def is_default(self) -> bool:
        return self.setting == default_of(self.stack)

    @property
    def hopeless(self) -> bool:
        """Return whether the slow device is overloaded with and without a cache, so that nothing is recommended."""
        return self.setting is None and self.off.overloaded


def simulated(
    trace: Trace, system: System, setting: Setting | None, begin: int = 0, limit: float = math.inf
) -> Latency:
    """Return the latency of a setting, or without a cache, on the requests from `begin` on.

    If the usual latency is above `limit`, the other one is not simulated and is infinite.
    """

    def summary(accounting: str) -> Summary:
        policy: Replayer = FixedTarget(STAY)
        changed = replace(system, accounting=accounting)
        if setting is not None:
            rule, through = rule_of(setting, trace.page_bytes)
            policy, changed = Admitting(rule), replace(changed, kind="cache", write_through=through)
        return measure(trace, changed, policy, begin)

    found, load = summary("background"), None
    if system.loop == "open":
        arriving = float(trace.requests.time[-1] - trace.requests.time[begin]) / 1e9
        load = found.load[1] * found.seconds / max(arriving, 1e-9)
    if setting is None:
        return Latency(found.mean, found.mean, load)
    waiting = summary("charged").mean if found.mean <= limit else math.inf
    return Latency(found.mean, waiting, load, found.written_gb[0])


def turned(trace: Trace) -> Trace:
    """Return the trace with its second half first, and the first half right after it."""
    r, middle = trace.requests, len(trace) // 2
    time = np.concatenate([r.time[middle:] - r.time[middle], r.time[:middle] + r.time[-1] - r.time[middle]])
    first, pages, write = np.roll(r.first_page, -middle), np.roll(r.n_pages, -middle), np.roll(r.is_write, -middle)
    return replace(trace, requests=r._replace(time=time, first_page=first, n_pages=pages, is_write=write))


def advise(trace: Trace, system: System, stack: Stack) -> Advice:
    """Return the best setting of a stack for a trace.

    Args:
        trace: settings are chosen on each half and judged on the other.
        system: the cache and the device below it; `kind` and `accounting` are ignored.
        stack: the stack and its settings.
    """
    default = default_of(stack)
    orders = [(turned(trace), len(trace) - len(trace) // 2), (trace, len(trace) // 2)]

    def judged(setting: Setting | None) -> list[Latency]:
        return [simulated(order, system, setting, middle) for order, middle in orders]

    nothing, kept = judged(None), judged(default)
    off, usual = Latency.mean(nothing), Latency.mean(kept)
    best, parts = (default, kept) if usual.gains(off) else (None, nothing)
    found = Latency.mean(parts)
    for setting in dict.fromkeys(one for order, middle in orders for one in _chosen(order, middle, system, stack)):
        tried = judged(setting)
        latency = Latency.mean(tried)
        if latency.gains(off) and latency.harmless(off, usual) and latency.middle < (1 - TIE) * found.middle:
            best, parts, found = setting, tried, latency
    cached = kept if best is None else parts
    return Advice(
        stack, best, found, off, usual, tuple((a.usual, b.usual) for a, b in zip(cached, nothing, strict=True))
    )


def _chosen(trace: Trace, middle: int, system: System, stack: Stack) -> list[Setting]:
    """Return the settings that gain most on the requests before `middle`, best first."""
    default = default_of(stack)
    part = trace.part(max(0, middle - LEARNED_ON), middle)
    off, usual = simulated(part, system, None), simulated(part, system, default)
    goal = (1 - MARGIN) * min(off.usual, usual.usual)
    known = {default: usual}

    def best(settings: Iterable[Setting]) -> Setting:
        for setting in settings:
            if setting not in known:
                known[setting] = simulated(part, system, setting, limit=goal)
        return min(known, key=lambda one: known[one].middle)

    start = best(combinations(stack))
    for k in range(stack.together, len(stack.knobs)):
        start = best((*start[:k], option, *start[k + 1 :]) for option in stack.knobs[k][1:])
    gaining = [
        one
        for one, latency in known.items()
        if latency.usual <= goal and latency.harmless(off, usual) and not latency.overloaded
    ]
    return sorted(gaining, key=lambda one: known[one].middle)[:TRIED]


def run_advice(source: TraceOptions, devices: str, fast: str | None, loop: str | None, stacks: str, out: Path) -> None:
    """Choose the settings, write plan.json into `out`, and print the figures and the commands.

    Raises:
        ValueError: an unknown stack, a number of devices other than two, or a trace that is too short.
    """
    names = parse_names(stacks, NAMES, "--stack")
    validate_folder(out)
    system = System.from_names(devices, parse_shares(fast), loop=loop or "closed", kind="cache")
    read = source.read()
    times = read.trace.requests.time
    if loop is None and 2 * np.count_nonzero(np.diff(times)) >= len(times):  # a clock, and finer than the requests
        system = replace(system, loop="open")
    if len(read.trace) < 2:
        raise ValueError("Expected a trace of at least 2 requests: one half to choose on, one to judge on.")
    console, found = report_console(), {}
    with progress_bar(console) as show:
        for name in names:
            if name in STACKS:
                show(f"simulating {STACKS[name].title}", names.index(name) / len(names))
                found[name] = advise(read.trace, system, STACKS[name])
    skipped = {title: why for name in names for title, why in NOT_SIMULATED.get(name, {}).items()}
    written = out / "plan.json"
    write_atomically(written, json.dumps(_document(read.trace, system, found, skipped), indent=1) + "\n")
    _print(console, read.trace, system, list(found.values()), skipped)
    console.print(f"Written: {written}", soft_wrap=True, markup=False)


def verdict(advice: Advice) -> str:
    """Return a short description of the recommended setting."""
    if advice.setting is None:
        return "no recommendation" if advice.hopeless else "switch it off"
    return f"{'keep the default: ' if advice.is_default else ''}{label_of(advice.setting)}"


def commands(advice: Advice) -> list[str]:
    """Return the shell commands that apply the recommendation."""
    if advice.setting is None:
        return [] if advice.hopeless else list(advice.stack.off)
    return commands_of(advice.setting)


def exceeded_limits(trace: Trace, system: System, advices: Sequence[Advice]) -> list[str]:
    """Return a sentence for each limit of a device that the trace or a recommended setting exceeds."""
    fast, slow = system.devices
    sentences = []

    size = system.shares[0]  # bytes, or a share of the touched data
    cache_gb = (size if size > 1 else size * trace.n_pages * trace.page_bytes) / 1e9
    if cache_gb > fast.gigabytes:
        sentences.append(f"A cache of {cache_gb:,.4g} GB does not fit on {fast.name} ({fast.gigabytes:,.4g} GB).")

    ticks = np.diff(np.unique(trace.requests.time))
    if not advices or not len(ticks) or len(trace) < MIN_RELIABLE_REQUESTS:
        return sentences
    seconds = float(ticks.sum() + ticks.min()) / 1e9  # the last tick of a coarse clock holds requests too

    # In an open loop, an overload is part of the advice itself.
    load = advices[0].off.usual * 1e-6 * len(trace) / seconds
    if system.loop == "closed" and load > 1:
        sentences.append(
            f"{slow.name} alone needs {load:.1f} times as long for the requests as they take to arrive, unless it "
            "serves several at once. The latencies leave that wait out; --loop open includes it."
        )

    for advice in advices:
        dwpd = advice.latency.cache_written_gb / fast.gigabytes * DAY_US / (seconds * 1e6)
        if dwpd > fast.dwpd:
            sentences.append(
                f"{advice.stack.title} would wear out {fast.name} early if this load lasts all day: "
                f"{dwpd:,.1f} drive writes per day, rated for {fast.dwpd:g}."
            )
    return sentences


def _print(console: Console, trace: Trace, system: System, found: list[Advice], skipped: dict[str, str]) -> None:
    say = partial(console.print, highlight=False)
    if found:
        say(_assumed(trace, system))
        for sentence in exceeded_limits(trace, system, found):
            say(f"Caution: {sentence}")
        title = f"{trace.name}: mean latency of {len(trace):,} requests, us"
        if len(trace) < MIN_RELIABLE_REQUESTS:
            rows = [(a.stack.title, f"{a.off.usual:,.1f}", f"{a.default.usual:,.1f}") for a in found]
            say(summary_table(title, ("cache", "off", "default"), rows))
            say(
                f"No recommendation: {len(trace):,} requests are too few. Trace a busy hour ({MIN_RELIABLE_REQUESTS:,} at least)."
            )
        else:
            _print_advice(console, title, found, system.devices[1].name)
        say()
    for name, why in skipped.items():
        say(f"{name}: not simulated, no advice: {why}.")
    if found and len(trace) >= MIN_RELIABLE_REQUESTS:
        say("\n" * bool(skipped) + _choice(found), soft_wrap=True)


def _assumed(trace: Trace, system: System) -> str:
    """Return the devices and the size of the cache, on which the advice depends."""
    fast, slow = system.devices
    pages = int(system.rules(trace).capacity[0])
    share = system.shares[0] if system.shares[0] <= 1 else pages / trace.n_pages
    cached = f"{100 * share:.3g} % of the touched data ({size_text(pages * trace.page_bytes)})"
    arriving = "by the trace's clock" if system.loop == "open" else "one at a time, whatever the trace's clock says"
    return (
        f"Fast device {fast.name}, {fast.speed} a page, caches {cached}; slow device {slow.name}, {slow.speed}. "
        f"{system.describe_seeks(trace)}\nRequests arrive {arriving} (--loop).\n"
        "To name your own devices with --devices, measure them by fio: `allocenv data fit-device --help`."
    )


def _print_advice(console: Console, title: str, found: list[Advice], slow: str) -> None:
    say = partial(console.print, highlight=False)
    rows = [
        (f"{a.stack.title}: {verdict(a)}", *(f"{us:,.1f}" for us in (*a.latency[:2], a.off.usual, a.default.usual)))
        for a in found
    ]
    say(summary_table(title, ("best setting of each cache", "us", "at worst", "off", "default"), rows))
    say(
        "Settings are chosen on each half of the trace and judged on the other. At worst: where requests wait for the "
        "pages that they move, as under constant load."
    )
    for a in found:
        say(f"\n{a.stack.title}: {verdict(a)}", soft_wrap=True)
        if a.hopeless:
            say(
                f"  {slow} needs {a.off.slow_load:.1f} times as long for the requests as they take to arrive. A cache "
                f"would fill up and then wait for {slow}: it only delays the overload. Use a faster device, or more. "
                f"If {slow} serves several requests at once, compare latencies alone by --loop closed."
            )
        (cached, off), (later, later_off) = a.halves
        if not a.hopeless and min(cached / off, later / later_off) < 1 - TIE <= max(cached / off, later / later_off):
            say(
                f"  The halves of the trace disagree: {label_of(a.setting or default_of(a.stack))} takes {cached:,.1f} "
                f"us against {off:,.1f} off in the first, {later:,.1f} against {later_off:,.1f} in the second."
            )
        for command in commands(a):
            say(f"  {command}", soft_wrap=True)
        if a.setting is not None and a.off.overloaded:
            say(
                f"  Caution: {slow} alone cannot keep up with these requests. The cache helps as long as it has room: "
                "if the trace were longer and wrote ever new data, it would fill up, and requests would wait."
            )
        if a.latency.waiting > a.off.usual:
            say(f"  Caution: at worst slower than off ({a.latency.waiting:,.1f} us against {a.off.usual:,.1f}).")
    if any(_holds_writes(a.setting) for a in found):
        say(
            "\nCaution: with write-back and writecache, written data are on the cache device alone for a while. If it "
            "fails, they are lost: mirror it, or use write-through."
        )


def _choice(found: list[Advice]) -> str:
    """Return which cache to choose, in one sentence."""
    gaining = [a for a in found if a.setting is not None]
    if not gaining:
        return "Recommended: no cache" + (", but a faster device." if any(a.hopeless for a in found) else ".")
    best = min(gaining, key=lambda a: a.latency.middle)
    equal = [
        f"{a.stack.title} ({label_of(a.setting or ())})"
        for a in gaining
        if (1 - TIE) * a.latency.middle <= best.latency.middle
    ]
    return f"Recommended: {' or '.join(equal)}: {best.latency.usual:,.1f} us against {best.off.usual:,.1f} without."


def _holds_writes(setting: Setting | None) -> bool:
    """Return whether written data may be on the cache device alone."""
    if setting is None:
        return False
    admission, through = rule_of(setting)
    return admission.writes and not through


def _document(trace: Trace, system: System, found: dict[str, Advice], skipped: dict[str, str]) -> dict[str, Any]:
    few = len(trace) < MIN_RELIABLE_REQUESTS  # nothing is recommended
    return {
        "allocenv_advice": 3,
        "trace": trace.name,
        "requests": len(trace),
        "devices": [device.name for device in system.devices],
        "fast_share": system.shares[0] if system.shares[0] <= 1 else None,
        "fast_bytes": int(system.rules(trace).capacity[0]) * trace.page_bytes,
        "loop": system.loop,
        "unit": "mean latency in microseconds; `waiting`: where requests wait for the pages that they move",
        "stacks": {
            name: {
                "stack": a.stack.title,
                "setting": None if few or a.hopeless else "off" if a.setting is None else label_of(a.setting),
                "is_default": a.is_default and not few,
                "commands": [] if few else commands(a),
                "latency": None if few else a.latency._asdict(),
                "off": a.off._asdict(),
                "default": a.default._asdict(),
                "halves": a.halves,
            }
            for name, a in found.items()
        },
        "exceeded_limits": exceeded_limits(trace, system, list(found.values())),
        "not_simulated": skipped,
    }
