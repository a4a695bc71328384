"""Deep Q-learning on binned features inside kernels, shared by Sibyl and Harmonia.

An agent has acting weights and training weights. The training weights learn from batches of the replay buffer, with the
acting weights as their target network. After each period, the acting weights are replaced by the training weights
(Sibyl, ISCA 2022, section 6: two networks, two threads).
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.jit import by_address, kernel
from allocenv.jit.random import KernelRng
from allocenv.problems.storage.solvers.mlp import (
    MLP,
    adam_step,
    backward,
    first_output,
    forward_from,
    new_network,
    swish,
)
from allocenv.problems.storage.solvers.replay_buffer import ReplayBuffer, sample_transition

MAX_RETURN = 1.0  # both agents scale their rewards so that no return is higher


@dataclass(frozen=True)
class Hyperparameters:
    """The settings of one Q-learning agent."""

    hidden_sizes: tuple[int, ...]
    gamma: float
    learning_rate: float
    epsilon: float = 0.001  # the probability of a random action
    batch_size: int = 128
    buffer_size: int = 1000  # transitions
    train_period: int = 1000  # requests between training rounds
    gradient_steps: int = 8  # gradient steps per round


@by_address
class QNetwork(NamedTuple):
    """A network on F binned features, with H units in its first hidden layer.

    The inputs take few values, so the first layer of the acting weights is tabulated: it is a sum of F table rows.
    """

    network: MLP
    n_bins: LongArray  # [F]
    table: Array  # [sum(n_bins), H]  each feature bin's contribution to the first layer
    table_offset: LongArray  # [F]  the first row of each feature


def new_q_network(
    n_bins: LongArray, hidden_sizes: tuple[int, ...], n_outputs: int, rng: np.random.Generator
) -> QNetwork:
    """Return a randomly initialised Q-network. `n_bins` [F] is the number of bins per feature."""
    sizes = np.array([len(n_bins), *hidden_sizes, n_outputs], np.int64)
    q_net = QNetwork(
        network=new_network(sizes, rng),
        n_bins=n_bins,
        table=np.zeros((int(n_bins.sum()), hidden_sizes[0])),
        table_offset=np.cumsum(n_bins) - n_bins,
    )
    update_acting_weights(q_net)
    return q_net


def set_weights(q_net: QNetwork, weights: Array) -> None:
    """Replace both the training weights and the acting weights."""
    q_net.network.training_weights[:] = weights
    update_acting_weights(q_net)


@kernel
def update_acting_weights(q_net: QNetwork) -> None:
    """Copy the training weights to the acting weights, and tabulate their first layer."""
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
                bias = weights[n_features * n_units + k] if feature == 0 else 0.0  # add the bias only once
                q_net.table[table_row, k] = bias + value * weights[feature * n_units + k]


@kernel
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


@kernel
def forward_training(q_net: QNetwork, obs: Array) -> None:
    """Run the training weights on binned features, [F], after scaling them to [0, 1]."""
    network = q_net.network
    for feature in range(obs.size):
        value = obs[feature] / (q_net.n_bins[feature] - 1)
        network.preactivations[feature] = value
        network.activations[feature] = value

    forward_from(network.sizes, network.training_weights, network.preactivations, network.activations, 0)


@kernel
def greedy_action(network: MLP) -> int:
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
    latencies: Array, n_served: int, period: int, serve_fn: Callable[[Array], None], train_fn: Callable[[], None]
) -> None:
    """Serve the next requests, and train whenever the agent's total request count reaches a multiple of `period`.

    Args:
        latencies: the output array, with one entry per request to serve.
        n_served: the number of requests the agent has served so far.
        period: the number of requests between training rounds.
        serve_fn: serves one request per entry of the given slice of `latencies`.
        train_fn: runs one training round.
    """
    while len(latencies) > 0:
        chunk_size = min(period - n_served % period, len(latencies))
        serve_fn(latencies[:chunk_size])
        latencies = latencies[chunk_size:]

        n_served += chunk_size
        if n_served % period == 0:
            train_fn()
