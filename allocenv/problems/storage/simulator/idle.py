"""Idle time: the time between the end of all queued I/Os and the arrival of the next request. It needs an open loop.

A move starts only while all devices are idle. The time of the next arrival is used for nothing but to stop: a request
that arrives during a move waits for it.

Source: Golding et al., "Idleness is not sloth", USENIX 1995.
"""

from allocenv.jit import kernel
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests


@kernel
def next_arrival(requests: Requests, system: CompiledSystem, state: State, row: int) -> float:
    """Return the time at which the next request arrives. After the last request, there is no idle time to use."""
    request = min(state.next_request[row], requests.time.size - 1)
    arrival: float = requests.time[request] * system.us_per_tick
    return arrival


@kernel
def idle_from(state: State, row: int) -> float:
    """Return the time from which all devices are idle."""
    time = 0.0
    for device in range(state.free_at.shape[1]):
        time = max(time, state.free_at[row, device])
    return time
