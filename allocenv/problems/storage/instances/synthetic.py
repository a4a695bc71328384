"""The synthetic traces of the instance sets, and the mix of generators on which agents train by default."""

from collections.abc import Iterator
from functools import cache
from itertools import count, islice

import numpy as np

from allocenv.problems.storage.instances.generator import generate
from allocenv.problems.storage.instances.phased import generate_phased
from allocenv.problems.storage.instances.workloads import MSR_LIKE
from allocenv.problems.storage.instances.workstation import N_REQUESTS, generate_workstation
from allocenv.problems.storage.simulator.trace import Trace

N_GENERATORS = 3
N_MIXED = N_GENERATORS * len(MSR_LIKE)  # the traces of a set, in which each MSR workload occurs once
N_TRAINING_TRACES = 3 * N_MIXED
N_WORKSTATIONS = 24

TRAINING = "training"
MIXED_SEEDS = {TRAINING: 0, "test": 500_000, "validation": 500_001}
WORKSTATION_SEEDS = {"workstations": 500_002, "workstations_validation": 500_003}


def synthetic_traces(set_name: str) -> Iterator[Trace]:
    """Yield the traces of a synthetic instance set."""
    if set_name in MIXED_SEEDS:
        yield from islice(mixed_traces(set_name), N_MIXED)
        return

    for index in range(N_WORKSTATIONS):
        rng = np.random.default_rng([WORKSTATION_SEEDS[set_name], index])
        yield generate_workstation(f"{set_name}_{index}", rng)


def mixed_traces(purpose: str) -> Iterator[Trace]:
    """Yield the traces for `training`, `validation` or `test` without end. The three generators take turns."""
    return (_mixed_trace(MIXED_SEEDS[purpose], index) for index in count())


@cache
def _mixed_trace(seed: int, index: int) -> Trace:
    rng = np.random.default_rng([seed, index])
    turn, generator = divmod(index, N_GENERATORS)

    if generator == 0:
        workload = list(MSR_LIKE.values())[turn % len(MSR_LIKE)]
        return generate(workload.with_requests(N_REQUESTS), rng)
    if generator == 1:
        return generate_workstation(f"workstation_{turn}", rng)
    return generate_phased(f"phased_{turn}", rng).head(N_REQUESTS)
