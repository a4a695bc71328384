"""Deep Q-learning on binned features inside kernels: what Sibyl and Harmonia share.

An agent has acting weights and training weights. The training weights learn from batches of the replay buffer, with the
acting weights as their target network. After each period, the acting weights are replaced by the training weights
(Sibyl, ISCA 2022, section 6: two networks, two threads).
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.jit import inlined, kernel
from allocenv.jit.random import KernelRng
from allocenv.problems.storage.solvers.mlp import (
    Network,
    adam_step,
    backward,
    first_output,
    forward_from,
    new_network,
    swish,
)
from allocenv.problems.storage.solvers.replay_buffer import ReplayBuffer, sample_transition


@dataclass(frozen=True)
class Hyperparameters:
    """The settings of one Q-learning agent."""

    hidden_sizes: tuple[int, ...]
    gamma: float
    learning_rate: float
    epsilon: float = 0.001  # the probability of a random action
    batch_size: int = 128
    buffer_size: int = 1000  # transitions
    train_period: int = 1000  # the requests between two rounds of training
    gradient_steps: int = 8  # in each round


class QNetwork(NamedTuple):
    """A network on F binned features, with H units in its first hidden layer.

    The inputs take few values, so the first layer of the acting weights is tabulated: it is a sum of F table rows.
    """

    network: Network
    n_bins: LongArray  # [F]
    table: Array  # [sum(n_bins), H]  what each bin of each feature adds to the first layer
    table_offset: LongArray  # [F]  the first row of each feature


def new_q_network(
    n_bins: LongArray, hidden_sizes: tuple[int, ...], n_outputs: int, rng: np.random.Generator
) -> QNetwork:
    """Return a Q-network with random weights, for features with these numbers of bins, [F]."""
    sizes = np.array([len(n_bins), *hidden_sizes, n_outputs], np.int64)
    q_net = QNetwork(
        network=new_network(sizes, rng),
        n_bins=n_bins,
        table=np.zeros((int(n_bins.sum()), hidden_sizes[0])),
        table_offset=np.cumsum(n_bins) - n_bins,
    )
    update_acting_weights(q_net)
    return q_net


@kernel
def update_acting_weights(q_net: QNetwork) -> None:
    """Replace the acting weights by the training weights, and tabulate their first layer."""
    weights = q_net.network.acting_weights
    for i in range(weights.size):
        weights[i] = q_net.network.training_weights[i]

    n_features = q_net.n_bins.size
    n_units = q_net.network.sizes[1]
    for feature in range(n_features):
        for bin_index in range(q_net.n_bins[feature]):
            value = bin_index / (q_net.n_bins[feature] - 1)
            table_row = q_net.table_offset[feature] + bin_index
            for k in range(n_units):
                bias = weights[n_features * n_units + k] if feature == 0 else 0.0  # the sum must hold it once
                q_net.table[table_row, k] = bias + value * weights[feature * n_units + k]


@inlined
def forward_acting(q_net: QNetwork, obs: Array) -> None:
    """Run the acting weights on binned features, [F]. The outputs are at the end of the network's activations."""
    network = q_net.network
    n_inputs = network.sizes[0]
    n_units = network.sizes[1]
    first_layer = network.preactivations[n_inputs : n_inputs + n_units]

    table_row = q_net.table[q_net.table_offset[0] + obs[0]]
    for k in range(n_units):
        first_layer[k] = table_row[k]
    for feature in range(1, obs.size):
        table_row = q_net.table[q_net.table_offset[feature] + obs[feature]]
        for k in range(n_units):
            first_layer[k] += table_row[k]

    swish(network.preactivations, network.activations, n_inputs, n_units)
    forward_from(network.sizes, network.acting_weights, network.preactivations, network.activations, 1)


@inlined
def forward_training(q_net: QNetwork, obs: Array) -> None:
    """Run the training weights on binned features, [F], which are scaled to the range from 0 to 1."""
    network = q_net.network
    for feature in range(obs.size):
        value = obs[feature] / (q_net.n_bins[feature] - 1)
        network.preactivations[feature] = value
        network.activations[feature] = value

    forward_from(network.sizes, network.training_weights, network.preactivations, network.activations, 0)


@inlined
def greedy_action(network: Network) -> int:
    """Return the action with the highest output of the last forward pass. Ties go to the faster device."""
    q_values = network.activations[first_output(network) :]
    best = 0
    for action in range(1, q_values.size):
        if q_values[action] > q_values[best]:
            best = action
    return best


@kernel
def dqn_step(
    q_net: QNetwork, buffer: ReplayBuffer, gamma: float, learning_rate: float, batch_size: int, rng: KernelRng
) -> float:
    """Take one gradient step on a batch of transitions, and return half the mean squared TD error before it."""
    network = q_net.network
    outputs_begin = first_output(network)

    loss = 0.0
    for _ in range(batch_size):
        i = sample_transition(buffer, rng)
        action = buffer.action[i]

        forward_acting(q_net, buffer.next_obs[i])
        target = buffer.reward[i] + gamma * network.activations[outputs_begin + greedy_action(network)]

        forward_training(q_net, buffer.obs[i])
        td_error = network.activations[outputs_begin + action] - target
        loss += 0.5 * td_error * td_error

        network.deltas[outputs_begin + action] = td_error / batch_size
        backward(network, action, action + 1)

    adam_step(network, learning_rate)
    return loss / batch_size


def serve_and_train(
    latencies: Array, n_served: int, period: int, serve: Callable[[Array], None], train: Callable[[], None]
) -> None:
    """Serve the next requests, and train after every `period` requests of the agent's life.

    Args:
        latencies: receives the latency of each request.
        n_served: how many requests the agent has served before.
        period: the requests between two calls of `train`.
        serve: serves as many requests as the part of `latencies` that it is given has room for.
        train: runs one round of training.
    """
    while len(latencies) > 0:
        chunk_size = min(period - n_served % period, len(latencies))
        serve(latencies[:chunk_size])
        latencies = latencies[chunk_size:]

        n_served += chunk_size
        if n_served % period == 0:
            train()
