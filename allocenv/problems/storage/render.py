"""Rendering of a window as text or a figure, and plots of the policies that were compared on a trace."""

from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.core import Array
from allocenv.problems.storage.episode import PARTS, Episode
from allocenv.problems.storage.system import System

if TYPE_CHECKING:
    from matplotlib.figure import Figure

WIDE = 24  # width of a bar in characters
ORANGE, BLUE, GREY = "#f58025", "#3787c0", "#bdbdbd"


def headline(system: System, trace: str, e: Episode, b: int) -> str:
    """Return two lines: the window of row b, and its latency and moves so far."""
    s, begin, end, served = e.model, e.progress.begin[b], e.progress.end[b], int(e.model.served[b])
    mean, normalised = s.latency[b] / max(served, 1), s.latency[b] / (s.fast_only_latency[b] or 1.0)
    return (
        f"{trace}, requests {begin} to {end}, {system.label}\n{served} of {end - begin} requests, {mean:.1f} us each "
        f"= {normalised:.2f} x Fast-Only; {s.promoted[b]} pages up, {s.demoted[b]} down, "
        f"{s.migrated[b]} in the background"
    )


def _fill_and_load(e: Episode, b: int) -> tuple[Array, Array]:
    """Return the used share of each device, and the busy share of the time so far: [D]."""
    elapsed = max(float(e.model.finish_time[b] - e.progress.began[b]), 1e-9)
    return e.model.alloc.used[b, 0] / e.model.alloc.capacity[b, 0], np.minimum(e.model.busy[b] / elapsed, 1.0)


def render_text(system: System, trace: str, e: Episode, b: int) -> str:
    """Render row b as text, with one line for each device."""
    s, lines, (fill, load) = e.model, [headline(system, trace, e, b)], _fill_and_load(e, b)
    wide = max(len(device.name) for device in system.devices)
    for d, device in enumerate(system.devices):
        lines.append(
            f"{device.name:<{wide}}  full {_bar(fill[d])} {fill[d]:4.0%}  busy {_bar(load[d])} {load[d]:4.0%}"
            f"  {s.alloc.used[b, 0, d]} of {s.alloc.capacity[b, 0, d]} pages, "
            f"wait {max(s.free_at[b, d] - s.finish_time[b], 0.0):.0f} us"
        )
    return "\n".join(lines)


def _bar(share: float) -> str:
    full = round(float(share) * WIDE)
    return "#" * full + "." * (WIDE - full)


def render_figure(system: System, trace: str, e: Episode, b: int) -> "Figure":
    """Render fill and load of the devices on the left and latency over the window on the right."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(11, 3.8), dpi=110, layout="constrained")
    figure.suptitle(headline(system, trace, e, b), fontsize=10)
    devices, course = figure.subplots(1, 2, width_ratios=(1, 1.6))
    y, (fill, load) = np.arange(len(system.devices)), _fill_and_load(e, b)
    devices.barh(y - 0.2, fill, 0.36, color=BLUE, label="full")
    devices.barh(y + 0.2, load, 0.36, color=ORANGE, label="busy")
    devices.set_yticks(y, [device.name for device in system.devices])
    devices.set_xlim(0, 1)
    devices.set_xticks([0, 0.5, 1], ["0", "50 %", "100 %"])
    devices.invert_yaxis()
    devices.legend(loc="lower right", fontsize=8)
    _draw_course(course, e, b)
    return figure


def _draw_course(axes: Any, e: Episode, b: int) -> None:
    """Plot the mean latency in each part of the window, as far as it was served."""
    n, served = int(e.progress.end[b] - e.progress.begin[b]), int(e.model.served[b])
    axes.set_xlim(0, n)
    axes.set_xlabel("requests of the window")
    axes.set_ylabel("mean latency in us")
    ends = np.minimum(-(-np.arange(PARTS + 1) * n // PARTS), served)  # requests served at the end of each part
    counts = np.diff(ends)
    if served:
        mean = e.progress.course[b][counts > 0] / counts[counts > 0]
        axes.step(np.append(0, ends[1:][counts > 0]), np.append(mean[0], mean), color=BLUE)
        axes.axhline(e.model.latency[b] / served, color=GREY, linewidth=1, zorder=0)
        axes.set_ylim(bottom=0)
