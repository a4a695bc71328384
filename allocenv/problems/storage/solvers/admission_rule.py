"""The `admission` rule: admit a request if it is expected to save clearly more time than its moves cost.

The expectations are learned online, from the reuse of earlier requests; see `simulator/admission.py`.
"""

import numpy as np

from allocenv.core import Array, FloatArray, IntArray, LongArray
from allocenv.core.batch import Batch
from allocenv.jit import kernel
from allocenv.jit.random import KernelRng, next_bits
from allocenv.problems.storage.episode import REQUEST_SLOT
from allocenv.problems.storage.modes.admission import GAIN, is_legal, serve_on
from allocenv.problems.storage.simulator.admission import (
    estimate_admission,
    gain_in_hindsight,
    next_uses,
    relative_gain,
)
from allocenv.problems.storage.simulator.guard import Guard, allocate_guard, follow_simulation
from allocenv.problems.storage.simulator.reuse import (
    ReuseCounts,
    allocate_reuse_counts,
    eviction_age,
    record_accesses,
    reset_reuse_counts,
)
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.simulator.trace import Requests, Trace
from allocenv.problems.storage.solvers.choosers import AT_RANDOM, BY_RULE, IN_HINDSIGHT

MIN_RELATIVE_GAIN = 0.2  # (gain - cost) / (gain + cost), so the gain must be 1.5 times the cost


class AdmissionReplayer:
    """A `Replayer` with the actions of mode `admission`, under the guard.

    Args:
        trace: the trace.
        chooser: who chooses the device; see `choosers.py`. The rule and the oracle take the fastest that pays off.
    """

    tiers_only = True

    def __init__(self, trace: Trace, chooser: int = BY_RULE) -> None:
        self.chooser = chooser
        self._next_use = next_uses(trace) if chooser == IN_HINDSIGHT else np.zeros(0, np.int64)
        self._guard = allocate_guard(1)
        self._counts = allocate_reuse_counts(1, trace.n_pages)
        reset_reuse_counts(self._counts, 0)

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        follow_simulation(self._guard, simulation)
        _replay(
            simulation.trace.requests,
            simulation.rules,
            self._next_use,
            simulation.state,
            self._guard,
            self._counts,
            self.chooser,
            simulation.rng,
            simulation.next_latencies(n_requests),
        )


class AdmissionRule:
    """The rule on the observation of mode `admission`, as an `ObservationRule`."""

    def score_slots(self, slots: FloatArray) -> FloatArray:
        """Return zeros, [B, 1]: the only slot is the request."""
        return np.zeros(slots.shape[:2], np.float32)

    def score_placements(self, slot: FloatArray, placements: FloatArray) -> FloatArray:
        """Return 1 for each device to which the request may go and 0 for the others, [B, N]. Ties go to the fastest."""
        gains = placements[:, :, GAIN].copy()
        gains[:, 0] = slot[:, GAIN]

        is_acceptable = gains > MIN_RELATIVE_GAIN
        is_acceptable[:, -1] = True
        return is_acceptable.astype(np.float32)


def admission_policy(batch: Batch) -> IntArray:
    """Return the rule's actions in mode `admission`, [B, 2]."""
    slots = np.full(batch.n, REQUEST_SLOT, np.int32)
    scores = AdmissionRule().score_placements(batch.observe().slots[:, REQUEST_SLOT], batch.placement_features(slots))
    return np.column_stack([slots, scores.argmax(axis=1)]).astype(np.int32)


@kernel
def _replay(
    requests: Requests,
    rules: Rules,
    next_use: LongArray,
    state: State,
    guard: Guard,
    counts: ReuseCounts,
    chooser: int,
    rng: KernelRng,
    latencies: Array,
) -> None:
    slowest = rules.capacity.size - 1

    for i in range(latencies.size):
        record_accesses(requests, state, counts, 0, eviction_age(rules, state, 0))

        # Faster devices come later, and replace the choice.
        target = slowest
        n_legal = 1
        for device in range(slowest - 1, -1, -1):
            if not is_legal(requests, rules, state, guard, 0, device):
                continue

            n_legal += 1
            if chooser == IN_HINDSIGHT:
                is_chosen = gain_in_hindsight(requests, rules, next_use, state, counts, 0, device) > 0.0
            elif chooser == AT_RANDOM:
                is_chosen = next_bits(rng) % n_legal == 0
            else:
                estimate = estimate_admission(requests, rules, state, counts, 0, device)
                is_chosen = relative_gain(estimate) > MIN_RELATIVE_GAIN
            if is_chosen:
                target = device

        latencies[i] = serve_on(requests, rules, state, guard, counts, 0, target)
