"""The speed of hybrid storage: `pytest -o python_files='bench_*.py' benchmarks/speed/bench_storage.py`"""

import numpy as np
import pytest

from allocenv import Batch
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.registry import POLICIES

ROWS = 64


@pytest.fixture(scope="module")
def batch():
    batch = Batch(Storage(), ROWS)
    batch.reset()
    return batch


def test_reset(benchmark, batch):
    benchmark(batch.reset)


def test_step(benchmark, batch):
    """Step every row once. Each round starts with a reset, because a step of an ended episode does nothing."""
    actions = np.zeros((ROWS, 2), np.int32)
    benchmark.pedantic(batch.step, (actions,), setup=batch.reset, rounds=200)


def test_observe(benchmark, batch):
    benchmark(batch.observe)


@pytest.mark.parametrize("name", ["lru_p05", "s3fifo"])
def test_simulation(benchmark, name):
    """Serve a synthetic trace under a compiled policy."""
    trace = find_trace("like_prxy_1").part(0, 20_000)
    system = System.from_names("H&M")

    def new_policy():
        return (POLICIES[name].make(trace, system, 0),), {}

    benchmark.pedantic(
        lambda policy: Simulation(trace, system).run(policy), setup=new_policy, rounds=3, warmup_rounds=1
    )
