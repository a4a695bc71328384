"""History-based page selection (HPS): migration at the end of each epoch.

Source: Meswani et al., HPCA 2015, as run by Sibyl (ISCA 2022, section 7).
"""

import numpy as np

from allocenv.core import Array, BoolArray, IntArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import kernel
from allocenv.problems.storage.model import STAY, may_migrate, migrate
from allocenv.problems.storage.simulation import Simulation
from allocenv.problems.storage.solvers.heuristics import FixedTarget
from allocenv.problems.storage.state import State
from allocenv.problems.storage.system import Rules
from allocenv.problems.storage.trace import Requests, Trace

EPOCHS_PER_TRACE = 100
MIN_EPOCH_LENGTH = 1_000  # in requests; the limits span the range tried in the paper
MAX_EPOCH_LENGTH = 10_000


def default_epoch_length(trace: Trace) -> int:
    """Return the length of an epoch for this trace, in requests."""
    return int(np.clip(len(trace) // EPOCHS_PER_TRACE, MIN_EPOCH_LENGTH, MAX_EPOCH_LENGTH))


class HPS:
    """Epoch-based migration, as a `Replayer`.

    At the end of an epoch, the most used pages move to the fastest device and the least used ones make room, both in
    the background. Access counts are halved after each epoch. In between, requests are served in place.

    Args:
        length: the number of requests per epoch, counted from the start of the trace.
        threshold: the access count that a page must exceed to be promoted.
    """

    tiers_only = True

    def __init__(self, length: int, threshold: float = 2.0) -> None:
        if length < 1:
            raise ValueError(f"Expected length >= 1, got {length}.")

        self.length = length
        self.threshold = threshold
        self._counts: Array | float = 0.0  # [M] after the first epoch

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        serve_in_place = FixedTarget(STAY)
        end = simulation.next_request + n_requests

        while simulation.next_request < end:
            request = simulation.next_request
            if request > 0 and request % self.length == 0:
                self._migrate(simulation)

            epoch_end = (request // self.length + 1) * self.length
            serve_in_place(simulation, min(end, epoch_end) - request)

    def _migrate(self, simulation: Simulation) -> None:
        trace = simulation.trace
        epoch = trace.part(simulation.next_request - self.length, simulation.next_request)
        counts = np.bincount(epoch.page_accesses, minlength=trace.n_pages) + self._counts / 2
        self._counts = counts

        on_fastest = simulation.state.alloc.bin_of[0] == 0
        promoted_pages, demoted_pages = choose_swaps(
            counts - self.threshold, on_fastest, int(simulation.rules.capacity[0])
        )
        _swap(trace.requests, simulation.rules, simulation.state, 0, promoted_pages, demoted_pages)


def choose_swaps(scores: Array, on_fastest: BoolArray, capacity: int) -> tuple[IntArray, IntArray]:
    """Return the pages to promote, best first, and the page to demote for each (NO_ITEM if there is a free slot).

    Pages with a score [M] of 0 or less are not promoted, and a page replaces only one with a lower score.
    """
    candidates = np.flatnonzero((scores > 0) & ~on_fastest)
    candidates = candidates[np.argsort(-scores[candidates], kind="stable")]
    residents = np.flatnonzero(on_fastest)
    residents = residents[np.argsort(scores[residents], kind="stable")]

    free_slots = np.full(capacity - len(residents), NO_ITEM)
    demoted_pages = np.concatenate([free_slots, residents])[: len(candidates)]
    promoted_pages = candidates[: len(demoted_pages)]

    improves = (demoted_pages == NO_ITEM) | (scores[promoted_pages] > scores[demoted_pages])
    return promoted_pages[improves].astype(np.int32), demoted_pages[improves].astype(np.int32)


@kernel
def _swap(requests: Requests, rules: Rules, state: State, row: int, promoted: IntArray, demoted: IntArray) -> None:
    """Apply the swaps from `choose_swaps`, as far as endurance and bandwidth allow."""
    for i in range(len(promoted)):
        if demoted[i] != NO_ITEM and may_migrate(rules, state, row, demoted[i], 1):
            migrate(requests, rules, state, row, demoted[i], 1)

        has_room = state.alloc.used[row, 0, 0] < rules.capacity[0]
        if has_room and may_migrate(rules, state, row, promoted[i], 0):
            migrate(requests, rules, state, row, promoted[i], 0)
