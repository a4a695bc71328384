"""TODO."""

from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from safetensors.numpy import load

from allocenv.core import Array, IntArray
from allocenv.core.batch import Batch
from allocenv.jit import kernel
from allocenv.problems.storage.admission import (
    FEATURES,
    access_us,
    can_admit,
    prepare_evictions,
    write_admission_features,
)
from allocenv.problems.storage.devices import READ, WRITE
from allocenv.problems.storage.model import STAY, serve_on_tiers
from allocenv.problems.storage.reuse import ReuseCounts, allocate_reuse_counts, record_accesses, reset_reuse_counts

if TYPE_CHECKING:
    pass

if TYPE_CHECKING:
    from allocenv.problems.storage.simulation import Simulation


SHIPPED = Path(str(files("allocenv.agents"))) / "pretrained" / "storage_admission.safetensors"  # only a file
TOLERATED, MEMORY = 0.02, 50_000  # excess over leaving all pages in place, and requests over which it is measured
EXCESS, IN_PLACE = range(2)


@kernel
def replay_admission(x, rules, s, b, r, weights, row, spent, latency, n):
    """Serve the next n requests; write the latency of each [n].

    Args:
        r: reuse of the pages so far.
        weights: [F]  a request with a positive score is admitted.
        row: [F]  buffer.
        spent: [2]  decayed sums: time beyond that with all pages on the slowest device, and that time.
    """
    for i in range(n):
        t, target, spare = s.next_request[b], STAY, 0
        record_accesses(x, rules, s, r, b)
        if spent[EXCESS] <= TOLERATED * spent[IN_PLACE] and can_admit(x, rules, s, b):
            write_admission_features(x, rules, s, r, b, row)
            score = 0.0
            for f in range(row.size):
                score += weights[f] * row[f]
            if score > 0.0:
                target, spare = 0, prepare_evictions(x, rules, s, r, b)
        latency[i] = serve_on_tiers(x, rules, s, b, target, spare)
        if not rules.open_loop:  # there, waiting times with other decisions are not known
            in_place = access_us(rules, rules.capacity.size - 1, WRITE if x.is_write[t] else READ, x.n_pages[t], False)
            spent[EXCESS] += latency[i] - in_place - spent[EXCESS] / MEMORY
            spent[IN_PLACE] += in_place - spent[IN_PLACE] / MEMORY


def shipped_weights() -> Array:
    """Return the weights [F] that `allocenv train storage/admission` gave."""
    weights: Array = load(SHIPPED.read_bytes())["weights"]
    return weights


class LearnedAdmission:
    """Admission by weights [F], as a Replayer; by default the shipped ones."""

    tiers_only = True

    def __init__(self, weights: Array | None = None) -> None:
        self.weights = shipped_weights() if weights is None else weights
        self._reuse: ReuseCounts | None = None

    def __call__(self, run: "Simulation", n: int) -> None:
        x, rules = run.trace.requests, run.rules
        if self._reuse is None:
            self._reuse, self._row = allocate_reuse_counts(1, run.trace.n_pages), np.zeros(len(FEATURES))
            reset_reuse_counts(self._reuse, 0)
            self._spent = np.array(
                [0.0, MEMORY * rules.timing.first_page_us[READ, -1]]
            )  # credit to fill the device with
        latency = run.next_latencies(n)
        replay_admission(x, rules, run.state, 0, self._reuse, self.weights, self._row, self._spent, latency, n)


@dataclass(frozen=True)
class AdmissionPolicy:
    """The same decision in the environment, mode `admission`; without the limit on the excess."""

    weights: Array

    def __call__(self, batch: Batch) -> IntArray:
        admitted = batch.observe().slots[:, 0] @ self.weights > 0
        device = np.where(
            admitted & batch.placement_mask(np.zeros(batch.n, np.int32))[:, 0], 0, batch.problem.sizes.bins - 1
        )
        return np.stack([np.zeros(batch.n), device], axis=1).astype(np.int32)
