"""Projection onto the atoms, and the loss of categorical Q-learning."""

from itertools import pairwise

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


def slow_projection(reward, gamma, highest, probabilities):
    """Each atom gets the hat function of its distance from every shifted value (Bellemare et al. 2017, eq. 7)."""
    values = np.linspace(0, highest, N_ATOMS)
    shifted = np.clip(reward + gamma * values, 0, highest)
    step = highest / (N_ATOMS - 1)
    hats = np.clip(1 - np.abs(shifted[None, :] - values[:, None]) / step, 0, 1)
    return hats @ probabilities


@given(st.floats(-2, 2), st.floats(0, 0.99), st.integers(0, 1000))
def test_projection_is_the_obvious_one(reward, gamma, seed):
    atoms = Distributions.zeros()
    atoms.predicted[:] = np.random.default_rng(seed).dirichlet(np.ones(N_ATOMS))
    project(reward, gamma, 1.0, atoms.predicted, atoms.target)
    assert np.allclose(atoms.target, slow_projection(reward, gamma, 1.0, atoms.predicted), atol=1e-9)
    assert atoms.target.sum() == pytest.approx(1)


def test_expectation_is_a_share_of_the_highest_return():
    # nearly all of the probability on atom 20 of 0..50
    logits = np.zeros(N_ATOMS)
    logits[20] = 100.0
    assert expected_return(logits, 0, np.zeros(N_ATOMS)) == pytest.approx(20 / 50)
    assert expected_return(np.zeros(N_ATOMS), 0, np.zeros(N_ATOMS)) == pytest.approx(0.5)


def test_a_step_goes_down_the_gradient_of_the_cross_entropy():
    """Adam's first step is rate * sign(gradient): the signs are those of autograd, on a buffer of one experience."""
    q_net = new_q_network(sibyl_bin_counts(2), (20, 30), 2 * N_ATOMS, np.random.default_rng(1))
    buffer, atoms = empty_buffer(2, 6), Distributions.zeros()
    buffer.obs[:], buffer.next_obs[:] = [1, 1, 30, 10, 0, 1], [2, 0, 5, 40, 0, 0]
    buffer.action[:], buffer.reward[:], buffer.n_added[0] = 1, 0.05, 2
    before = q_net.network.training_weights.copy()
    loss = c51_step(q_net, buffer, atoms, 0.9, 1.0, 1e-3, 4, make_rng(0))

    weights = torch.tensor(before, requires_grad=True)

    def logits(bins):
        h, w = torch.tensor(bins / (q_net.n_bins - 1)), 0
        for n_in, n_out in pairwise(q_net.network.sizes):
            matrix = weights[w : w + n_in * n_out].reshape(n_in, n_out)
            h = h @ matrix + weights[w + n_in * n_out : w + (n_in + 1) * n_out]
            h = torch.nn.functional.silu(h) if n_out != 2 * N_ATOMS else h
            w += (n_in + 1) * n_out
        return h.reshape(2, N_ATOMS)

    probabilities = torch.softmax(logits(buffer.next_obs[0]), 1).detach().numpy()
    best = (probabilities @ np.linspace(0, 1, N_ATOMS)).argmax()
    target = torch.tensor(slow_projection(0.05, 0.9, 1.0, probabilities[best]))
    expected_loss = -(target * torch.log_softmax(logits(buffer.obs[0])[1], 0)).sum()
    expected_loss.backward()
    assert loss == pytest.approx(expected_loss.item())
    gradient = weights.grad.numpy()
    clear = np.abs(gradient) > 1e-5  # far above Adam's epsilon
    assert np.allclose((before - q_net.network.training_weights)[clear], 1e-3 * np.sign(gradient[clear]), atol=2e-6)


def test_learning_reaches_the_reward_of_each_action():
    """Without a future (gamma 0) the expected return of an action becomes its reward."""
    q_net = new_q_network(sibyl_bin_counts(2), (20, 30), 2 * N_ATOMS, np.random.default_rng(0))
    buffer, atoms, random = empty_buffer(100, 6), Distributions.zeros(), make_rng(0)
    buffer.action[:] = np.arange(100) % 2
    buffer.reward[:] = np.where(buffer.action == 0, 0.2, 0.6)
    buffer.n_added[0] = 100
    for _ in range(300):
        c51_step(q_net, buffer, atoms, 0.0, 1.0, 5e-3, 32, random)
    update_acting_weights(q_net)
    forward_acting(q_net, buffer.obs[0])
    begin = len(q_net.network.activations) - 2 * N_ATOMS
    found = [expected_return(q_net.network.activations, begin + a * N_ATOMS, atoms.predicted) for a in (0, 1)]
    assert found == pytest.approx([0.2, 0.6], abs=0.02)
