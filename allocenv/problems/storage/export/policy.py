"""The exported policy: each device gets a score that is linear in the request's binned features.

The features are Harmonia's (arXiv 2503.20507, table 1). The weights are integers, so that the C header, NumPy and the
simulator choose the same device in every state.
"""

import json
import os
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.jit import kernel, merged
from allocenv.problems.storage.model import STAY, serve
from allocenv.problems.storage.simulation import Simulation
from allocenv.problems.storage.solvers.binned_features import harmonia_bin_counts, observe_for_harmonia, size_bin
from allocenv.problems.storage.state import State
from allocenv.problems.storage.system import Rules, System
from allocenv.problems.storage.trace import Requests
from allocenv.utils.checksums import read_verified, with_checksum
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text, write_atomically

# With these limits, a score over 7 features with up to 64 bins fits in 32 bits.
MAX_WEIGHT = 1 << 21
MAX_BIAS = 1 << 30
MAX_DEVICES = 8  # the header stores a page's device in three bits
EPSILON = 1e-300  # avoids division by zero


class PlacementPolicy(NamedTuple):
    """Linear scores for the D - 1 slower devices, relative to the fastest, over F features. Ties go to the faster."""

    weights: IntArray  # [D - 1, F]
    bias: IntArray  # [D - 1]

    @property
    def n_devices(self) -> int:
        """The number of devices, D."""
        return len(self.bias) + 1


def quantise(parameters: Array) -> PlacementPolicy:
    """Convert float parameters [D - 1, F + 1] (weights for features in [0, 1], then the bias) to an integer policy."""
    n_bins = harmonia_bin_counts(len(parameters) + 1)
    weights = parameters[:, :-1] / (n_bins - 1)
    bias = parameters[:, -1]

    largest_weight = max(float(np.abs(weights).max()), EPSILON)
    largest_bias = max(float(np.abs(bias).max()), EPSILON)
    scale = min(MAX_WEIGHT / largest_weight, MAX_BIAS / largest_bias)
    return PlacementPolicy(np.rint(scale * weights).astype(np.int32), np.rint(scale * bias).astype(np.int32))


def choose_devices(policy: PlacementPolicy, obs: Array) -> LongArray:
    """Return the device [N] that the policy chooses for each vector of binned features, [N, F]."""
    scores = np.zeros((len(obs), policy.n_devices), np.int64)
    scores[:, 1:] = obs.astype(np.int64) @ policy.weights.T + policy.bias
    devices: LongArray = scores.argmax(axis=1)
    return devices


def save_policy(policy: PlacementPolicy, path: str | os.PathLike[str]) -> None:
    """Write the policy as JSON, with a checksum."""
    document = {"weights": policy.weights.tolist(), "bias": policy.bias.tolist()}
    write_atomically(path, json.dumps(with_checksum(document)) + "\n")


def load_policy(path: str | os.PathLike[str]) -> PlacementPolicy:
    """Load a policy written by `save_policy`.

    Raises:
        InputError: the file is unreadable or damaged, or does not hold a policy.
    """
    source = os.fspath(path)
    text = read_text(source)
    not_a_policy = InputError(source, "content", text[:40], "a policy that `allocenv export storage` wrote as .json")

    try:
        document = json.loads(text)
        weights = np.array(document["weights"])
        bias = np.array(document["bias"])
    except (ValueError, RecursionError, TypeError, KeyError):
        raise not_a_policy from None

    if not _has_policy_layout(weights, bias):
        raise not_a_policy
    _validate_magnitude(source, "weights", weights, MAX_WEIGHT)
    _validate_magnitude(source, "bias", bias, MAX_BIAS)
    read_verified(source)

    return PlacementPolicy(weights.astype(np.int32), bias.astype(np.int32))


def _has_policy_layout(weights: Array, bias: Array) -> bool:
    are_integers = weights.dtype.kind == "i" and bias.dtype.kind == "i"
    if not are_integers or bias.ndim != 1:
        return False

    n_devices = len(bias) + 1
    n_features = len(harmonia_bin_counts(n_devices))
    return 2 <= n_devices <= MAX_DEVICES and weights.shape == (n_devices - 1, n_features)


def _validate_magnitude(source: str, field: str, values: Array, limit: int) -> None:
    largest = int(values.flat[np.abs(values).argmax()])
    if abs(largest) > limit:
        raise InputError(source, field, largest, f"numbers up to {limit}")


class ExportedReplayer:
    """An exported policy as a `Replayer`. It acts as the C header would in a driver.

    Raises:
        ValueError: the policy is for a different number of devices.
    """

    def __init__(self, policy: PlacementPolicy, system: System) -> None:
        if policy.n_devices != len(system.devices):
            raise ValueError(f"Expected a policy for {len(system.devices)} devices, got one for {policy.n_devices}.")

        self.policy = policy
        self._obs = np.zeros(policy.weights.shape[1], np.uint8)

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        latencies = simulation.next_latencies(n_requests)
        _replay(simulation.trace.requests, simulation.rules, simulation.state, 0, self.policy, self._obs, latencies)


@kernel
def _replay(
    requests: Requests, rules: Rules, state: State, row: int, policy: PlacementPolicy, obs: Array, latencies: Array
) -> None:
    """Serve the next requests and write their latencies. `obs` [F] is scratch space."""
    for i in range(latencies.size):
        request = state.next_request[row]
        first_page = requests.first_page[request]
        is_write = requests.is_write[request]
        observe_for_harmonia(rules, state, row, first_page, is_write, size_bin(requests.n_pages[request]), obs)

        target = _best_device(policy, obs)
        if not is_write and target >= state.alloc.bin_of[row, first_page]:
            target = STAY  # reads only move pages to a faster device
        latencies[i] = serve(requests, rules, state, row, target)


@merged
def _best_device(policy: PlacementPolicy, obs: Array) -> int:
    best_device = 0
    best_score = np.int64(0)

    for i in range(policy.bias.size):
        score = np.int64(policy.bias[i])
        for k in range(obs.size):
            score += np.int64(policy.weights[i, k]) * obs[k]
        if score > best_score:
            best_device = i + 1
            best_score = score
    return best_device
