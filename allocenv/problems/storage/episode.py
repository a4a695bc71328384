"""The state and the parameters of the environment's episodes. An episode serves one window of a trace.

Axes: B rows, S slots, D devices, and T requests of the trace.
"""

from typing import Annotated, NamedTuple

from allocenv.core import Array, BoolArray, FloatArray, IntArray, LongArray
from allocenv.jit import by_address
from allocenv.problems.storage.simulator.device_io import slow_only_seeks_us
from allocenv.problems.storage.simulator.devices import idle_latency_us
from allocenv.problems.storage.simulator.heat import EvictionPrices
from allocenv.problems.storage.simulator.prefetch import CandidateExtents
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests

REQUEST_SLOT = 0  # the only slot of mode `placement`

# The values of `Progress.target` that are neither a device nor `model.STAY`
BY_HEAT = -2  # the rule `heat` places all requests
AWAITED = -3  # a placement agent has yet to choose


@by_address
class EpisodeParams(NamedTuple):
    """The environment's parameters for one trace, for kernels."""

    slow_read_us: float  # a random read of one page on the slowest device: the unit of time in rewards and features
    slow_only_us: Array  # [T]  the latency of each request if the slowest device served them all, without queueing
    fast_only_us: Array  # [T]  the same for a fastest device of unlimited capacity
    horizon: int  # one past the last request that the reward `gain` may look at; 0 if the reward is `saving`


@by_address
class Progress(NamedTuple):
    """The progress of B episodes through their windows."""

    setup_index: Annotated[LongArray, "B"]  # an index for `Storage.setup`
    begin: Annotated[LongArray, "B"]  # the window's first request
    end: Annotated[LongArray, "B"]  # one past its last request
    steps_left: Annotated[LongArray, "B"]  # 0 once the episode has ended
    target: Annotated[LongArray, "B"]  # in mode `migration`, the device for the next request; see `two_agents.py`

    # For the rewards
    served_slow_only_us: Annotated[Array, "B"]  # the sum of `slow_only_us` over the measured requests so far
    balance_us: Annotated[Array, "B"]  # the time saved that the rewards have not yet paid; negative if they paid more

    # The measured part of the window
    measure_from: Annotated[LongArray, "B"]  # its first request
    start_time: Annotated[Array, "B"]  # the simulated time at which it begins
    written_before: Annotated[LongArray, "B"]  # the pages written to the fastest device before it
    remaining_slow_only_us: Annotated[Array, "B"]  # the sum of `slow_only_us` over its requests not yet served
    remaining_fast_only_us: Annotated[Array, "B"]  # the same for `fast_only_us`
    segment_latency: Annotated[Array, "B SEGMENTS"]  # the total latency in each of its segments
    latency_counts: Annotated[IntArray, "B LEVELS"]  # a histogram of its latencies; see `metrics.latency_level`


@by_address
class ObservationBuffers(NamedTuple):
    """The agent's observation, rewritten by every step. The first five fields match `Observation`."""

    slots: Annotated[FloatArray, "B S F"]
    bins: Annotated[FloatArray, "B D G"]
    context: Annotated[FloatArray, "B H"]
    slot_mask: Annotated[BoolArray, "B S"]
    slot_bin: Annotated[IntArray, "B S"]
    legal: Annotated[BoolArray, "B S D"]  # the placement mask of each slot
    placements: Annotated[FloatArray, "B S D P"]  # its placement features


@by_address
class BatchState(NamedTuple):
    """The state of B episodes."""

    model: State
    progress: Progress
    obs: ObservationBuffers
    prices: EvictionPrices
    candidates: CandidateExtents  # for mode `migration`


def slow_only_latency_us(requests: Requests, system: CompiledSystem) -> Array:
    """Return the latency of each request if the slowest device served them all, with seeks but no queueing: [T]."""
    transfer_us = idle_latency_us(requests, system.timing, device=len(system.capacity) - 1)
    latency_us: Array = transfer_us + slow_only_seeks_us(requests, system)
    return latency_us
