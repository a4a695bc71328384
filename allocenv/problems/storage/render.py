"""Rendering of a storage episode, as text or as a figure."""

from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.reporting.charts import (
    DARK,
    DECIDED,
    GAINED,
    NEUTRAL,
    add_key,
    add_panel,
    draw_boxes,
    episode_figure,
)
from allocenv.problems.storage.episode import BatchState
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import Requests

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

BAR_WIDTH = 24  # characters
N_REQUESTS = 100  # drawn before now, and as many after it
N_STRIPES = 125
MIN_REQUEST_WIDTH = 0.006  # as a share of all pages
LANE_HEIGHT = 0.85
LANE_COLOUR = "#f4f5f7"
DECISION_MARK: dict[str, Any] = {
    "marker": "o",
    "linestyle": "",
    "markersize": 11,
    "markeredgewidth": 2.5,
    "fillstyle": "none",
    "color": DECIDED,
    "clip_on": False,
}


def render_text(system: System, trace_name: str, batch_state: BatchState, row: int) -> str:
    """Return the row as text, with one line for each device."""
    state = batch_state.model
    used = state.alloc.used[row, 0]
    capacity = state.alloc.capacity[row, 0]
    fill, load = _fill_and_load(batch_state, row)
    name_width = max(len(device.name) for device in system.devices)

    lines = [_headline(system, trace_name, batch_state, row)]
    for i, device in enumerate(system.devices):
        wait_us = max(state.free_at[row, i] - state.finish_time[row], 0.0)
        lines.append(
            f"{device.name:<{name_width}}  full {_text_bar(fill[i])}  busy {_text_bar(load[i])}"
            f"  {used[i]} of {capacity[i]} pages, wait {wait_us:.0f} us"
        )
    return "\n".join(lines)


def render_figure(requests: Requests, state: State, row: int, end: int, prefetches: bool) -> "Figure":
    """Draw which pages lie on which device, and below them the requests for these pages, before and after now.

    With `prefetches` the decision shown is the latest prefetch, and otherwise the placement of the last request.
    The episode ends before the request `end`.
    """
    n_devices = state.alloc.n_bins[row]
    names = ["fast", *["middle"] * (n_devices - 2), "slow"]
    device_of = state.alloc.bin_of[row, : len(requests.address)]

    if prefetches:
        pages, decision = _last_prefetch(state, row, len(device_of))
    else:
        pages, decision = _last_placement(requests, state, row, names)
    figure = episode_figure(_result(state, row, device_of), decision)
    _draw_devices(add_panel(figure, (0.11, 0.62, 0.87, 0.2)), device_of, names, pages)

    now = int(state.next_request[row])
    shown = np.arange(max(now - N_REQUESTS, 0), min(now + N_REQUESTS, end))
    axes = add_panel(figure, (0.11, 0.2, 0.87, 0.34), "the data: pages in the order of their addresses")
    _draw_requests(axes, requests, shown, now, device_of, n_devices)
    marks = axes.plot(pages[:1] + 0.5, np.zeros(len(pages[:1])), label="latest decision", **DECISION_MARK)

    labels = [f"now on the {name} device" for name in names]
    add_key(figure, dict(zip(labels, _device_colours(n_devices), strict=True)), marks)
    return figure


def _headline(system: System, trace_name: str, batch_state: BatchState, row: int) -> str:
    """Return two lines: the row's window, and its latency and moves so far."""
    state = batch_state.model
    begin = batch_state.progress.measure_from[row]
    end = batch_state.progress.end[row]
    n_served = int(state.n_served[row])
    mean_us = state.latency[row] / max(n_served, 1)
    normalised_latency = state.latency[row] / (state.fast_only_latency[row] or 1.0)

    return (
        f"{trace_name}, requests {begin} to {end}, {system.label}\n"
        f"{n_served} of {end - begin} requests, {mean_us:.1f} us each = {normalised_latency:.2f} x Fast-Only; "
        f"{state.n_promoted[row]} pages up, {state.n_demoted[row]} down, {state.n_migrated[row]} in the background"
    )


def _fill_and_load(batch_state: BatchState, row: int) -> tuple[Array, Array]:
    """Return the fraction of each device's capacity in use [D], and its utilisation so far [D]."""
    state = batch_state.model
    elapsed = max(float(state.finish_time[row] - batch_state.progress.start_time[row]), 1e-9)

    fill = state.alloc.used[row, 0] / state.alloc.capacity[row, 0]
    load = np.minimum(state.busy_us[row] / elapsed, 1.0)
    return fill, load


def _text_bar(fraction: float) -> str:
    n_filled = round(float(fraction) * BAR_WIDTH)
    bar = "#" * n_filled + "." * (BAR_WIDTH - n_filled)
    return f"{bar} {fraction:4.0%}"


def _result(state: State, row: int, device_of: IntArray) -> str:
    held = f"{(device_of == 0).mean():.0%} of the data"
    if state.pages_served[row] == 0:
        return f"The fast device holds {held}"
    return f"Hit rate: {state.fast_pages[row] / state.pages_served[row]:.0%}, with {held} on the fast device"


def _last_placement(requests: Requests, state: State, row: int, names: list[str]) -> tuple[LongArray, str]:
    """Return the pages of the last request, and a sentence on where they have gone."""
    request = state.next_request[row] - 1
    if state.n_served[row] == 0:
        return np.zeros(0, np.int64), "No request has been placed yet."

    pages = requests.first_page[request] + np.arange(requests.n_pages[request])
    device = names[state.alloc.bin_of[row, pages].max()]
    size = _count_pages(pages)
    if requests.is_write[request]:
        return pages, f"Latest decision: write {size} to the {device} device."
    if (state.last_move[row, pages] == request).any():
        return pages, f"Latest decision: after a read of {size}, move the data up to the {device} device."
    return pages, f"Latest decision: after a read of {size}, leave the data on the {device} device."


def _last_prefetch(state: State, row: int, n_pages: int) -> tuple[LongArray, str]:
    """Return the newest pages that wait on the fastest device for their next request, and a sentence on them."""
    moved_at = state.last_move[row, :n_pages]
    is_waiting = (state.alloc.bin_of[row, :n_pages] == 0) & (moved_at > state.last_access[row, :n_pages])
    if not is_waiting.any():
        return np.zeros(0, np.int64), "No data that was fetched ahead is waiting for its request."

    pages = np.flatnonzero(is_waiting & (moved_at == moved_at[is_waiting].max()))
    return (
        pages,
        f"Latest prefetch that is still unused: {_count_pages(pages)} moved up to the fast device ahead of time.",
    )


def _count_pages(pages: LongArray) -> str:
    return "1 page" if len(pages) == 1 else f"{len(pages):,} pages"


def _draw_devices(axes: "Axes", device_of: IntArray, names: list[str], decided: LongArray) -> None:
    """Draw a lane for each device. Each stripe of pages fills the lanes by the shares of it that they hold."""
    n_stripes = min(len(device_of), N_STRIPES)
    stripe_of = np.arange(len(device_of)) * n_stripes // len(device_of)
    edges = np.linspace(0, len(device_of), n_stripes + 1)

    for device, colour in enumerate(_device_colours(len(names))):
        shares = np.bincount(stripe_of, weights=device_of == device) / np.bincount(stripe_of)
        draw_boxes(axes, 0, -device, len(device_of), LANE_HEIGHT, facecolor=LANE_COLOUR)
        axes.stairs(LANE_HEIGHT * shares - device, edges, baseline=-device, fill=True, color=colour)

    axes.set_title("Which device holds the data", loc="left", fontsize=10, y=0.96)
    axes.spines[:].set_visible(False)
    axes.set(xlim=(0, len(device_of)), ylim=(1 - len(names), 1), xticks=[])
    axes.set_yticks(LANE_HEIGHT / 2 - np.arange(len(names)), names)

    marked = decided[np.unique(stripe_of[decided], return_index=True)[1]]
    axes.plot(marked + 0.5, LANE_HEIGHT / 2 - device_of[marked], **DECISION_MARK)


def _draw_requests(
    axes: "Axes", requests: Requests, shown: LongArray, now: int, device_of: IntArray, n_devices: int
) -> None:
    """Draw each request over its pages, in the colour of the device that holds the first of them now."""
    first_pages = requests.first_page[shown]
    colours = np.array(_device_colours(n_devices))[device_of[first_pages]]
    ends = first_pages + np.maximum(requests.n_pages[shown], MIN_REQUEST_WIDTH * len(device_of))
    axes.hlines(shown - now + 0.5, first_pages, ends, colors=list(colours), linewidth=3.5)

    axes.set_title("Which data is requested: blue requests are quick", loc="left", fontsize=10, y=1.0)
    axes.axhline(0, color=DARK, linewidth=0.8)
    axes.set(xlim=(0, len(device_of)), ylim=(N_REQUESTS, -N_REQUESTS))
    axes.set_yticks(
        [-N_REQUESTS / 2, 0, N_REQUESTS / 2], [f"last {N_REQUESTS}\nrequests", "now", f"next {N_REQUESTS}\n(hidden)"]
    )


def _device_colours(n_devices: int) -> list[str]:
    return [GAINED, *[DARK] * (n_devices - 2), NEUTRAL]
