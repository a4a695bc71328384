"""How fast is hybrid storage? `pytest -o python_files='bench_*.py' benchmarks/bench_storage.py`"""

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
    made = Batch(Storage(), ROWS)
    made.reset()
    return made


def test_reset(benchmark, batch):
    benchmark(batch.reset)


def test_step(benchmark, batch):
    """A step of every row; ended episodes do nothing, so each round begins anew."""
    actions = np.zeros((ROWS, 2), np.int32)
    benchmark.pedantic(batch.step, (actions,), setup=batch.reset, rounds=200)


def test_observe(benchmark, batch):
    benchmark(batch.observe)


@pytest.mark.parametrize("name", ["lru_p05", "s3fifo"])
def test_simulation(benchmark, name):
    """A made-up trace under a policy, its learning included."""
    trace, system = find_trace("prxy_1").part(0, 20_000), System.from_names("H&M")

    def fresh():
        return (POLICIES[name].make(trace, system, 0),), {}

    benchmark.pedantic(lambda policy: Simulation(trace, system).run(policy), setup=fresh, rounds=3, warmup_rounds=1)
