"""The compiled perceptron and its optimiser agree with PyTorch's."""

import numpy as np
import pytest
import torch

from allocenv.problems.storage.solvers.mlp import (
    adam_step,
    backward,
    fast_exp,
    forward_from,
    glorot_weights,
    new_network,
)
from tests.reference.sibyl_reference import perceptron, split_layers


@pytest.mark.parametrize("sizes", [(7, 10, 2), (6, 20, 30, 102), (3, 4)])
def test_outputs_and_gradients_match_autograd(sizes):
    rng = np.random.default_rng(len(sizes))
    sizes = np.array(sizes, np.int64)
    n_inputs, *_, n_outputs = sizes

    weights = glorot_weights(sizes, rng)
    weights += 0.1 * rng.standard_normal(weights.size)  # so that the biases are not zero
    inputs = rng.standard_normal(n_inputs)
    network = new_network(sizes, rng)._replace(training_weights=weights)

    # The loss is linear in a slice of the outputs, and ignores the others.
    in_loss = slice(1, min(3, n_outputs))
    slopes = rng.standard_normal(in_loss.stop - in_loss.start)

    torch_weights = torch.tensor(weights, requires_grad=True)
    torch_outputs = perceptron(split_layers(sizes, torch_weights), torch.tensor(inputs), torch.nn.functional.silu)
    (torch_outputs[in_loss] @ torch.tensor(slopes)).backward()

    network.preactivations[:n_inputs] = inputs
    network.activations[:n_inputs] = inputs
    forward_from(sizes, weights, network.preactivations, network.activations, 0)
    assert np.allclose(network.activations[-n_outputs:], torch_outputs.detach().numpy(), atol=1e-9)

    network.deltas[-n_outputs:][in_loss] = slopes
    backward(network, in_loss.start, in_loss.stop)
    assert np.allclose(network.gradient, torch_weights.grad.numpy(), atol=1e-9)


@pytest.mark.slow
def test_adam_matches_torch():
    learning_rate = 0.01
    rng = np.random.default_rng(0)
    weights = rng.standard_normal(5)
    network = new_network(np.array([4, 1]), rng)._replace(training_weights=weights.copy())
    torch_weights = torch.tensor(weights, requires_grad=True)
    optimizer = torch.optim.Adam([torch_weights], lr=learning_rate)

    for gradient in rng.standard_normal((20, len(weights))):
        torch_weights.grad = torch.tensor(gradient)
        optimizer.step()

        network.gradient[:] = gradient
        adam_step(network, learning_rate)
        assert not network.gradient.any()

    assert np.allclose(network.training_weights, torch_weights.detach().numpy(), atol=1e-7)


def test_the_fast_exponential_is_accurate_to_eleven_digits():
    exponents = np.linspace(-600, 600, 10_001)

    assert np.allclose([fast_exp(exponent) for exponent in exponents], np.exp(exponents), rtol=2e-11, atol=0)


def test_the_fast_exponential_does_not_overflow():
    assert np.isfinite([fast_exp(-1e9), fast_exp(1e9)]).all()
