"""Workstation traces in which some files are paged in: one page at a time, roughly in order, and with gaps.

In `workstation.py`, a read's neighbours are read either next or hardly at all. On real workstations, they often follow
a little later. An agent has to meet both, or it does not learn to watch how well prefetching pays on a trace.
"""

import numpy as np

from allocenv.problems.storage.instances.workstation import generate_workstation
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace

REGION_PAGES = 64  # a region stands for a file, and all requests to it are treated alike

# Each trace draws its own shares from these ranges.
PAGED_REGIONS = (0.1, 0.7)
SKIPPED_PAGES = (0.1, 0.6)

# The mean number of requests by which one comes early or late
PAGED_DISORDER = (0.5, 30.0)  # log-uniform over the paged regions
COMMON_DISORDER = 0.2

# On a volume that does not begin at a page's border, neighbouring requests share a page.
MISALIGNED_SHARE = 0.7
MISALIGNMENT_BYTES = 512


def generate_paging(name: str, rng: np.random.Generator) -> Trace:
    """Return a trace with the arrival times of a workstation's, and at most as many requests."""
    requests = generate_workstation(name, rng).requests
    addresses = requests.address[requests.first_page]

    distinct_regions, regions = np.unique(addresses // REGION_PAGES, return_inverse=True)
    n_regions = len(distinct_regions)
    is_region_paged = rng.random(n_regions) < rng.uniform(*PAGED_REGIONS)
    lowest, highest = np.log(PAGED_DISORDER)
    region_disorder = is_region_paged * np.exp(rng.uniform(lowest, highest, n_regions))

    # A request to a paged region falls into one piece for each page. Any other stays one piece.
    n_pieces = np.where(is_region_paged[regions], requests.n_pages, 1)
    owners = np.arange(len(addresses)).repeat(n_pieces)
    positions = np.arange(len(owners))
    piece_addresses = addresses[owners] + positions - np.searchsorted(owners, owners)
    piece_pages = (requests.n_pages // n_pieces)[owners]

    is_skipped = is_region_paged[regions[owners]] & (rng.random(len(owners)) < rng.uniform(*SKIPPED_PAGES))
    order = np.argsort(rng.laplace(positions, COMMON_DISORDER + region_disorder[regions[owners]]))
    order = order[~is_skipped[order]][: len(addresses)]

    offsets = piece_addresses[order] * PAGE_BYTES + MISALIGNMENT_BYTES * (rng.random() < MISALIGNED_SHARE)
    sizes = piece_pages[order] * PAGE_BYTES
    return Trace.from_bytes(name, requests.time[: len(order)], offsets, sizes, requests.is_write[owners[order]])
