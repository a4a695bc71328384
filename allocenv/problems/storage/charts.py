"""The charts of `allocenv evaluate storage --trace`."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.charts import add_legend, panels, plot_lines

if TYPE_CHECKING:
    from matplotlib.figure import Figure

FAST_ONLY = "Fast-Only"  # the reference line: all pages on an idle fastest device
N_POINTS = 240  # points per latency curve
N_MOVING_WINDOWS = 40  # the number of measured requests / the length of the moving mean's window


def curve_positions(n_requests: int) -> LongArray:
    """Return the number of requests served at each point of `moving_mean`, [N_POINTS]."""
    return np.linspace(_window_length(n_requests), n_requests, N_POINTS).astype(np.int64)


def moving_mean(latencies: Array) -> Array:
    """Return the mean latency in the window before each of the `curve_positions`, [N_POINTS]."""
    window = _window_length(len(latencies))
    ends = curve_positions(len(latencies))
    cumulative = np.concatenate([[0.0], np.cumsum(latencies)])

    means: Array = (cumulative[ends] - cumulative[ends - window]) / window
    return means


def plot_latency(curves: Mapping[str, Array], positions: LongArray, title: str) -> "Figure":
    """Plot each policy's moving mean latency, in microseconds, against the request counts in `positions`."""
    from matplotlib.ticker import LogLocator

    figure, (axes,) = panels(title)
    plot_lines(axes, positions, curves, FAST_ONLY)

    axes.set_xlabel("requests")
    axes.xaxis.set_major_formatter("{x:,.0f}")

    axes.set_ylabel("latency, moving mean (µs), first seed")
    axes.set_yscale("log")
    axes.yaxis.set_minor_locator(LogLocator(subs=(2, 3, 5)))
    axes.yaxis.set_major_formatter("{x:g}")
    axes.yaxis.set_minor_formatter("{x:g}")

    add_legend(axes)
    return figure


def plot_size_curves(curves: Mapping[str, Array], fractions: Sequence[float], title: str) -> "Figure":
    """Plot each policy's normalised latency against the fraction of the pages that the fastest device holds."""
    percentages = 100 * np.array(fractions)
    figure, (axes,) = panels(title)
    plot_lines(axes, percentages, curves, FAST_ONLY, marker="o")

    axes.set_xlabel("share of the pages that the fastest device holds")
    axes.set_xscale("log")
    axes.set_xticks(percentages, [f"{percentage:g} %" for percentage in percentages])
    axes.minorticks_off()

    axes.set_ylabel(f"mean latency / {FAST_ONLY}")
    axes.set_ylim(bottom=0)

    add_legend(axes)
    return figure


def _window_length(n_requests: int) -> int:
    return max(1, n_requests // N_MOVING_WINDOWS)
