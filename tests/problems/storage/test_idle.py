"""Migration in idle time: the kernels against the reference, and read-ahead that cannot see the future."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core import resource_state
from allocenv.core.batch import Batch
from allocenv.core.rollout import PolicySolver
from allocenv.evaluation.leakage import READS_THE_FUTURE, leakage_warnings
from allocenv.evaluation.runner import with_time_limit
from allocenv.problems.storage.instances.sets import Window, replay_of
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.modes.joint import N_VARIANTS
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.guard import allocate_guard
from allocenv.problems.storage.simulator.idle import (
    TUNED_SETTINGS,
    IdleSettings,
    serve_and_migrate,
    with_room_to_read_ahead,
)
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.idle_migration import IdleMigration
from allocenv.problems.storage.solvers.registry import POLICIES
from allocenv.problems.storage.solvers.replay import ReplayPolicy
from tests.reference import storage_idle_reference
from tests.support.storage_traces import random_trace, slow_twin, trace_of

OPEN_LOOP = {"loop": "open", "accounting": "background", "wear_price": 2.0}


@settings(max_examples=40, deadline=None)
@given(devices=st.sampled_from(("H,M", "H,L_SSD", "H,M,L_SSD")), seed=st.integers(0, 2**32))
def test_the_rule_moves_the_same_pages_as_the_reference(devices, seed):
    rng = np.random.default_rng(seed)
    trace = with_room_to_read_ahead(random_trace(60, rng))
    system = System.from_names(devices, (0.3,) * devices.count(","), **OPEN_LOOP)
    rule = IdleSettings(
        reserve=rng.random(),
        read_ahead=int(rng.choice([0, 1, 8, 100])),
        min_read_uses=int(rng.integers(1, 4)),
        wear_weight=rng.uniform(0, 3),
    )

    simulation = Simulation(trace, system)
    twin = slow_twin(trace, system)
    guard = allocate_guard(1)

    for _ in range(len(trace)):
        latency = serve_and_migrate(trace.requests, simulation.rules, simulation.state, guard, 0, rule)
        assert latency == pytest.approx(storage_idle_reference.serve_and_migrate(twin, rule, simulation.rules.wear_us))

        for index, device in enumerate(twin.devices[:-1]):
            assert resource_state._linked_items(simulation.state.alloc, 0, index) == device.pages

    assert simulation.state.pages_written[0].tolist() == [device.written for device in twin.devices]


@settings(max_examples=40, deadline=None)
@given(devices=st.sampled_from(("H,M", "H,L_SSD", "H,M,L_SSD")), seed=st.integers(0, 2**32))
def test_joint_episodes_match_the_reference(devices, seed):
    rng = np.random.default_rng(seed)
    trace = with_room_to_read_ahead(random_trace(60, rng))
    shares = ",".join(["0.3"] * devices.count(","))
    problem = Storage.on(
        Window(trace, 0, len(trace)), mode="joint", devices=devices, shares=shares, reserve=rng.random()
    )

    batch = Batch(problem, 1)
    batch.reset()
    state = batch.state.model
    twin = slow_twin(trace, problem.system)

    latency = 0.0
    while twin.next_request < len(trace):
        legal = np.flatnonzero(batch.placement_mask(np.array([0]))[0])
        assert {divmod(placement, N_VARIANTS) for placement in legal} == storage_idle_reference.joint_actions(twin)

        placement = rng.choice(legal)
        batch.step(np.array([[0, placement]]))
        latency += storage_idle_reference.joint_step(twin, *divmod(placement, N_VARIANTS), problem.reserve)

        assert state.next_request[0] == twin.next_request
        assert state.latency[0] == pytest.approx(latency)
        for index, device in enumerate(twin.devices[:-1]):
            assert resource_state._linked_items(state.alloc, 0, index) == device.pages


def test_read_ahead_also_pays_for_pages_that_no_request_touches():
    """The second read is sequential. The third hits the 1 + 8 pages after it, and the other eight are wasted."""
    trace = with_room_to_read_ahead(trace_of([0, 1, 2, *range(100, 2100, 2)], time_us=10_000 * np.arange(1003)))
    simulation = Simulation(trace, System.from_names("H,M", (1.0,), **OPEN_LOOP))
    simulation.run(IdleMigration(TUNED_SETTINGS._replace(reserve=0.0)))

    assert simulation.latency[:3].tolist() == [37, 37, 10]
    assert simulation.state.pages_written[0, 0] == 10  # the third read brings one more
    assert simulation.rules.capacity[0] == 1003


def test_the_leakage_check_finds_read_ahead_that_skips_untouched_pages():
    trace = random_trace(400, np.random.default_rng(0), n_addresses=5000)
    window = replay_of(replace(trace, original_footprint=trace.footprint))  # claims to have room to read ahead

    def idle_migration(reads_ahead):
        policy = ReplayPolicy(POLICIES["idle_migration"].make, reads_ahead=reads_ahead)
        return with_time_limit(PolicySolver(lambda problem, rng: policy), np.inf)

    methods = {"honest": idle_migration(reads_ahead=True), "touched pages only": idle_migration(reads_ahead=False)}
    warnings = leakage_warnings(Storage.on(window, mode="migration"), [window], methods)

    assert warnings == {"touched pages only": READS_THE_FUTURE}


def test_the_rule_refuses_a_closed_loop():
    trace = with_room_to_read_ahead(random_trace(10, np.random.default_rng(0)))

    with pytest.raises(ValueError, match="idle time is unknown"):
        Simulation(trace, System.from_names("H,M")).run(IdleMigration())


def test_the_rule_refuses_a_trace_without_room_to_read_ahead():
    trace = random_trace(10, np.random.default_rng(0))

    with pytest.raises(ValueError, match="sees the future"):
        Simulation(trace, System.from_names("H,M", **OPEN_LOOP)).run(IdleMigration())


@pytest.mark.data
@pytest.mark.parametrize("devices", ["H,M", "H,L_SSD"])
@pytest.mark.parametrize("name", ["cloudphysics", "financial1"])
def test_the_rule_is_far_ahead_of_cde_on_real_traces(name, devices):
    window = replay_of(find_trace(name))
    problem = Storage(mode="migration", devices=devices)
    rule = ReplayPolicy(POLICIES["idle_migration"].make, reads_ahead=True).simulate(problem, window)
    cde = ReplayPolicy(POLICIES["cde"].make).simulate(problem, window)

    assert rule.metrics["mean_latency_us"] < 0.7 * cde.metrics["mean_latency_us"]
