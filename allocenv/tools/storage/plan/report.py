"""The results of `allocenv plan storage`, as text for the terminal and as the content of plan.json."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from rich.console import Console

from allocenv.problems.storage.simulator.devices import Device
from allocenv.problems.storage.simulator.moves import BACKING, CACHE
from allocenv.problems.storage.simulator.simulation import MIN_RELIABLE_REQUESTS
from allocenv.problems.storage.simulator.system import DAY_US, System
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.tools.storage.plan.planner import TIE_TOLERANCE, Advice
from allocenv.tools.storage.plan.stacks import delays_writes, format_size, setting_label
from allocenv.utils.display.console import summary_table
from allocenv.utils.notes import Note, Weight

FORMAT_VERSION = 3  # of plan.json


@dataclass(frozen=True)
class Plan:
    """The advice on several stacks for one trace."""

    trace: Trace
    system: System
    advice: Mapping[str, Advice]  # keyed by stack name
    not_simulated: Mapping[str, str]  # maps a cache's title to the reason why it cannot be simulated

    @property
    def is_reliable(self) -> bool:
        """Whether the trace is long enough for a recommendation."""
        return len(self.trace) >= MIN_RELIABLE_REQUESTS

    @property
    def cache_pages(self) -> int:
        """The capacity of the simulated cache."""
        return int(self.system.compile(self.trace).capacity[CACHE])

    @property
    def cache_fraction(self) -> float | None:
        """The capacity as a fraction of the touched data; None if the user gave it in bytes."""
        capacity = self.system.shares[CACHE]
        return capacity if capacity <= 1 else None


DELAYED_WRITES = Note(
    "with write-back and writecache, new data is stored only on the cache device for a while. If it fails, that data "
    "is lost: mirror it, or use write-through.",
    Weight.CAUTION,
)

NO_CLEANING = Note(
    "Where write-back is not recommended, there is no verdict on it. Real caches write dirty pages back while they are "
    "idle, which is not simulated, so it may be faster than it was here.",
    Weight.SETTING,
)


def exceeded_limits(plan: Plan) -> list[str]:
    """Return a sentence for each limit of a device that the trace or a recommended setting exceeds."""
    trace = plan.trace
    fast, slow = plan.system.devices
    sentences = []

    cache_bytes = plan.system.shares[CACHE]
    if plan.cache_fraction is not None:
        cache_bytes = plan.cache_fraction * trace.n_pages * trace.page_bytes
    cache_gb = cache_bytes / 1e9
    if cache_gb > fast.gigabytes:
        sentences.append(f"A cache of {cache_gb:,.4g} GB does not fit on {fast.name} ({fast.gigabytes:,.4g} GB).")

    time_gaps = np.diff(np.unique(trace.requests.time))
    if not plan.advice or len(time_gaps) == 0 or not plan.is_reliable:
        return sentences
    seconds = float(time_gaps.sum() + time_gaps.min()) / 1e9  # the last tick of a coarse clock holds requests too

    # In an open loop, an overload is part of the advice itself.
    uncached_us = next(iter(plan.advice.values())).off.usual
    slow_load = uncached_us * 1e-6 * len(trace) / seconds
    if plan.system.loop == "closed" and slow_load > 1:
        sentences.append(
            f"{slow.name} alone needs {slow_load:.1f} times as long for the requests as they take to arrive, unless it "
            "serves several at once. The latencies exclude that queueing time; --loop open includes it."
        )

    for advice in plan.advice.values():
        dwpd = advice.latency.cache_written_gb / fast.gigabytes * DAY_US / (seconds * 1e6)
        if dwpd > fast.dwpd:
            sentences.append(
                f"{advice.stack.title} would wear out {fast.name} early if this load lasts all day: "
                f"{dwpd:,.1f} drive writes per day, rated for {fast.dwpd:g}."
            )
    return sentences


# plan.json


def to_document(plan: Plan) -> dict[str, Any]:
    """Return the content of plan.json."""
    return {
        "allocenv_advice": FORMAT_VERSION,
        "trace": plan.trace.name,
        "requests": len(plan.trace),
        "devices": [device.name for device in plan.system.devices],
        "fast_share": plan.cache_fraction,
        "fast_bytes": plan.cache_pages * plan.trace.page_bytes,
        "loop": plan.system.loop,
        "unit": "mean latency in microseconds; `waiting`: where requests wait for the pages that they move",
        "stacks": {name: _stack_entry(advice, plan.is_reliable) for name, advice in plan.advice.items()},
        "exceeded_limits": exceeded_limits(plan),
        "not_simulated": plan.not_simulated,
    }


def _stack_entry(advice: Advice, is_reliable: bool) -> dict[str, Any]:
    setting = None
    if is_reliable and advice.has_verdict:
        setting = "off" if advice.setting is None else setting_label(advice.setting)

    return {
        "stack": advice.stack.title,
        "setting": setting,
        "is_default": is_reliable and advice.is_default,
        "leaves_write_back_open": is_reliable and advice.leaves_write_back_open,
        "commands": advice.commands if is_reliable else [],
        "latency": advice.latency._asdict() if is_reliable else None,
        "off": advice.off._asdict(),
        "default": advice.default._asdict(),
        "halves": advice.halves,
    }


# Text


def print_plan(console: Console, plan: Plan) -> None:
    """Print the assumptions, the latencies, the commands for each stack, and the recommendation."""
    if plan.advice:
        console.print(_describe_assumptions(plan), highlight=False)
        for sentence in exceeded_limits(plan):
            console.print(str(Note(sentence, Weight.CAUTION)), highlight=False)

        if plan.is_reliable:
            _print_best_settings(console, plan)
        else:
            _print_defaults(console, plan)
        console.print()

    for title, reason in plan.not_simulated.items():
        console.print(f"{title}: not simulated, no advice: {reason}.", highlight=False)

    if plan.advice and plan.is_reliable:
        if plan.not_simulated:
            console.print()
        console.print(_recommendation(list(plan.advice.values())), soft_wrap=True, highlight=False)


def _describe_assumptions(plan: Plan) -> str:
    """Return the devices and the size of the cache, on which the advice depends."""
    trace = plan.trace
    fast, slow = plan.system.devices
    fraction = plan.cache_fraction or plan.cache_pages / trace.n_pages
    capacity = f"{100 * fraction:.3g}% of the touched data ({format_size(plan.cache_pages * trace.page_bytes)})"
    arrival = "at their timestamps" if plan.system.loop == "open" else "one at a time, ignoring their timestamps"

    return (
        f"Fast device {fast.name}, {_describe_speed(fast)} a page, caches {capacity}; "
        f"slow device {slow.name}, {_describe_speed(slow)}. {plan.system.describe_seeks(trace)}\n"
        f"Requests arrive {arrival} (--loop).\n"
        "To use your own devices with --devices, measure them with fio: `allocenv data fit-device --help`."
    )


def _describe_speed(device: Device) -> str:
    if device.random_read_us == device.random_write_us:
        return f"{device.random_read_us:,.0f} us"
    return f"{device.random_read_us:,.0f}/{device.random_write_us:,.0f} us (read/write)"


def _table_title(trace: Trace) -> str:
    return f"{trace.name}: mean latency of {len(trace):,} requests, us"


def _print_defaults(console: Console, plan: Plan) -> None:
    """Print the latencies with no cache and with the defaults, for a trace too short for a recommendation."""
    rows = []
    for advice in plan.advice.values():
        rows.append((advice.stack.title, f"{advice.off.usual:,.1f}", f"{advice.default.usual:,.1f}"))

    console.print(summary_table(_table_title(plan.trace), ("cache", "off", "default"), rows), highlight=False)
    console.print(
        f"No recommendation: {len(plan.trace):,} requests are too few. "
        f"Trace a busy hour ({MIN_RELIABLE_REQUESTS:,} at least).",
        highlight=False,
    )


def _print_best_settings(console: Console, plan: Plan) -> None:
    rows = []
    for advice in plan.advice.values():
        latencies = (advice.latency.usual, advice.latency.waiting, advice.off.usual, advice.default.usual)
        rows.append((_headline(advice), *(f"{latency:,.1f}" for latency in latencies)))

    headings = ("best setting of each cache", "us", "at worst", "off", "default")
    console.print(summary_table(_table_title(plan.trace), headings, rows), highlight=False)
    console.print(
        "Settings are chosen on each half of the trace and evaluated on the other. At worst: if requests wait for the "
        "pages that they move, as under constant load.",
        highlight=False,
    )

    for advice in plan.advice.values():
        _print_stack(console, advice, slow_name=plan.system.devices[BACKING].name)

    if any(advice.leaves_write_back_open for advice in plan.advice.values()):
        console.print(f"\n{NO_CLEANING}", highlight=False)
    if any(delays_writes(advice.setting) for advice in plan.advice.values()):
        console.print(f"\n{DELAYED_WRITES}", highlight=False)


def _print_stack(console: Console, advice: Advice, slow_name: str) -> None:
    """Print the recommendation for one stack, with its commands and cautions."""
    console.print(f"\n{_headline(advice)}", soft_wrap=True, highlight=False)

    if advice.needs_faster_device:
        console.print(
            f"  {slow_name} needs {advice.off.slow_load:.1f} times as long for the requests as they take to arrive. A "
            f"cache would fill up and then wait for {slow_name}: it only delays the overload. Use a faster device, or "
            f"several. If {slow_name} serves several requests at once, compare latencies alone with --loop closed.",
            highlight=False,
        )
    elif _halves_disagree(advice):
        (first_cached, first_off), (second_cached, second_off) = advice.halves
        console.print(
            f"  The halves of the trace disagree: {setting_label(advice.setting or advice.stack.default)} takes "
            f"{first_cached:,.1f} us against {first_off:,.1f} off in the first, "
            f"{second_cached:,.1f} against {second_off:,.1f} in the second.",
            highlight=False,
        )

    for command in advice.commands:
        console.print(f"  {command}", soft_wrap=True, highlight=False)
    for caution in _cautions(advice, slow_name):
        console.print(f"  {Note(caution, Weight.CAUTION)}", highlight=False)


def _headline(advice: Advice) -> str:
    if advice.needs_faster_device:
        return f"{advice.stack.title}: no recommendation"
    if not advice.has_verdict:
        return f"{advice.stack.title}: no verdict"

    if advice.setting is None:
        verdict = "switch it off"
    elif advice.is_default:
        verdict = f"keep the default: {setting_label(advice.setting)}"
    else:
        verdict = setting_label(advice.setting)
    return f"{advice.stack.title}{_scope([advice])}: {verdict}"


def _scope(all_advice: Sequence[Advice]) -> str:
    """Return the words that limit a verdict to the modes on which the simulation can decide."""
    return ", write-back aside" if any(advice.leaves_write_back_open for advice in all_advice) else ""


def _halves_disagree(advice: Advice) -> bool:
    """Return whether the cache helps in one half of the trace but not in the other."""
    first_helps, second_helps = (
        with_cache / without_cache < 1 - TIE_TOLERANCE for with_cache, without_cache in advice.halves
    )
    return first_helps != second_helps


def _cautions(advice: Advice, slow_name: str) -> Iterator[str]:
    if advice.setting is not None and advice.off.overloaded:
        yield (
            f"{slow_name} alone cannot keep up with these requests. The cache helps as long as it has room: "
            "if the trace were longer and kept writing new data, it would fill up, and requests would wait."
        )
    if advice.latency.waiting > advice.off.usual:
        yield f"at worst slower than off ({advice.latency.waiting:,.1f} us against {advice.off.usual:,.1f})."


def _recommendation(all_advice: list[Advice]) -> str:
    """Return which cache to choose, in one sentence."""
    helpful_advice = [advice for advice in all_advice if advice.setting is not None]
    if not helpful_advice:
        if any(advice.needs_faster_device for advice in all_advice):
            return "Recommended: no cache, but a faster device."
        return f"Recommended{_scope(all_advice)}: no cache."

    best = min(helpful_advice, key=lambda advice: advice.latency.score)
    tied_advice = [
        advice for advice in helpful_advice if (1 - TIE_TOLERANCE) * advice.latency.score <= best.latency.score
    ]
    choices = " or ".join(f"{advice.stack.title} ({setting_label(advice.setting or ())})" for advice in tied_advice)
    latencies = f"{best.latency.usual:,.1f} us against {best.off.usual:,.1f} without"
    return f"Recommended{_scope(tied_advice)}: {choices}: {latencies}."
