"""A multilayer perceptron with swish activations and an Adam optimiser, for use inside kernels.

Everything lives in flat arrays. The weights are stored layer by layer: the [inputs, outputs] matrix in row-major
order, then the biases. Per-unit arrays begin with the inputs and end with the outputs. The last layer is linear.
"""

from itertools import pairwise
from math import sqrt
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.jit import by_address, kernel

# Adam's default hyperparameters (Kingma and Ba 2015).
ADAM_BETA1 = 0.9
ADAM_BETA2 = 0.999
ADAM_EPSILON = 1e-8

LOG2_E = 1.4426950408889634
LN_2 = 0.6931471805599453
MAX_EXPONENT = 690.0
ROUNDING_SHIFT = 1.5 * 2.0**52  # adding it rounds a float64 to an integer, which is then in its lowest bits
EXPONENT_BIAS = 1023  # the IEEE 754 bias for float64
MANTISSA_BITS = 52


@by_address
class MLP(NamedTuple):
    """An MLP with two sets of W weights, and buffers for its U units."""

    sizes: LongArray  # [layers + 1]  inputs, hidden units, outputs
    training_weights: Array  # [W]  updated by every Adam step
    acting_weights: Array  # [W]  used for decisions; the owner updates them from the training weights
    gradient: Array  # [W]
    first_moment: Array  # [W]  Adam's moment estimates
    second_moment: Array  # [W]
    n_steps: LongArray  # [1]  the number of Adam steps taken
    preactivations: Array  # [U]
    activations: Array  # [U]
    deltas: Array  # [U]  the gradient of the loss with respect to the preactivations


def new_network(sizes: LongArray, rng: np.random.Generator) -> MLP:
    """Return a randomly initialised network whose acting weights equal its training weights."""
    weights = glorot_weights(sizes, rng)
    n_units = int(sizes.sum())
    return MLP(
        sizes=sizes,
        training_weights=weights,
        acting_weights=weights.copy(),
        gradient=np.zeros_like(weights),
        first_moment=np.zeros_like(weights),
        second_moment=np.zeros_like(weights),
        n_steps=np.zeros(1, np.int64),
        preactivations=np.zeros(n_units),
        activations=np.zeros(n_units),
        deltas=np.zeros(n_units),
    )


def glorot_weights(sizes: LongArray, rng: np.random.Generator) -> Array:
    """Return uniformly random weights [W] (Glorot and Bengio 2010), with zero biases."""
    parts: list[Array] = []
    for n_in, n_out in pairwise(sizes.tolist()):
        bound = np.sqrt(6 / (n_in + n_out))
        parts.append(rng.uniform(-bound, bound, n_in * n_out))
        parts.append(np.zeros(n_out))
    return np.concatenate(parts)


def set_constant_output(network: MLP, value: float) -> None:
    """Set the last layer of the training weights so that every output has this value, whatever the input."""
    n_hidden, n_outputs = network.sizes[-2:]
    network.training_weights[-(n_hidden + 1) * n_outputs :] = 0.0
    network.training_weights[-n_outputs:] = value


@kernel
def fast_exp(x: float) -> float:
    """Return e**x to 11 digits, with x clipped to ±690. Unlike `math.exp`, it can be vectorised in a loop."""
    # e**x = 2**n * e**r, where n is a whole number and |r| <= ln(2) / 2.
    x = min(max(x, -MAX_EXPONENT), MAX_EXPONENT)
    shifted_n = x * LOG2_E + ROUNDING_SHIFT
    r = x - (shifted_n - ROUNDING_SHIFT) * LN_2

    # e**r by its Taylor series.
    tail = 1 / 120 + r * (1 / 720 + r * (1 / 5040 + r * (1 / 40320 + r / 362880)))
    exp_r = 1.0 + r * (1.0 + r * (1 / 2 + r * (1 / 6 + r * (1 / 24 + r * tail))))

    # 2**n by writing n into the exponent of a float64.
    bits = (np.float64(shifted_n).view(np.int64) + EXPONENT_BIAS) << MANTISSA_BITS
    return float(np.int64(bits).view(np.float64) * exp_r)


@kernel
def swish(preactivations: Array, activations: Array, begin: int, n_units: int) -> None:
    """Apply z * sigmoid(z) (Ramachandran et al. 2017) to `n_units` units, starting at `begin`."""
    z = preactivations[begin : begin + n_units]
    out = activations[begin : begin + n_units]
    for k in range(n_units):
        out[k] = z[k] / (1.0 + fast_exp(-z[k]))


@kernel
def _affine(weights: Array, inputs: Array, out: Array) -> None:
    """Compute the preactivations of one layer from its own weights and inputs."""
    n_in = inputs.size
    n_out = out.size

    biases = weights[n_in * n_out :]
    for k in range(n_out):
        out[k] = biases[k]

    for j in range(n_in):
        value = inputs[j]
        matrix_row = weights[j * n_out : (j + 1) * n_out]
        for k in range(n_out):
            out[k] += value * matrix_row[k]


@kernel
def forward_from(sizes: LongArray, weights: Array, preactivations: Array, activations: Array, first_layer: int) -> None:
    """Run the layers from `first_layer` onwards. That layer's inputs must already be in `activations`."""
    last_layer = sizes.size - 2
    weights_begin = 0
    inputs_begin = 0

    for layer in range(last_layer + 1):
        n_in = sizes[layer]
        n_out = sizes[layer + 1]
        outputs_begin = inputs_begin + n_in

        if layer >= first_layer:
            outputs = preactivations[outputs_begin : outputs_begin + n_out]
            _affine(weights[weights_begin:], activations[inputs_begin:outputs_begin], outputs)
            if layer < last_layer:
                swish(preactivations, activations, outputs_begin, n_out)
            else:
                for k in range(n_out):
                    activations[outputs_begin + k] = outputs[k]

        weights_begin += (n_in + 1) * n_out
        inputs_begin = outputs_begin


@kernel
def forward(network: MLP, inputs: Array) -> None:
    """Run the training weights on these inputs. The outputs are at the end of the network's activations."""
    for j in range(inputs.size):
        network.activations[j] = inputs[j]
    forward_from(network.sizes, network.training_weights, network.preactivations, network.activations, 0)


@kernel
def first_output(network: MLP) -> int:
    """Return the index of the first output in the per-unit arrays."""
    n_outputs: int = network.sizes[network.sizes.size - 1]
    return network.activations.size - n_outputs


@kernel
def backward(network: MLP, lo: int, hi: int) -> None:
    """Add the gradient of a loss to `network.gradient`, after a forward pass with the training weights.

    The loss depends only on the outputs `lo <= output < hi`. The caller has written their `deltas`.
    """
    sizes = network.sizes
    weights = network.training_weights
    gradient = network.gradient
    deltas = network.deltas

    last_layer = sizes.size - 2
    weights_begin = weights.size
    outputs_begin = first_output(network)

    for layer in range(last_layer, -1, -1):
        n_in = sizes[layer]
        n_out = sizes[layer + 1]
        weights_begin -= (n_in + 1) * n_out
        inputs_begin = outputs_begin - n_in
        begin = lo if layer == last_layer else 0
        end = hi if layer == last_layer else n_out

        # The gradient of the biases
        biases_begin = weights_begin + n_in * n_out
        for k in range(begin, end):
            gradient[biases_begin + k] += deltas[outputs_begin + k]

        # For each input: the gradient of its weights, and its delta for the layer below
        output_deltas = deltas[outputs_begin + begin : outputs_begin + end]
        for j in range(n_in):
            row_begin = weights_begin + j * n_out
            row_gradient = gradient[row_begin + begin : row_begin + end]
            row_weights = weights[row_begin + begin : row_begin + end]

            activation = network.activations[inputs_begin + j]
            for k in range(end - begin):
                row_gradient[k] += activation * output_deltas[k]

            weighted_deltas = 0.0
            for k in range(end - begin):
                weighted_deltas += row_weights[k] * output_deltas[k]

            # The derivative of swish is sigmoid * (1 + z * (1 - sigmoid)).
            z = network.preactivations[inputs_begin + j]
            sigmoid = 1.0 / (1.0 + fast_exp(-z))
            deltas[inputs_begin + j] = weighted_deltas * sigmoid * (1.0 + z * (1.0 - sigmoid))

        outputs_begin = inputs_begin


@kernel
def adam_step(network: MLP, learning_rate: float) -> None:
    """Apply one Adam step to the training weights, and clear the gradient."""
    weights = network.training_weights
    gradient = network.gradient
    first_moment = network.first_moment
    second_moment = network.second_moment

    network.n_steps[0] += 1
    step_size = learning_rate / (1.0 - ADAM_BETA1 ** network.n_steps[0])
    bias_correction = sqrt(1.0 - ADAM_BETA2 ** network.n_steps[0])

    for i in range(weights.size):
        first_moment[i] += (1.0 - ADAM_BETA1) * (gradient[i] - first_moment[i])
        second_moment[i] += (1.0 - ADAM_BETA2) * (gradient[i] * gradient[i] - second_moment[i])
        weights[i] -= step_size * first_moment[i] / (sqrt(second_moment[i]) / bias_correction + ADAM_EPSILON)
        gradient[i] = 0.0
