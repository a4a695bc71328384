"""The `admission` policy: a linear function of `admission.FEATURES` decides which requests are admitted."""

from dataclasses import dataclass
from importlib.resources import files
from typing import NamedTuple

import numpy as np
from safetensors.numpy import load

from allocenv.core import Array, IntArray
from allocenv.core.batch import Batch
from allocenv.jit import kernel, merged
from allocenv.problems.storage.admission import FEATURES, can_admit, prepare_evictions, write_admission_features
from allocenv.problems.storage.costs import access_us
from allocenv.problems.storage.devices import READ, WRITE
from allocenv.problems.storage.model import STAY, serve_on_tiers
from allocenv.problems.storage.reuse import ReuseCounts, allocate_reuse_counts, record_accesses, reset_reuse_counts
from allocenv.problems.storage.simulation import Simulation
from allocenv.problems.storage.state import State
from allocenv.problems.storage.system import Rules
from allocenv.problems.storage.trace import Requests

MAX_EXCESS_FRACTION = 0.02  # pause admission while latency exceeds the slow-only baseline by this fraction
GUARD_WINDOW = 50_000  # the window for measuring that excess, in requests


def pretrained_weights() -> Array:
    """Return the weights [F] from `allocenv train storage/admission`."""
    path = files("allocenv.agents") / "pretrained" / "storage_admission.safetensors"
    weights: Array = load(path.read_bytes())["weights"]
    return weights


class Guard(NamedTuple):
    """Decaying sums of latency, in microseconds, which show whether admission does more harm than good."""

    baseline_us: Array  # [1]  the latency if all pages had stayed on the slowest device
    excess_us: Array  # [1]  the actual latency minus the baseline


class LearnedAdmission:
    """A `Replayer` that admits requests with a positive score, and pauses while that makes the system slower.

    Args:
        weights: the feature weights, [F]; defaults to the pretrained weights.
    """

    tiers_only = True

    def __init__(self, weights: Array | None = None) -> None:
        self.weights = pretrained_weights() if weights is None else weights
        self._features = np.zeros(len(FEATURES))
        self._guard = Guard(baseline_us=np.zeros(1), excess_us=np.zeros(1))
        self._counts: ReuseCounts | None = None

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        if self._counts is None:
            self._counts = allocate_reuse_counts(1, simulation.trace.n_pages)
            reset_reuse_counts(self._counts, 0)
            # This initial credit pays for filling the fastest device.
            self._guard.baseline_us[0] = GUARD_WINDOW * simulation.rules.timing.first_page_us[READ, -1]

        _replay(
            simulation.trace.requests,
            simulation.rules,
            simulation.state,
            0,
            self._counts,
            self.weights,
            self._features,
            self._guard,
            simulation.next_latencies(n_requests),
        )


@dataclass(frozen=True)
class AdmissionPolicy:
    """The same admission rule as a `Policy` for the environment in `admission` mode. It never pauses."""

    weights: Array  # [F]

    def __call__(self, batch: Batch) -> IntArray:
        slots = np.zeros(batch.n, np.int32)  # the request is slot 0
        has_positive_score = batch.observe().slots[:, 0] @ self.weights > 0
        fastest_is_legal = batch.placement_mask(slots)[:, 0]

        slowest = batch.problem.sizes.bins - 1
        devices = np.where(has_positive_score & fastest_is_legal, 0, slowest)
        return np.stack([slots, devices], axis=1).astype(np.int32)


@kernel
def _replay(
    requests: Requests,
    rules: Rules,
    state: State,
    row: int,
    counts: ReuseCounts,
    weights: Array,
    features: Array,
    guard: Guard,
    latencies: Array,
) -> None:
    """Serve the next requests and write their latencies. `features` [F] is scratch space."""
    for i in range(latencies.size):
        request = state.next_request[row]
        record_accesses(requests, rules, state, counts, row)

        target = STAY
        spare = 0
        is_paused = guard.excess_us[0] > MAX_EXCESS_FRACTION * guard.baseline_us[0]
        if not is_paused and can_admit(requests, rules, state, row):
            write_admission_features(requests, rules, state, counts, row, features)
            score = 0.0
            for k in range(features.size):
                score += weights[k] * features[k]
            if score > 0.0:
                target = 0
                spare = prepare_evictions(requests, rules, state, counts, row)

        latencies[i] = serve_on_tiers(requests, rules, state, row, target, spare)
        if not rules.open_loop:  # in an open loop, the waiting times under other decisions are unknown
            _update_guard(requests, rules, guard, request, latencies[i])


@merged
def _update_guard(requests: Requests, rules: Rules, guard: Guard, request: int, latency: float) -> None:
    op = WRITE if requests.is_write[request] else READ
    baseline_us = access_us(rules, rules.capacity.size - 1, op, requests.n_pages[request], False)
    guard.excess_us[0] += latency - baseline_us - guard.excess_us[0] / GUARD_WINDOW
    guard.baseline_us[0] += baseline_us - guard.baseline_us[0] / GUARD_WINDOW
