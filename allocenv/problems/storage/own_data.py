"""A user's traces in `train --input`: the later half of each is held out, and `heat` is tuned on the earlier."""

import math
from collections.abc import Iterable, Iterator
from dataclasses import replace

import numpy as np

from allocenv.core.instances.own_data import DataSplit, OwnData, Tuning
from allocenv.problems.storage.instances.sets import FixedWindows, Window, content_of
from allocenv.problems.storage.instances.supplied import as_replay
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.simulation import MIN_RELIABLE_REQUESTS
from allocenv.problems.storage.solvers.heat_tuning import tune_heat
from allocenv.problems.storage.solvers.registry import TUNED_HEAT
from allocenv.utils.hashing import fingerprint
from allocenv.utils.notes import Weight

# By default, only the start of a long trace is read. Warming up takes time for each earlier request, and each
# environment takes 33 bytes for each page.
MAX_REQUESTS = {"placement": 120_000, "migration": 60_000}
MAX_PAGES = 800_000

BLOCK_REQUESTS = 25  # the requests behind one checksum
CHECKSUM_DIGITS = 12

BLOCKS_PER_PART = 32  # of the blocks that start at any request, one in so many is among the `parts`
HASH_FACTOR = np.uint64(0x9E3779B97F4A7C15)  # 2**64 divided by the golden ratio
NEAR_COPY_SHARE = 0.25  # the halves of our public traces have less than a tenth of their blocks in common

# Tuning replays its requests about a hundred times, so these limits keep it shorter than the training.
TUNING_REQUESTS = 30_000  # of all traces together
TUNING_TRACES = 6
TUNING_STEPS = (0.8, 0.4)


def split(problem: Storage) -> DataSplit:
    """Choose how much of the traces is read, unless the user has, and describe the halves."""
    if problem.max_requests is None:
        problem = replace(problem, max_requests=MAX_REQUESTS[problem.mode])
        while (largest := max(problem.windows.traces, key=lambda trace: trace.n_pages)).n_pages > MAX_PAGES:
            problem = replace(problem, max_requests=len(largest) // 2)

    traces = problem.windows.traces
    held_out = f"the later half of each of the {len(traces)} traces in {problem.source}"
    if len(traces) == 1:
        held_out = f"requests {len(traces[0]) // 2 + 1:,} to {len(traces[0]):,} of {problem.source}"

    # The reader has already logged the invalid lines that it skipped, which are a detail.
    notes = [str(note) for note in problem.source_traces.notes if note.weight > Weight.DETAIL]
    if max(map(len, traces)) != problem.max_requests:
        return DataSplit(held_out, note=" ".join(notes))

    limit_note = f"Only the first {problem.max_requests:,} requests are read; --set max_requests=N changes that."
    return DataSplit(held_out, {"params.max_requests": problem.max_requests}, " ".join([limit_note, *notes]))


def training_data(problem: Storage) -> Iterable[Window]:
    """Return the first half of each trace, or the windows of a stored set."""
    if isinstance(problem.windows, FixedWindows):
        return problem.windows.windows
    return [Window(trace, 0, len(trace) // 2) for trace in problem.windows.traces]


def tune(problem: Storage) -> Tuning:
    """Tune `heat` on the latest requests of the training data. In mode `placement`, that gains nothing."""
    if problem.mode != "migration":
        return Tuning()

    windows = [window for window in training_data(problem) if len(window) >= MIN_RELIABLE_REQUESTS]
    if not windows:
        return Tuning(note=f"With under {MIN_RELIABLE_REQUESTS:,} training requests in a trace, heat is not tuned.")

    windows = windows[:: math.ceil(len(windows) / TUNING_TRACES)]
    length = TUNING_REQUESTS // len(windows)
    latest = [Window(window.trace, max(window.begin, window.end - length), window.end) for window in windows]
    tuned = tune_heat([as_replay(part).trace for part in latest], [problem.system], TUNING_STEPS)

    if tuned.gain == 0:
        return Tuning(note="Tuning found no better settings for heat.")
    note = f"Tuning heat saved {tuned.gain:.1%} on the training data. The agent prefetches on top of this {TUNED_HEAT}."
    return Tuning({"heat_settings": tuned.settings}, note)


def checksums(window: Window) -> Iterator[str]:
    """Yield a checksum for each whole block of measured requests. It has their position, since traces loop."""
    begin, end = window.offset + window.measure_from, window.offset + window.end
    first_block = begin + -begin % BLOCK_REQUESTS

    for position in range(first_block, end - BLOCK_REQUESTS + 1, BLOCK_REQUESTS):
        yield fingerprint((position, content_of(window, position, position + BLOCK_REQUESTS)))[:CHECKSUM_DIGITS]


def parts(window: Window) -> list[int]:
    """Return the hashes of some blocks of measured requests.

    Their content chooses them, so a piece that was cut from a trace has the same ones wherever it begins.
    """
    address, n_pages, is_write = content_of(window, window.offset + window.measure_from, window.offset + window.end)
    requests = (HASH_FACTOR * address.astype(np.uint64)) ^ (2 * n_pages + is_write).astype(np.uint64)

    n_blocks = max(len(requests) - BLOCK_REQUESTS + 1, 0)
    hashes = np.zeros(n_blocks, np.uint64)
    for index in range(BLOCK_REQUESTS):
        hashes = HASH_FACTOR * (hashes + requests[index : index + n_blocks])

    chosen: list[int] = hashes[hashes < 2**64 // BLOCKS_PER_PART].tolist()
    return chosen


OWN_DATA = OwnData(
    split,
    training_data,
    checksums,
    reading_params=Storage.generator_params,
    parts=parts,
    parts_name="requests",
    near_copy_share=NEAR_COPY_SHARE,
    sketch_size=None,
    tune=tune,
    tuned_params=("heat_settings",),
)
