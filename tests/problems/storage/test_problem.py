"""Hybrid storage as an environment: modes, rewards, objective, windows and limits."""

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.core.rollout import rollout
from allocenv.heuristics import random_legal
from allocenv.problems.storage.instances.sets import FixedWindows, Window, replay_of
from allocenv.problems.storage.problem import MODES, Storage
from allocenv.problems.storage.solvers.admission_rule import admission_policy
from allocenv.problems.storage.solvers.heat import heat_policy
from allocenv.problems.storage.solvers.registry import replay_policy
from tests.support.storage_traces import random_trace, trace_of

FAST = 0
SLOW = 1


def tiny(n_pages=10):
    """Return reads of the pages 0, 1, 2, 0, 1, 0, and then of every page. The fast device holds a tenth of them."""
    return trace_of([0, 1, 2, 0, 1, 0, *range(n_pages)])


def begin(trace=None, end=6, **params):
    batch = Batch(Storage.on(Window(trace or tiny(), 0, end), **params), 1)
    batch.reset()
    return batch


def act(batch, *placements):
    """Carry out legal actions, and return their rewards."""
    rewards = []
    for placement in placements:
        outcome = batch.step(np.array([[0, placement]]))
        assert not outcome.illegal[0]
        rewards.append(float(outcome.rewards[0]))
    return rewards


def test_the_return_is_the_objective_but_for_scale():
    """Six reads in place take 37 us each on M, and would take 10 us on H."""
    batch = begin()

    assert batch.costs()[0] == pytest.approx(3.7)  # what is to come counts as served by M
    assert act(batch, *[SLOW] * 6) == pytest.approx([-1.0] * 6)
    assert batch.costs()[0] == pytest.approx(3.7)
    assert batch.outcome.truncated[0]


def test_a_request_waits_for_the_moves_that_it_causes():
    """Page 0 is read on M in 37 us and written to H in 10. Page 1 also has to evict it, in 10 + 37 us."""
    batch = begin()

    assert act(batch, FAST, FAST) == pytest.approx([-47 / 37, -94 / 37])


@pytest.mark.parametrize(
    ("params", "cost_us"),
    [({}, 47), ({"accounting": "background"}, 37), ({"accounting": "free"}, 37), ({"wear_price": 2.0}, 55)],
)
def test_the_accounting_and_the_wear_decide_what_a_promotion_costs(params, cost_us):
    batch = begin(end=1, **params)

    assert act(batch, FAST) == pytest.approx([-cost_us / 37])
    assert batch.costs()[0] == pytest.approx(cost_us / 10)


def test_a_middle_device_can_be_chosen():
    batch = begin(devices="H,M,L_SSD", shares=(0.1, 0.3), end=4)
    act(batch, 1, 2, 2)

    assert batch.placement_mask(np.array([0])).tolist() == [[True, False, True]]  # page 0 is there already
    assert act(batch, 2) == pytest.approx([-37 / 150])


def test_a_request_larger_than_a_device_may_not_go_there():
    batch = begin(trace_of([0, 0], [2, 10], True), end=1)
    outcome = batch.step(np.array([[0, FAST]]))

    assert outcome.illegal[0]
    assert outcome.rewards[0] < -1
    assert batch.state.model.n_served[0] == 0
    assert outcome.truncated[0]


def test_an_ended_episode_ignores_actions():
    batch = begin(end=1)
    act(batch, SLOW)
    before = batch.state_dict()["state"]

    outcome = batch.step(np.array([[0, FAST]]))
    assert (outcome.truncated[0], outcome.illegal[0], outcome.rewards[0]) == (True, False, 0.0)
    for name, array in batch.state_dict()["state"].items():
        np.testing.assert_array_equal(array, before[name])


def test_a_window_begins_as_lru_left_the_devices():
    batch = Batch(Storage.on(Window(tiny(), 3, 6, warm=3)), 1)
    batch.reset()
    state = batch.state.model

    assert state.alloc.bin_of[0].tolist() == [1, 1, 0] + [1] * 7
    assert (state.clock[0], state.latency[0], state.pages_written[0].sum()) == (0, 0, 0)


@pytest.mark.parametrize("devices", ["H,M", "H,M,L_SSD,L"])
@pytest.mark.parametrize(
    ("mode", "name", "policy"), [("admission", "admission", admission_policy), ("migration", "heat", heat_policy)]
)
def test_a_rule_gets_the_same_results_in_the_environment_and_in_the_simulator(mode, name, policy, devices):
    window = replay_of(random_trace(1000, np.random.default_rng(0), n_addresses=600))
    problem = Storage.on(window, mode=mode, devices=devices)

    (episode,) = rollout(problem, [window], policy)
    measurement = replay_policy(name, problem).simulate(problem, window)
    assert episode.metrics["promoted"] > 0
    assert episode.metrics == pytest.approx(measurement.metrics)


@pytest.mark.parametrize("mode", MODES)
def test_doing_nothing_is_slow_only_and_the_first_half_does_not_count(mode):
    window = replay_of(trace_of(np.arange(100), [8] * 50 + [1] * 50, time_us=1000 * np.arange(100)))
    problem = Storage.on(window, mode=mode)
    (episode,) = rollout(problem, [window], lambda batch: np.array([problem.noop_action]))

    assert episode.metrics["mean_latency_us"] == 37
    assert episode.metrics["p99_us"] == pytest.approx(37, rel=0.02)
    assert episode.cost == pytest.approx(3.7)


@pytest.mark.parametrize("devices", ["H,L", "H,M,L_SSD,L"])
@pytest.mark.parametrize("mode", MODES)
def test_invariants_hold_and_features_stay_within_one(mode, devices):
    trace = random_trace(800, np.random.default_rng(0))
    batch = Batch(Storage(mode=mode, source=trace, devices=devices, episode=200), 2)
    batch.reset()

    policy = random_legal(np.random.default_rng(0))
    for _ in range(60):
        assert not batch.step(policy(batch)).illegal.any()
        features = (*batch.observe()[:3], batch.placement_features(np.zeros(2)))
        assert all(np.abs(array).max() <= 1 for array in features)
        batch.problem.check(batch.state, 0)


def test_rows_of_several_traces_do_not_mix():
    small = tiny()
    large = tiny(n_pages=20)
    windows = (Window(small, 0, 6), Window(large, 0, 6), Window(large, 1, 6), Window(small, 2, 6))

    def admit(batch):
        return np.zeros((batch.n, 2), np.int32)

    together = rollout(Storage(source=FixedWindows(windows)), windows, admit)
    alone = [rollout(Storage.on(window), [window], admit)[0] for window in windows]
    assert [episode.metrics for episode in together] == [episode.metrics for episode in alone]


def test_a_window_of_another_trace_is_refused():
    with pytest.raises(ValueError, match=r"Expected a window of hand-made.*for_instances"):
        begin().load([Window(tiny(), 0, 6)])


@pytest.mark.parametrize("episode", [10, 10_000])
def test_training_and_validation_never_touch_the_half_that_the_test_measures(episode):
    problem = Storage(source=random_trace(400, np.random.default_rng(0)), episode=episode, other_slow_devices=("L",))
    training = [problem.sample_instance(np.random.default_rng(seed)) for seed in range(50)]
    validation = problem.validation_instances(16)
    ((_, test),) = problem.instance_set("test")

    assert (test.measure_from, test.end) == (200, 400)
    assert max(window.end for window in training + validation) <= 200
    assert [(window.end, window.system) for window in validation] == [
        (min(10 * episode, 200), 0),
        (min(10 * episode, 200), 1),
    ]
    assert {window.system for window in training} == {0, 1}
    assert not any(problem.overlap(test, window) for window in training)
    assert problem.overlap(test, Window(test.trace, 150, 250))


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"mode": "placement"}, "mode among admission, migration"),
        ({"mode": "migration", "loop": "closed"}, "idle time is unknown"),
        ({"episode": 0}, "episode from 1"),
        ({"assumed_interval_ms": 0.0}, "assumed_interval_ms above 0"),
        ({"devices": "H"}, "2 to 8 devices"),
        ({"shares": "much"}, "shares: expected shares above 0"),
        ({"wear_price": -1.0}, "wear_price >= 0"),
        ({"reward": "speed"}, "reward among"),
        ({"accounting": "none"}, "accounting among"),
    ],
)
def test_bad_parameters_are_named(params, message):
    with pytest.raises(ValueError, match=message):
        Storage(**params)


def test_an_open_loop_needs_a_clock():
    with pytest.raises(ValueError, match="no clock, so its idle time is unknown"):
        begin(mode="migration")
