"""Sibyl: an agent that chooses the device of each request, and learns online by categorical Q-learning.

As published: six binned features (plus one per additional device), hidden layers of 20 and 30 swish units, and 51
atoms per device. The reward is 1 / latency, in microseconds, minus a penalty for evictions. Every 1000 requests it
trains on 8 batches of 128 from the last 1000 transitions. Reads are placed like writes: their pages move to the target.

Details that the paper leaves open: rewards are scaled so that reading a page from the idle fastest device gives
1 - gamma. Returns then range from 0 to 1, and untried actions start near the middle. We use Adam, Glorot
initialisation, and the acting network as the target network.

Source: Singh et al., "Sibyl: Adaptive and Extensible Data Placement in Hybrid Storage Systems", ISCA 2022.
"""

from collections.abc import Mapping
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.jit import by_address, kernel
from allocenv.jit.random import KernelRng, make_rng, next_bits, uniform
from allocenv.problems.storage.simulator.devices import READ
from allocenv.problems.storage.simulator.serving import serve
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem, System
from allocenv.problems.storage.simulator.trace import Requests, Trace
from allocenv.problems.storage.solvers.binned_features import observe_for_sibyl, sibyl_bin_counts
from allocenv.problems.storage.solvers.c51 import N_ATOMS, Distributions, c51_step, greedy_c51_action
from allocenv.problems.storage.solvers.q_learning import (
    MAX_RETURN,
    Hyperparameters,
    QNetwork,
    forward_acting,
    new_q_network,
    serve_and_train,
    set_weights,
    update_acting_weights,
)
from allocenv.problems.storage.solvers.replay_buffer import ReplayBuffer, add_transition, empty_buffer, set_next_obs

PUBLISHED_PARAMS = Hyperparameters(hidden_sizes=(20, 30), gamma=0.9, learning_rate=1e-4)
EVICTION_PENALTY = 0.001  # subtracted from the reward for each microsecond of eviction (section 5)


@by_address
class SibylState(NamedTuple):
    """The complete state of the agent."""

    q_net: QNetwork
    buffer: ReplayBuffer
    distributions: Distributions
    obs: Array  # [F] uint8  the current request's features
    rng: KernelRng


class Sibyl:
    """A `Replayer` that learns online, starting from random weights.

    Args:
        trace: unused; accepted so that all policies share one constructor signature.
        system: the storage system; only its device count is used.
        seed: the seed for the initial weights, exploration and batch sampling.
        params: the hyperparameters; defaults to the paper's.
    """

    def __init__(self, trace: Trace, system: System, seed: int = 0, params: Hyperparameters = PUBLISHED_PARAMS) -> None:
        n_devices = len(system.devices)
        n_bins = sibyl_bin_counts(n_devices)

        self.params = params
        self.state = SibylState(
            q_net=new_q_network(n_bins, params.hidden_sizes, n_devices * N_ATOMS, np.random.default_rng(seed)),
            buffer=empty_buffer(params.buffer_size, len(n_bins)),
            distributions=Distributions.zeros(),
            obs=np.zeros(len(n_bins), np.uint8),
            rng=make_rng(seed),
        )
        self.networks = {"placement": self.state.q_net.network}
        self.losses: dict[str, float] = {}  # of the last gradient step

    def load_weights(self, weights: Mapping[str, Array]) -> None:
        """Start from these weights of the `networks`."""
        set_weights(self.state.q_net, weights["placement"])

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        """Serve the next requests, and train after every period."""
        requests = simulation.trace.requests
        params = self.params

        def serve_chunk(latencies: Array) -> None:
            _replay(
                requests,
                simulation.compiled_system,
                simulation.state,
                0,
                self.state,
                params.epsilon,
                params.gamma,
                latencies,
            )

        n_served = int(self.state.buffer.n_added[0])
        serve_and_train(simulation.next_latencies(n_requests), n_served, params.train_period, serve_chunk, self._train)

    def _train(self) -> None:
        params = self.params
        agent = self.state

        for _ in range(params.gradient_steps):
            self.losses["placement"] = c51_step(
                agent.q_net,
                agent.buffer,
                agent.distributions,
                params.gamma,
                MAX_RETURN,
                params.learning_rate,
                params.batch_size,
                agent.rng,
            )
        if params.gradient_steps > 0:
            update_acting_weights(agent.q_net)


@kernel
def _replay(
    requests: Requests,
    system: CompiledSystem,
    state: State,
    row: int,
    agent: SibylState,
    epsilon: float,
    gamma: float,
    latencies: Array,
) -> None:
    """Serve the next requests epsilon-greedily, and store their transitions."""
    obs = agent.obs
    rng = agent.rng

    for i in range(latencies.size):
        observe_for_sibyl(requests, system, state, row, obs)
        set_next_obs(agent.buffer, obs)

        if uniform(rng) < epsilon:
            device = next_bits(rng) % system.capacity.size
        else:
            forward_acting(agent.q_net, obs)
            device = greedy_c51_action(agent.q_net.network, agent.distributions.scratch)

        latencies[i] = serve(requests, system, state, row, device)
        add_transition(agent.buffer, obs, device, _last_reward(system, state, row, gamma))


@kernel
def _last_reward(system: CompiledSystem, state: State, row: int, gamma: float) -> float:
    """Return the scaled reward of the request that was just served."""
    reward: float = 1.0 / state.last_latency[row]
    if state.last_evictions[row] > 0:
        reward = max(0.0, reward - EVICTION_PENALTY * state.last_eviction_us[row])

    scale: float = (1.0 - gamma) * system.timing.first_page_us[READ, 0]
    return scale * reward
