"""Projection onto the atoms, and the loss of categorical Q-learning."""

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from allocenv.jit.random import make_rng
from allocenv.problems.storage.solvers.binned_features import sibyl_bin_counts
from allocenv.problems.storage.solvers.c51 import N_ATOMS, Distributions, c51_step, expected_return, project
from allocenv.problems.storage.solvers.q_learning import forward_acting, new_q_network, update_acting_weights
from allocenv.problems.storage.solvers.replay_buffer import empty_buffer
from tests.reference.sibyl_reference import perceptron, split_layers

N_ACTIONS = 2
N_FEATURES = 6
HIDDEN_SIZES = (20, 30)
MAX_RETURN = 1.0
ATOM_VALUES = np.linspace(0, MAX_RETURN, N_ATOMS)


def make_network(seed):
    return new_q_network(sibyl_bin_counts(N_ACTIONS), HIDDEN_SIZES, N_ACTIONS * N_ATOMS, np.random.default_rng(seed))


def reference_projection(reward, gamma, probabilities):
    """Give each atom a hat function of its distance to every shifted atom (Bellemare et al. 2017, equation 7)."""
    shifted = np.clip(reward + gamma * ATOM_VALUES, 0, MAX_RETURN)
    spacing = MAX_RETURN / (N_ATOMS - 1)
    hats = np.clip(1 - np.abs(shifted[None, :] - ATOM_VALUES[:, None]) / spacing, 0, 1)
    return hats @ probabilities


def reference_loss(q_net, buffer, gamma):
    """Return the cross-entropy of the buffer's first transition, and its gradient by autograd."""
    weights = torch.tensor(q_net.network.training_weights, requires_grad=True)
    layers = split_layers(q_net.network.sizes, weights)

    def logits(bins):
        inputs = torch.tensor(bins / (q_net.n_bins - 1))
        return perceptron(layers, inputs, torch.nn.functional.silu).reshape(N_ACTIONS, N_ATOMS)

    next_probabilities = torch.softmax(logits(buffer.next_obs[0]), dim=1).detach().numpy()
    best_action = (next_probabilities @ ATOM_VALUES).argmax()
    target = torch.tensor(reference_projection(buffer.reward[0], gamma, next_probabilities[best_action]))

    loss = -(target * torch.log_softmax(logits(buffer.obs[0])[int(buffer.action[0])], dim=0)).sum()
    loss.backward()
    return loss.item(), weights.grad.numpy()


@given(reward=st.floats(-2, 2), gamma=st.floats(0, 0.99), seed=st.integers(0, 1000))
def test_the_projection_matches_the_reference(reward, gamma, seed):
    probabilities = np.random.default_rng(seed).dirichlet(np.ones(N_ATOMS))
    projected = np.zeros(N_ATOMS)

    project(reward, gamma, MAX_RETURN, probabilities, projected)

    assert np.allclose(projected, reference_projection(reward, gamma, probabilities), atol=1e-9)
    assert projected.sum() == pytest.approx(1)


def test_the_expected_return_is_a_fraction_of_the_highest_return():
    uniform_logits = np.zeros(N_ATOMS)
    peaked_logits = np.zeros(N_ATOMS)
    peaked_logits[20] = 100.0
    scratch = np.zeros(N_ATOMS)

    assert expected_return(peaked_logits, 0, scratch) == pytest.approx(20 / 50)
    assert expected_return(uniform_logits, 0, scratch) == pytest.approx(0.5)


def test_a_step_descends_the_gradient_of_the_cross_entropy():
    """Adam's first step is the learning rate times the sign of the gradient."""
    gamma = 0.9
    learning_rate = 1e-3
    batch_size = 4

    buffer = empty_buffer(capacity=2, n_features=N_FEATURES)  # holds the same transition twice
    buffer.obs[:] = [1, 1, 30, 10, 0, 1]
    buffer.next_obs[:] = [2, 0, 5, 40, 0, 0]
    buffer.action[:] = 1
    buffer.reward[:] = 0.05
    buffer.n_added[0] = 2

    q_net = make_network(seed=1)
    initial_weights = q_net.network.training_weights.copy()
    expected_loss, gradient = reference_loss(q_net, buffer, gamma)

    loss = c51_step(q_net, buffer, Distributions.zeros(), gamma, MAX_RETURN, learning_rate, batch_size, make_rng(0))

    descent = initial_weights - q_net.network.training_weights
    is_large = np.abs(gradient) > 1e-5  # far above Adam's epsilon
    assert loss == pytest.approx(expected_loss)
    assert np.allclose(descent[is_large], learning_rate * np.sign(gradient[is_large]), atol=2e-6)


def test_with_gamma_zero_each_action_learns_its_reward():
    gamma = 0.0
    learning_rate = 5e-3
    batch_size = 32
    rewards = np.array([0.2, 0.6])

    buffer = empty_buffer(capacity=100, n_features=N_FEATURES)
    buffer.action[:] = np.arange(100) % N_ACTIONS
    buffer.reward[:] = rewards[buffer.action]
    buffer.n_added[0] = 100

    q_net = make_network(seed=0)
    distributions = Distributions.zeros()
    rng = make_rng(0)
    for _ in range(300):
        c51_step(q_net, buffer, distributions, gamma, MAX_RETURN, learning_rate, batch_size, rng)

    update_acting_weights(q_net)
    forward_acting(q_net, buffer.obs[0])
    logits = q_net.network.activations[-N_ACTIONS * N_ATOMS :]
    returns = [expected_return(logits, action * N_ATOMS, distributions.predicted) for action in range(N_ACTIONS)]
    assert returns == pytest.approx(rewards, abs=0.02)
