"""The heuristic `heat` on more than two devices. `modes/` compares it with its slow twin."""

import numpy as np
import pytest

from allocenv.core.solving.rollout import rollout
from allocenv.problems.storage.instances.generator import generate
from allocenv.problems.storage.instances.sets import replay_of
from allocenv.problems.storage.instances.workloads import Workload
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.solvers.registry import replay_policy
from allocenv.utils.errors import UserError
from tests.support.storage_traces import trace_of

N_REQUESTS = 8_000


def small_writes(seed):
    """Return a trace in which most requests are writes of a page or two, with a random amount of reuse."""
    rng = np.random.default_rng(seed)
    workload = Workload("small_writes", rng.uniform(0.6, 1.0), rng.uniform(4, 9), rng.uniform(1.2, 20), 1000)
    return replay_of(generate(workload.with_requests(N_REQUESTS), rng))


def cost_of_heat(window, devices, shares):
    problem = Storage.on(window, devices=devices, shares=shares)
    return rollout(problem, [window], replay_policy("heat", problem))[0].cost


@pytest.mark.parametrize("slowest", ["L_SSD", "L"])
@pytest.mark.parametrize("seed", range(6))
def test_a_middle_device_does_not_slow_down_small_writes(slowest, seed):
    window = small_writes(seed)

    assert cost_of_heat(window, f"H,M,{slowest}", (0.05, 0.1)) < cost_of_heat(window, f"H,{slowest}", 0.05)


def test_it_reads_a_slow_scan_ahead_in_idle_time_even_if_moves_are_charged():
    window = replay_of(trace_of(4 * np.arange(2000), n_pages=4, time_us=5000 * np.arange(2000)))
    problem = Storage.on(window, loop="open", accounting="charged")

    heat, slow_only = (rollout(problem, [window], replay_policy(name, problem))[0] for name in ("heat", "slow_only"))

    assert heat.cost < 0.5 * slow_only.cost


@pytest.mark.parametrize(
    "params", [{"devices": "L_SSD,H"}, {"devices": "H,L,M"}, {"devices": "M,L", "other_slow_devices": ("H",)}]
)
def test_devices_in_the_wrong_order_are_refused(params):
    with pytest.raises(UserError, match="expected the fastest first"):
        Storage(**params)
