"""Categorical Q-learning (C51) inside kernels. The network has N_ATOMS logits for each action.

The atoms are evenly spaced returns from 0 to `max_return`.

Source: Bellemare et al., "A Distributional Perspective on Reinforcement Learning", ICML 2017, algorithm 1.
"""

from math import log
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.jit import by_address, kernel
from allocenv.jit.random import KernelRng
from allocenv.problems.storage.solvers.mlp import MLP, adam_step, backward, fast_exp, first_output
from allocenv.problems.storage.solvers.q_learning import QNetwork, forward_acting, forward_training
from allocenv.problems.storage.solvers.replay_buffer import ReplayBuffer, sample_transition

N_ATOMS = 51
MIN_PROBABILITY = 1e-30  # keeps the logarithm finite


@by_address
class Distributions(NamedTuple):
    """Buffers for distributions over the atoms."""

    predicted: Array  # [N_ATOMS]  the return distribution of the action taken
    target: Array  # [N_ATOMS]  the projected Bellman target
    next_state: Array  # [N_ATOMS]  the return distribution of the greedy action in the next state
    scratch: Array  # [N_ATOMS]  working space for `greedy_c51_action`

    @classmethod
    def zeros(cls) -> Distributions:
        return cls(np.zeros(N_ATOMS), np.zeros(N_ATOMS), np.zeros(N_ATOMS), np.zeros(N_ATOMS))


@kernel
def expected_return(activations: Array, begin: int, scratch: Array) -> float:
    """Return the expected return, as a fraction of `max_return`, of the action whose logits start at `begin`."""
    logits = activations[begin : begin + N_ATOMS]
    for k in range(N_ATOMS):
        scratch[k] = fast_exp(logits[k])

    total = 0.0
    weighted_total = 0.0
    for k in range(N_ATOMS):
        total += scratch[k]
        weighted_total += k * scratch[k]
    return weighted_total / (total * (N_ATOMS - 1))


@kernel
def greedy_c51_action(network: MLP, scratch: Array) -> int:
    """Return the action with the highest expected return in the last forward pass. Ties go to the faster device."""
    outputs_begin = first_output(network)
    n_actions = (network.activations.size - outputs_begin) // N_ATOMS

    best_action = 0
    best_return = -1.0
    for action in range(n_actions):
        value = expected_return(network.activations, outputs_begin + action * N_ATOMS, scratch)
        if value > best_return:
            best_action = action
            best_return = value
    return best_action


@kernel
def _softmax(activations: Array, begin: int, out: Array) -> None:
    """Write the softmax of the logits that start at `begin`. They stay far below the limit of `fast_exp`."""
    logits = activations[begin : begin + N_ATOMS]
    for k in range(N_ATOMS):
        out[k] = fast_exp(logits[k])

    total = 0.0
    for k in range(N_ATOMS):
        total += out[k]
    for k in range(N_ATOMS):
        out[k] /= total


@kernel
def project(reward: float, gamma: float, max_return: float, probabilities: Array, out: Array) -> None:
    """Project the distribution of `reward + gamma * return` onto the atoms, given the return's `probabilities`."""
    for k in range(N_ATOMS):
        out[k] = 0.0

    spacing = max_return / (N_ATOMS - 1)
    for k in range(N_ATOMS):
        position = min(max((reward + gamma * k * spacing) / spacing, 0.0), N_ATOMS - 1.0)
        lower_atom = int(position)
        upper_weight = position - lower_atom

        out[lower_atom] += (1.0 - upper_weight) * probabilities[k]
        if upper_weight > 0.0:
            out[lower_atom + 1] += upper_weight * probabilities[k]


@kernel
def c51_step(
    q_net: QNetwork,
    buffer: ReplayBuffer,
    distributions: Distributions,
    gamma: float,
    max_return: float,
    learning_rate: float,
    batch_size: int,
    rng: KernelRng,
) -> float:
    """Take one gradient step on a batch of transitions, and return the mean cross-entropy before it."""
    network = q_net.network
    outputs_begin = first_output(network)
    predicted, target, next_state, scratch = distributions

    loss = 0.0
    for _ in range(batch_size):
        i = sample_transition(buffer, rng)

        forward_acting(q_net, buffer.next_obs[i])
        next_action = greedy_c51_action(network, scratch)
        _softmax(network.activations, outputs_begin + next_action * N_ATOMS, next_state)
        project(buffer.reward[i], gamma, max_return, next_state, target)

        forward_training(q_net, buffer.obs[i])
        first_logit = buffer.action[i] * N_ATOMS
        _softmax(network.activations, outputs_begin + first_logit, predicted)

        for k in range(N_ATOMS):
            loss -= target[k] * log(predicted[k] + MIN_PROBABILITY)
            network.deltas[outputs_begin + first_logit + k] = (predicted[k] - target[k]) / batch_size
        backward(network, first_logit, first_logit + N_ATOMS)

    adam_step(network, learning_rate)
    return loss / batch_size
