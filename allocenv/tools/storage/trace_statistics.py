"""Summary statistics of a block trace: `allocenv data statistics`."""

import math

import numpy as np

from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.display.console import report_console, summary_table

# The label and the number format of each statistic
LABELS_AND_FORMATS = {
    "requests": ("requests", ",.0f"),
    "seconds": ("seconds", ",.3f"),
    "write_fraction": ("writes", ".1%"),
    "mean_kib": ("mean KiB of the pages touched", ".1f"),
    "page_accesses": ("page accesses", ",.0f"),
    "unique_pages": ("unique pages", ",.0f"),
    "accesses_per_page": ("accesses per page", ".2f"),
    "sequential_fraction": ("sequential", ".1%"),
}


def statistics(trace: Trace) -> dict[str, float]:
    """Return the statistics of a trace. `seconds` is NaN if it has no timestamps.

    Each page that a request touches counts as one access, and with its full size. A request is sequential if it begins
    at the last page of the previous request, or at the page after that.
    """
    requests = trace.requests
    n_accesses = int(requests.n_pages.sum(dtype=np.int64))
    n_unique_pages = _count_touched_pages(trace)

    address = requests.address[requests.first_page]
    distance = address[1:] - (address[:-1] + requests.n_pages[:-1])
    is_sequential = (distance == 0) | (distance == -1)

    return {
        "requests": len(trace),
        "seconds": float(requests.time[-1] - requests.time[0]) / 1e9 if trace.timed else math.nan,
        "write_fraction": float(requests.is_write.mean()),
        "mean_kib": n_accesses * trace.page_bytes / 1024 / len(trace),
        "page_accesses": n_accesses,
        "unique_pages": n_unique_pages,
        "accesses_per_page": n_accesses / n_unique_pages,
        "sequential_fraction": float(is_sequential.sum()) / len(trace),
    }


def print_statistics(trace: Trace, format: str) -> None:
    """Print the statistics of a trace that was read from a file of this format."""
    rows = []
    for name, value in statistics(trace).items():
        label, number_format = LABELS_AND_FORMATS[name]
        rows.append((label, "no clock" if math.isnan(value) else f"{value:{number_format}}"))

    title = f"{trace.name} ({format}), pages of {trace.page_bytes} bytes"
    report_console().print(summary_table(title, ("statistic", "value"), rows))


def _count_touched_pages(trace: Trace) -> int:
    """Return the number of pages that the requests touch, which for a `part` of a trace is less than `n_pages`."""
    requests = trace.requests
    count_changes = np.zeros(trace.n_pages + 1, np.int64)
    np.add.at(count_changes, requests.first_page, 1)
    np.add.at(count_changes, requests.first_page + requests.n_pages, -1)

    requests_per_page = np.cumsum(count_changes)
    return int((requests_per_page > 0).sum())
