"""The hit ratios of LRU, Belady and S3-FIFO agree with those of libCacheSim: `pip install libcachesim` to check."""

import numpy as np
import pytest

from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.belady import Belady, future_of
from allocenv.problems.storage.solvers.heuristics import Lru
from allocenv.problems.storage.solvers.s3_fifo import S3Fifo
from tests.support.storage_systems import simulate
from tests.support.storage_traces import trace_of

libcachesim = pytest.importorskip("libcachesim")

NEVER_AGAIN = 2**63 - 1

#: Our policy, and the lowest and the highest lead of its hit ratio. Our Belady may bypass the cache, so it gains a
#: little; S3-FIFO differs in how it fills an empty cache.
POLICIES = {
    "LRU": (lambda trace: Lru(), 0.0, 0.0),
    "Belady": (lambda trace: Belady(future_of(trace)), 0.0, 0.002),
    "S3FIFO": (lambda trace: S3Fifo(), -0.01, 0.01),
}


def hits_in_libcachesim(name, trace, capacity):
    cache = getattr(libcachesim, name)(cache_size=capacity)
    next_accesses = future_of(trace).next_access.astype(np.int64)
    next_accesses[next_accesses == len(trace)] = NEVER_AGAIN

    n_hits = 0
    request = libcachesim.Request()
    request.obj_size = 1
    for page, next_access in zip(trace.requests.first_page.tolist(), next_accesses.tolist(), strict=True):
        request.obj_id = page + 1
        request.next_access_vtime = next_access
        n_hits += cache.get(request)
    return n_hits


@pytest.mark.parametrize("share", [0.05, 0.2])
@pytest.mark.parametrize("name", POLICIES)
def test_the_hit_ratio_agrees(name, share):
    trace = trace_of(find_trace("workstation").page_accesses)  # a cache there takes one object per request
    make_policy, lowest_lead, highest_lead = POLICIES[name]

    simulation = simulate(trace, System.from_names("H,M", (share,), accounting="free"), make_policy(trace))
    their_hits = hits_in_libcachesim(name, trace, int(simulation.compiled_system.capacity[0]))

    assert 0.05 * len(trace) < their_hits < 0.95 * len(trace)
    assert lowest_lead <= (simulation.state.fast_pages[0] - their_hits) / len(trace) <= highest_lead
