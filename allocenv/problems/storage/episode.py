"""The state and the parameters of the environment's episodes. An episode serves one window of a trace.

What the slots stand for depends on the mode:
    placement: slot 0 is the next request, and its placement is the target device.
    migration: slot 0 serves the next `stride` requests without moving pages. The other slots are candidate pages, which
        are migrated between requests, one per step.
    joint: slot 0 is the next request, and the other slots are candidate pages.
    admission: slot 0 is the next request that has pages on slower devices. They move to the fastest device (device 0)
        or stay (the last device). Requests without this choice are served in between.

Axes: B rows, S slots, D devices, C candidates, and T requests of the trace.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray, LongArray
from allocenv.problems.storage.devices import idle_latency_us
from allocenv.problems.storage.reuse import ReuseCounts
from allocenv.problems.storage.state import State, reset_clocks
from allocenv.problems.storage.system import Rules
from allocenv.problems.storage.trace import Requests

MODES = ("placement", "migration", "joint", "admission")
PLACEMENT, MIGRATION, JOINT, ADMISSION = range(4)

REQUEST_SLOT = 0  # slot i > 0 is candidate i - 1
N_SEGMENTS = 64  # segments per window, for the latency plot


class EpisodeParams(NamedTuple):
    """The environment's parameters for one trace, for kernels."""

    mode: int  # an index into MODES
    stride: int  # the number of requests served before new candidates are chosen
    reward: int  # an index into `reward.REWARDS`
    slow_read_us: float  # a random read of one page on the slowest device: the unit of time in rewards and features
    slow_only_us: Array  # [T]  the latency of each request if the slowest device served them all
    fast_only_us: Array  # [T]  the same for a fastest device of unlimited capacity
    next_use: LongArray  # [T]  from `admission.next_uses`; empty unless the reward is `hindsight`


class Progress(NamedTuple):
    """The progress of B episodes through their windows."""

    trace_index: Annotated[LongArray, "B"]  # an index into the problem's traces
    begin: Annotated[LongArray, "B"]  # the window's first request
    end: Annotated[LongArray, "B"]  # one past its last request
    start_time: Annotated[Array, "B"]  # the simulated time at which the window begins
    steps_left: Annotated[LongArray, "B"]  # 0 once the episode has ended
    remaining_slow_only_us: Annotated[Array, "B"]  # the sum of `slow_only_us` over the requests not yet served
    remaining_fast_only_us: Annotated[Array, "B"]  # the same for `fast_only_us`
    candidates: Annotated[IntArray, "B C"]  # the pages that may be migrated, or NO_ITEM
    moves_left: Annotated[LongArray, "B"]  # the migrations allowed until new candidates are chosen
    candidate_age: Annotated[LongArray, "B"]  # the requests served since the candidates were chosen
    segment_latency: Annotated[Array, "B SEGMENTS"]  # the total latency in each segment of the window


class ObservationBuffers(NamedTuple):
    """The agent's observation, rewritten by every step. The first five fields match `Observation`."""

    slots: Annotated[FloatArray, "B S F"]
    bins: Annotated[FloatArray, "B D G"]
    context: Annotated[FloatArray, "B H"]
    slot_mask: Annotated[BoolArray, "B S"]
    slot_bin: Annotated[IntArray, "B S"]
    legal: Annotated[BoolArray, "B S D"]  # the placement mask of every slot
    placements: Annotated[FloatArray, "B S D P"]  # the placement features of every slot


class Episode(NamedTuple):
    """The state of B episodes."""

    model: State
    progress: Progress
    obs: ObservationBuffers
    reuse: ReuseCounts  # used in mode `admission` only


def slow_only_latency_us(requests: Requests, rules: Rules) -> Array:
    """Return the latency of each request if the slowest device served them all, with seeks but no queueing: [T]."""
    timing = rules.timing
    slowest = len(rules.capacity) - 1
    latency = idle_latency_us(requests, timing, slowest)

    full_seek_us = timing.full_seek_us[slowest]
    if full_seek_us > 0.0:
        address = requests.address[requests.first_page]
        head = np.concatenate([[0], (address + requests.n_pages)[:-1]])
        distance = np.abs(address - head)

        track_us = timing.track_us[slowest]
        seek_us = track_us + (full_seek_us - track_us) * np.sqrt(np.minimum(distance / rules.span, 1.0))
        latency = latency + np.where(distance > 0, seek_us + timing.rotation_us[slowest], 0.0)
    return latency


def open_window(
    requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int, end: int, max_steps: int
) -> None:
    """Begin an episode on the requests from the row's next one to `end - 1`. Pages stay where they are."""
    progress = episode.progress
    begin = int(episode.model.next_request[row])
    reset_clocks(episode.model, row)

    progress.begin[row] = begin
    progress.end[row] = end
    progress.segment_latency[row] = 0.0

    if begin >= end:
        progress.steps_left[row] = 0
        progress.start_time[row] = 0.0
        progress.remaining_slow_only_us[row] = 0.0
        progress.remaining_fast_only_us[row] = 0.0
        return

    progress.steps_left[row] = max_steps
    progress.start_time[row] = requests.time[begin] * rules.us_per_tick if rules.open_loop else 0.0

    # Unlike `sum`, `cumsum` adds the terms in the order in which the steps will subtract them.
    progress.remaining_slow_only_us[row] = np.cumsum(params.slow_only_us[begin:end])[-1]
    progress.remaining_fast_only_us[row] = np.cumsum(params.fast_only_us[begin:end])[-1]
