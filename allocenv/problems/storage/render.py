"""Rendering of a storage episode, as text or as a figure."""

from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import Array
from allocenv.problems.storage.episode import Episode
from allocenv.problems.storage.simulator.metrics import N_SEGMENTS
from allocenv.problems.storage.simulator.system import System
from allocenv.utils.escaping import chart_text

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

BAR_WIDTH = 24  # characters
ORANGE = "#f58025"
BLUE = "#3787c0"
GREY = "#bdbdbd"


def render_text(system: System, trace_name: str, episode: Episode, row: int) -> str:
    """Return the row as text, with one line for each device."""
    state = episode.model
    used = state.alloc.used[row, 0]
    capacity = state.alloc.capacity[row, 0]
    fill, load = _fill_and_load(episode, row)
    name_width = max(len(device.name) for device in system.devices)

    lines = [_headline(system, trace_name, episode, row)]
    for i, device in enumerate(system.devices):
        wait_us = max(state.free_at[row, i] - state.finish_time[row], 0.0)
        lines.append(
            f"{device.name:<{name_width}}  full {_text_bar(fill[i])}  busy {_text_bar(load[i])}"
            f"  {used[i]} of {capacity[i]} pages, wait {wait_us:.0f} us"
        )
    return "\n".join(lines)


def render_figure(system: System, trace_name: str, episode: Episode, row: int) -> "Figure":
    """Return a figure with the devices' fill and load on the left, and the latency over the window on the right."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(11, 3.8), dpi=110, layout="constrained")
    title_lines = _headline(system, trace_name, episode, row).split("\n")
    figure.suptitle("\n".join(map(chart_text, title_lines)), fontsize=10)

    device_axes, latency_axes = figure.subplots(1, 2, width_ratios=(1, 1.6))
    _plot_devices(device_axes, system, episode, row)
    _plot_latency(latency_axes, episode, row)
    return figure


def _headline(system: System, trace_name: str, episode: Episode, row: int) -> str:
    """Return two lines: the row's window, and its latency and moves so far."""
    state = episode.model
    begin = episode.progress.measure_from[row]
    end = episode.progress.end[row]
    n_served = int(state.n_served[row])
    mean_us = state.latency[row] / max(n_served, 1)
    normalised_latency = state.latency[row] / (state.fast_only_latency[row] or 1.0)

    return (
        f"{trace_name}, requests {begin} to {end}, {system.label}\n"
        f"{n_served} of {end - begin} requests, {mean_us:.1f} us each = {normalised_latency:.2f} x Fast-Only; "
        f"{state.n_promoted[row]} pages up, {state.n_demoted[row]} down, {state.n_migrated[row]} in the background"
    )


def _fill_and_load(episode: Episode, row: int) -> tuple[Array, Array]:
    """Return the fraction of each device's capacity in use [D], and its utilisation so far [D]."""
    state = episode.model
    elapsed = max(float(state.finish_time[row] - episode.progress.start_time[row]), 1e-9)

    fill = state.alloc.used[row, 0] / state.alloc.capacity[row, 0]
    load = np.minimum(state.busy_us[row] / elapsed, 1.0)
    return fill, load


def _text_bar(fraction: float) -> str:
    n_filled = round(float(fraction) * BAR_WIDTH)
    bar = "#" * n_filled + "." * (BAR_WIDTH - n_filled)
    return f"{bar} {fraction:4.0%}"


def _plot_devices(axes: "Axes", system: System, episode: Episode, row: int) -> None:
    fill, load = _fill_and_load(episode, row)
    positions = np.arange(len(system.devices))
    axes.barh(positions - 0.2, fill, height=0.36, color=BLUE, label="full")
    axes.barh(positions + 0.2, load, height=0.36, color=ORANGE, label="busy")

    axes.set_yticks(positions, [chart_text(device.name) for device in system.devices])
    axes.set_xlim(0, 1)
    axes.set_xticks([0, 0.5, 1], ["0", "50 %", "100 %"])
    axes.invert_yaxis()
    axes.legend(loc="lower right", fontsize=8)


def _plot_latency(axes: "Axes", episode: Episode, row: int) -> None:
    """Plot the mean latency in each segment of the window, as far as it has been served."""
    progress = episode.progress
    n_requests = int(progress.end[row] - progress.measure_from[row])
    n_served = max(int(episode.model.next_request[row] - progress.measure_from[row]), 0)

    axes.set_xlim(0, n_requests)
    axes.set_xlabel("requests of the window")
    axes.set_ylabel("mean latency in us")
    if n_served == 0:
        return

    edges = np.ceil(np.arange(N_SEGMENTS + 1) * n_requests / N_SEGMENTS)
    edges = np.minimum(edges, n_served)
    served_per_segment = np.diff(edges)
    has_requests = served_per_segment > 0
    mean_us = progress.segment_latency[row][has_requests] / served_per_segment[has_requests]

    axes.step(np.append(0, edges[1:][has_requests]), np.append(mean_us[0], mean_us), color=BLUE)
    axes.axhline(episode.model.latency[row] / n_served, color=GREY, linewidth=1, zorder=0)
    axes.set_ylim(bottom=0)
