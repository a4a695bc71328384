"""The replay buffer of Sibyl and Harmonia, for kernels."""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel
from allocenv.jit.random import KernelRng, next_bits

MIN_TRANSITIONS = 2  # the minimum needed for sampling, since the newest transition is incomplete


@by_address
class ReplayBuffer(NamedTuple):
    """A ring buffer of the last R transitions. The next observation of the newest one is not known yet."""

    obs: Annotated[Array, "R F", np.uint8]
    action: Annotated[LongArray, "R"]
    reward: Annotated[Array, "R"]
    next_obs: Annotated[Array, "R F", np.uint8]
    n_added: Annotated[LongArray, "1"]  # including the transitions that have been overwritten


def empty_buffer(capacity: int, n_features: int) -> ReplayBuffer:
    """Return a buffer without transitions."""
    return allocate_arrays(ReplayBuffer, R=capacity, F=n_features)


@kernel
def add_transition(buffer: ReplayBuffer, obs: Array, action: int, reward: float) -> None:
    """Store a transition in place of the oldest one. `set_next_obs` completes it."""
    index = buffer.n_added[0] % buffer.action.size
    for k in range(obs.size):
        buffer.obs[index, k] = obs[k]
    buffer.action[index] = action
    buffer.reward[index] = reward
    buffer.n_added[0] += 1


@kernel
def set_next_obs(buffer: ReplayBuffer, obs: Array) -> None:
    """Store the next observation of the newest transition, if there is one."""
    if buffer.n_added[0] > 0:
        newest = (buffer.n_added[0] - 1) % buffer.action.size
        for k in range(obs.size):
            buffer.next_obs[newest, k] = obs[k]


@kernel
def sample_transition(buffer: ReplayBuffer, rng: KernelRng) -> int:
    """Return the index of a random transition other than the newest. The buffer must hold MIN_TRANSITIONS."""
    capacity = buffer.action.size
    n_complete = min(buffer.n_added[0], capacity) - 1
    newest_complete = buffer.n_added[0] - 2
    index: int = (newest_complete - next_bits(rng) % n_complete) % capacity
    return index
