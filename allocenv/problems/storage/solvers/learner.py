"""Small networks in compiled code, and what Sibyl and Harmonia share: observations, learning and replay memory.

A network is a multilayer perceptron with swish over flat arrays. Its weights are stored layer by layer: a layer's
matrix by input and then output, then its biases. `z` holds the pre-activations of every layer and `h` the activations;
both begin with the inputs. The last layer is linear.

An agent has an acting network and a training copy. The copy learns from batches of the replay memory, with the acting
network as its target network. Every period the acting network takes over the copy's weights (Sibyl, ISCA 2022, section
6: two networks, two threads). Inputs are binned, so the first layer of the acting network is a sum of table rows.
"""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise
from math import sqrt
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import inlined, kernel
from allocenv.jit.random import next_bits
from allocenv.problems.storage.state import NEVER

if TYPE_CHECKING:
    from allocenv.problems.storage.simulation import Simulation

BETA_MEAN, BETA_SQUARE, EPSILON = 0.9, 0.999, 1e-8  # Adam (Kingma and Ba 2015), default values

LOG2_E, LN_2 = 1.4426950408889634, 0.6931471805599453
ROUND = 1.5 * 2.0**52  # adding it rounds a float to an integer, held in its lowest bits


def glorot(sizes: LongArray, rng: np.random.Generator) -> Array:
    """Return random uniform weights [W] (Glorot and Bengio 2010), with zero biases."""
    parts = []
    for n_in, n_out in pairwise(sizes):
        bound = np.sqrt(6 / (n_in + n_out))
        parts += [rng.uniform(-bound, bound, n_in * n_out), np.zeros(n_out)]
    return np.concatenate(parts)


def training_arrays(sizes: LongArray, rng: np.random.Generator) -> dict[str, Any]:
    """Return a network with random weights, and the buffers of its passes and of Adam: field -> array."""
    weights = glorot(sizes, rng)
    return {
        "sizes": sizes,
        "training": weights,
        **{name: np.zeros_like(weights) for name in ("acting", "gradient", "mean", "square")},
        "steps": np.zeros(1, np.int64),
        **{name: np.zeros(int(sizes.sum())) for name in ("z", "h", "delta")},
    }


@inlined
def exponential(x):
    """Return e**x to 11 digits, for x clipped to -690..690.

    Unlike `math.exp`, a loop over it compiles to vector instructions.
    """
    x = min(max(x, -690.0), 690.0)
    shifted = x * LOG2_E + ROUND
    r = x - (shifted - ROUND) * LN_2  # |r| <= ln(2) / 2: Taylor
    high = 1 / 120 + r * (1 / 720 + r * (1 / 5040 + r * (1 / 40320 + r / 362880)))
    bits = (np.float64(shifted).view(np.int64) + 1023) << 52
    return np.int64(bits).view(np.float64) * (1.0 + r * (1.0 + r * (1 / 2 + r * (1 / 6 + r * (1 / 24 + r * high)))))


@inlined
def affine(weights, w, h, i, n_in, z, o, n_out):
    """Compute the pre-activations of one layer, whose weights begin at `w`: inputs h[i:], outputs z[o:]."""
    out = z[o : o + n_out]
    bias = weights[w + n_in * n_out : w + (n_in + 1) * n_out]
    for k in range(n_out):
        out[k] = bias[k]
    for j in range(n_in):
        value = h[i + j]
        row = weights[w + j * n_out : w + (j + 1) * n_out]
        for k in range(n_out):
            out[k] += value * row[k]


@inlined
def activate(z, h, o, n):
    """Apply swish (Ramachandran et al. 2017): z * sigmoid(z)."""
    sums, out = z[o : o + n], h[o : o + n]
    for k in range(n):
        out[k] = sums[k] / (1.0 + exponential(-sums[k]))


@inlined
def propagate(sizes, weights, z, h, begin):
    """Run the layers from number `begin` on, whose inputs are in `h`."""
    w, i = 0, 0
    last = sizes.size - 2
    for layer in range(last + 1):
        n_in, n_out = sizes[layer], sizes[layer + 1]
        o = i + n_in
        if layer >= begin:
            affine(weights, w, h, i, n_in, z, o, n_out)
            if layer < last:
                activate(z, h, o, n_out)
            else:
                for k in range(n_out):
                    h[o + k] = z[o + k]
        w += (n_in + 1) * n_out
        i = o


@kernel
def forward(sizes, weights, z, h):
    """Run all layers on the inputs in `h`."""
    propagate(sizes, weights, z, h, 0)


@kernel
def backward(sizes, weights, z, h, delta, gradient, lo, hi):
    """Add the gradient of a loss to `gradient`.

    The loss's derivatives by outputs lo..hi-1 are at the end of `delta`; those by other outputs are 0.
    """
    w, o = weights.size, h.size - sizes[sizes.size - 1]
    for layer in range(sizes.size - 2, -1, -1):
        n_in, n_out = sizes[layer], sizes[layer + 1]
        w -= (n_in + 1) * n_out
        i = o - n_in
        begin, end = (lo, hi) if layer == sizes.size - 2 else (0, n_out)
        for k in range(begin, end):
            gradient[w + n_in * n_out + k] += delta[o + k]
        above = delta[o + begin : o + end]
        for j in range(n_in):
            row = w + j * n_out
            slope, row_weights = gradient[row + begin : row + end], weights[row + begin : row + end]
            value, back = h[i + j], 0.0
            for k in range(end - begin):
                slope[k] += value * above[k]
            for k in range(end - begin):
                back += row_weights[k] * above[k]
            gate = 1.0 / (1.0 + exponential(-z[i + j]))
            delta[i + j] = back * gate * (1.0 + z[i + j] * (1.0 - gate))
        o = i


@kernel
def adam(weights, gradient, mean, square, steps, rate):
    """Take one step of Adam against the gradient, and clear it."""
    steps[0] += 1
    rate /= 1.0 - BETA_MEAN ** steps[0]
    grown = sqrt(1.0 - BETA_SQUARE ** steps[0])
    for i in range(weights.size):
        mean[i] += (1.0 - BETA_MEAN) * (gradient[i] - mean[i])
        square[i] += (1.0 - BETA_SQUARE) * (gradient[i] * gradient[i] - square[i])
        weights[i] -= rate * mean[i] / (sqrt(square[i]) / grown + EPSILON)
        gradient[i] = 0.0


SIZES, LONGS, SHARES = 8, 64, 8  # bins of a size, of an interval or count, and of a free share


def sibyl_levels(devices: int) -> LongArray:
    """Return the number of bins of Sibyl's features: [F].

    They are size, write, access interval, access count, free share of every device but the last, device.
    """
    return np.array([SIZES, 2, LONGS, LONGS, *[SHARES] * (devices - 1), devices], np.int64)


def harmonia_levels(devices: int) -> LongArray:
    """Return the number of bins of Harmonia's features: [7].

    They are write, size, access interval, access count, free share of the fastest device, device, move interval.
    """
    return np.array([2, SIZES, LONGS, LONGS, SHARES, devices, LONGS], np.int64)


@inlined
def size_bin(pages):
    """Return the bin of a request size: 0 for one page, 1 from 2, 2 from 4, .. 7 from 128."""
    found = 0
    while pages >= 2 and found < SIZES - 1:
        pages >>= 1
        found += 1
    return found


@inlined
def long_bin(value):
    """Return the bin of an interval or count: the value below 8, then four bins per power of two, at most 63."""
    octave = 0
    while value >= 8:
        value >>= 1
        octave += 1
    return min(4 * octave + value, LONGS - 1)


@inlined
def since_bin(now, then):
    """Return the bin of the number of requests since `then`; the last bin for never."""
    return LONGS - 1 if then == NEVER else long_bin(now - then)


@inlined
def free_bin(rules, s, b, device):
    """Return the bin of the device's free share; 0: less than an eighth."""
    free = rules.capacity[device] - s.alloc.used[b, 0, device]
    return min(SHARES * free // rules.capacity[device], SHARES - 1)


@inlined
def observe_for_sibyl(x, rules, s, b, bins):
    """Write Sibyl's features of the next request into `bins` [F]."""
    t = s.next_request[b]
    page = x.first_page[t]
    last = rules.capacity.size - 1
    bins[0] = size_bin(x.n_pages[t])
    bins[1] = x.is_write[t]
    bins[2] = since_bin(t, s.last_access[b, page])
    bins[3] = long_bin(s.accesses[b, page])
    for d in range(last):
        bins[4 + d] = free_bin(rules, s, b, d)
    bins[4 + last] = s.alloc.bin_of[b, page]


@inlined
def observe_for_harmonia(rules, s, b, page, write, size, bins):
    """Write Harmonia's features of a page, in a request of the given type and size bin, into `bins` [7]."""
    t = s.next_request[b]
    bins[0] = write
    bins[1] = size
    bins[2] = since_bin(t, s.last_access[b, page])
    bins[3] = long_bin(s.accesses[b, page])
    bins[4] = free_bin(rules, s, b, 0)
    bins[5] = s.alloc.bin_of[b, page]
    bins[6] = since_bin(t, s.last_move[b, page])


@dataclass(frozen=True)
class Learning:
    """Hyperparameters of a learning agent."""

    hidden: tuple[int, ...]
    gamma: float
    learning_rate: float
    epsilon: float = 0.001
    batch: int = 128
    replay: int = 1000  # entries
    period: int = 1000  # requests between two learning steps
    batches: int = 8  # per learning step


class Learner(NamedTuple):
    """Both networks. F features, W weights, N units in all layers, H units of the first hidden layer."""

    sizes: LongArray  # [L + 1]  inputs, hidden units, outputs
    levels: LongArray  # [F]  bins of each feature
    offset: LongArray  # [F]  first row of each feature in `rows`
    acting: Array  # [W]
    rows: Array  # [sum(levels), H]  first layer of `acting`, per feature and bin
    training: Array  # [W]
    gradient: Array  # [W]
    mean: Array  # [W]  first moment of Adam
    square: Array  # [W]
    steps: LongArray  # [1]
    z: Array  # [N]
    h: Array  # [N]
    delta: Array  # [N]


class Memory(NamedTuple):
    """Ring buffer of the last R experiences. The next observation of the newest one is not known yet."""

    bins: Annotated[Array, "R F", np.uint8]
    action: Annotated[LongArray, "R"]
    reward: Annotated[Array, "R"]
    next_bins: Annotated[Array, "R F", np.uint8]
    written: Annotated[LongArray, "1"]  # total experiences written


def empty_learner(levels: LongArray, hidden: tuple[int, ...], outputs: int, rng: np.random.Generator) -> Learner:
    """Return a learner with random weights."""
    sizes = np.array([len(levels), *hidden, outputs], np.int64)
    learner = Learner(
        levels=levels,
        offset=np.cumsum(levels) - levels,
        rows=np.zeros((int(levels.sum()), hidden[0])),
        **training_arrays(sizes, rng),
    )
    take_over(learner)
    return learner


def empty_memory(entries: int, features: int) -> Memory:
    """Return an empty replay memory."""
    return allocate_arrays(Memory, R=entries, F=features)


@kernel
def take_over(a):
    """Copy the trained weights to the acting network."""
    units = a.sizes[1]
    for i in range(a.acting.size):
        a.acting[i] = a.training[i]
    for f in range(a.levels.size):
        for level in range(a.levels[f]):
            share = level / (a.levels[f] - 1)
            for k in range(units):
                bias = a.acting[a.levels.size * units + k] if f == 0 else 0.0
                a.rows[a.offset[f] + level, k] = bias + share * a.acting[f * units + k]


@inlined
def outputs_begin(a):
    """Return where the outputs begin in `h`, `z` and `delta`."""
    return a.h.size - a.sizes[a.sizes.size - 1]


@inlined
def decide(a, bins):
    """Run the acting network on binned features; its outputs are at the end of `a.h`."""
    o, units = a.sizes[0], a.sizes[1]
    sums, row = a.z[o : o + units], a.rows[a.offset[0] + bins[0]]
    for k in range(units):
        sums[k] = row[k]
    for f in range(1, bins.size):
        row = a.rows[a.offset[f] + bins[f]]
        for k in range(units):
            sums[k] += row[k]
    activate(a.z, a.h, o, units)
    propagate(a.sizes, a.acting, a.z, a.h, 1)


@inlined
def run_training(a, bins):
    """Run the training network on binned features."""
    for f in range(bins.size):
        a.z[f] = a.h[f] = bins[f] / (a.levels[f] - 1)
    propagate(a.sizes, a.training, a.z, a.h, 0)


@inlined
def uniform(random):
    """Return a random number in [0, 1)."""
    return (next_bits(random) >> 10) * (1.0 / (1 << 53))


@inlined
def drawn(m, random):
    """Return the index of a random experience whose next observation is known. The memory must hold at least two."""
    entries = m.action.size
    known = min(m.written[0], entries) - 1
    return (m.written[0] - 2 - next_bits(random) % known) % entries


@inlined
def complete(m, bins):
    """Store the next observation of the newest experience."""
    if m.written[0] > 0:
        newest = (m.written[0] - 1) % m.action.size
        for f in range(bins.size):
            m.next_bins[newest, f] = bins[f]


@inlined
def remember(m, bins, action, reward):
    """Store an experience in place of the oldest one."""
    i = m.written[0] % m.action.size
    for f in range(bins.size):
        m.bins[i, f] = bins[f]
    m.action[i], m.reward[i] = action, reward
    m.written[0] += 1


@inlined
def best_output(a):
    """Return the action of the highest output in `a.h`; ties go to the faster device."""
    begin = outputs_begin(a)
    best = 0
    for action in range(1, a.h.size - begin):
        if a.h[begin + action] > a.h[begin + best]:
            best = action
    return best


@kernel
def learn_q(a, m, gamma, rate, batch, random):
    """Take one step on a batch of experiences; return half the mean squared error before it."""
    begin = outputs_begin(a)
    loss = 0.0
    for _ in range(batch):
        i = drawn(m, random)
        decide(a, m.next_bins[i])
        target = m.reward[i] + gamma * a.h[begin + best_output(a)]
        run_training(a, m.bins[i])
        action = m.action[i]
        error = a.h[begin + action] - target
        loss += 0.5 * error * error
        a.delta[begin + action] = error / batch
        backward(a.sizes, a.training, a.z, a.h, a.delta, a.gradient, action, action + 1)
    adam(a.training, a.gradient, a.mean, a.square, a.steps, rate)
    return loss / batch


def serve_in_periods(
    run: "Simulation", n: int, served: int, period: int, serve: Callable[[Array, int], None], learn: Callable[[], None]
) -> None:
    """Serve the next n requests by `serve(latency, count)` after `served` others, and learn after every period."""
    end = served + n
    while served < end:
        count = min(period - served % period, end - served)
        serve(run.next_latencies(count), count)
        served += count
        if served % period == 0:
            learn()
