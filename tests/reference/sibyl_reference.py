"""Sibyl's features, network and reward, one request at a time. Written from the paper, with NumPy matrices."""

from itertools import pairwise

import numpy as np

N_ATOMS = 51
LAST_SHORT_BIN = 7  # of the request's size and of a device's free space
LAST_LONG_BIN = 63  # of the access interval and of the access count
PENALTY_PER_EVICTION_US = 0.001


def long_bin(value):
    """Return the bin of a count. Bins are exact below 8, and then there are four for each power of two."""
    if value < 8:
        return int(value)

    shift = int(np.log2(value)) - 2
    return min(4 * shift + int(value) // 2**shift, LAST_LONG_BIN)


def split_layers(sizes, weights):
    """Return the (matrix, bias) of each layer, as views of a flat NumPy array or tensor of weights."""
    layers = []
    start = 0
    for n_inputs, n_outputs in pairwise(sizes):
        bias_start = start + n_inputs * n_outputs
        end = bias_start + n_outputs
        layers.append((weights[start:bias_start].reshape(n_inputs, n_outputs), weights[bias_start:end]))
        start = end
    return layers


def swish(values):
    return values / (1 + np.exp(-values))


def perceptron(layers, inputs, activation=swish):
    """Return the outputs of a multilayer perceptron whose last layer is linear."""
    *hidden_layers, (output_matrix, output_bias) = layers

    values = inputs
    for matrix, bias in hidden_layers:
        values = activation(values @ matrix + bias)
    return values @ output_matrix + output_bias


class SlowSibyl:
    """Sibyl with fixed weights. It keeps its own record of the accesses."""

    def __init__(self, sizes, weights, n_bins):
        self.layers = split_layers(sizes, weights)
        self.n_bins = n_bins
        self.n_accesses = {}
        self.last_access = {}

    def observe(self, requests, index, capacities, device_of):
        """Return the binned features of a request, and record its accesses."""
        first_page = int(requests.first_page[index])
        n_pages = int(requests.n_pages[index])

        free_bins = []
        for device, capacity in enumerate(capacities[:-1]):
            n_free = capacity - int((device_of == device).sum())
            free_bins.append(min(8 * n_free // capacity, LAST_SHORT_BIN))

        bins = [
            min(int(np.log2(n_pages)), LAST_SHORT_BIN),
            int(requests.is_write[index]),
            long_bin(index - self.last_access[first_page]) if first_page in self.last_access else LAST_LONG_BIN,
            long_bin(self.n_accesses.get(first_page, 0)),
            *free_bins,
            int(device_of[first_page]),
        ]

        for page in range(first_page, first_page + n_pages):
            self.n_accesses[page] = self.n_accesses.get(page, 0) + 1
            self.last_access[page] = index
        return bins

    def values(self, bins):
        """Return the expected return of each device, as a fraction of the highest possible return."""
        logits = perceptron(self.layers, np.array(bins) / (self.n_bins - 1))
        weights = np.exp(logits.reshape(-1, N_ATOMS))
        return weights @ np.linspace(0, 1, N_ATOMS) / weights.sum(axis=1)


def reward(latency_us, has_evicted, eviction_us, fast_read_us, gamma):
    """Return 1 / latency, less a penalty for evictions. It is scaled so that the fastest read earns 1 - gamma."""
    unscaled = 1 / latency_us
    if has_evicted:
        unscaled = max(0, unscaled - PENALTY_PER_EVICTION_US * eviction_us)
    return (1 - gamma) * fast_read_us * unscaled
